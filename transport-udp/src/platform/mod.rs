//! All that differs between operating systems: the local address of a datagram on a wildcard.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "other.rs")]
mod system;

pub(crate) use system::{receive, report_destinations, send_from};
