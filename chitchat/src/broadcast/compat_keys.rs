//! The expiring keys of nodes that run `chitchat-compat`.
//!
//! In chitchat 0.13, such keys outlast a restart of their owner. So when the state of such a node
//! is replaced, each expiring key becomes an orphaned broadcast, and `chitchat-compat` reads it
//! back from its topic. The owner writes nothing extra, so this also works for owners on earlier
//! releases.

use std::sync::Arc;

use chitchat_protocol::{ClusterStateSnapshot, NodeState, NodeStatus, VersionedValue};

use super::record::{PREFIX, Record};

/// The key in which `chitchat-compat` announces the id of a run.
const ID_KEY: &str = "chitchat-compat:id";
const TOPIC: &str = "chitchat-compat:key";

/// Returns the announced id of a lost state, if its keys should be relayed. They are not relayed if
/// the node is about to be removed, because in 0.13 its keys disappear with it. Nor are they if the
/// current state has the same announced id, because that state has the keys itself.
pub(super) fn ended_run<'a>(
    lost: &'a NodeState,
    current: &ClusterStateSnapshot,
) -> Option<&'a str> {
    let successor = current.node(&lost.id().node_id).and_then(|state| state.get(ID_KEY));
    let is_removed = lost.status() == NodeStatus::ScheduledForDeletion;
    lost.get(ID_KEY).filter(|run| !is_removed && successor != Some(run))
}

/// Encodes a key of the lost state as a broadcast. `run` is the result of `ended_run`. `None` if it
/// does not expire, or is a broadcast already.
pub(super) fn as_broadcast(
    lost: &NodeState,
    run: &str,
    key: &str,
    entry: &VersionedValue,
) -> Option<Arc<str>> {
    let value = entry.value().filter(|_| entry.deadline().is_some() && !key.starts_with(PREFIX))?;
    let (sender, sequence) = (&*lost.id().node_id, entry.version());
    let text = &format!("{run}\n{sequence} {}\n{key}{value}", key.len());
    let record = Record { sender, incarnation: lost.incarnation(), sequence, topic: TOPIC, text };
    Some(record.to_string().into())
}
