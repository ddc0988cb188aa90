//! The types through which an application reads the cluster's state and waits for changes.
//!
//! After each change, the node *publishes* an immutable snapshot. Watchers and subscriptions
//! compare the latest snapshot with the last one that they saw, so they cannot overflow.
//! `EventStream` and `NoticeStream` each read from a bounded ring buffer instead, and report how
//! many items a slow reader has missed. No reader can delay the node.

pub(crate) mod broadcasts;
pub(crate) mod live_values;
pub(crate) mod live_values_watcher;
pub(crate) mod stream;
pub(crate) mod subscribe;
pub(crate) mod value_watcher;
