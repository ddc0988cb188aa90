//! Replication: how copies of logs follow their owners.
//!
//! Gossip carries short changes. Long ones are only offered, and then [pulled](crate::transfers).

pub(super) mod apply;
pub(super) mod compare;
pub(super) mod ledger;
pub(super) mod verify;
