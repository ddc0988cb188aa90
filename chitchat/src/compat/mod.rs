//! Hooks for `chitchat-compat`, which implements the API of chitchat 0.13 on top of this library.
//!
//! They are not part of the API: the two crates are released together, and pin each other.
//!
//! - `deferred` keeps the writes that a program makes under its lock in order with the handle's.
//! - `keys` lets keys with a time to live outlast a restart, and owns the format for that.

pub(crate) mod deferred;
pub(crate) mod keys;

pub use keys::{ID_KEY, RelayedKey};
