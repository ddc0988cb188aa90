//! How the application reads: the latest snapshot, and ways to wait for the next one.
//!
//! Watchers and subscriptions compare snapshots, so they never lag. `EventStream` and
//! `NoticeStream` read from a ring each, and report what a slow reader has missed. No reader can
//! delay the node.

pub(crate) mod published;
pub(crate) mod ring;
pub(crate) mod stream;
pub(crate) mod subscribe;
pub(crate) mod value_watcher;
pub(crate) mod waiter;
pub(crate) mod watch;
