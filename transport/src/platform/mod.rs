//! Platform-specific code: error numbers, and access to ICMP errors.

pub(crate) mod error_numbers;
#[cfg(feature = "__error-queue")]
#[cfg_attr(not(target_os = "linux"), path = "no_error_queue.rs")]
pub(crate) mod error_queue;
