//! Secrets and certificates: issuing, rotating, revoking and protecting them.

mod cert;
mod expiry;
mod leaks;
pub(crate) mod listed;
#[cfg(target_os = "linux")]
mod mounts;
mod revocation;
mod rotation;
mod secret;
mod unsigned;
