//! Platform-specific code: reading and setting a datagram's local address on a wildcard socket.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "other.rs")]
mod system;

pub(crate) use system::{receive, report_destinations, send_from};
