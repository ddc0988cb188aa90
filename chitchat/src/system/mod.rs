//! The host and the runtime: clocks, addresses, threads and tasks, and the open transport.

pub(crate) mod background;
pub(crate) mod clock;
pub(crate) mod host;
pub(crate) mod link;
mod platform;
pub(crate) mod stealable;
pub(crate) mod watchdog;
