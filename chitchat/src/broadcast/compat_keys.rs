//! The expiring keys of nodes that run `chitchat-compat`.
//!
//! In chitchat 0.13, such keys outlast a restart of their owner. So when a state of that crate is
//! replaced, each of them becomes an orphaned broadcast, which the crate reads like any other. The
//! owner writes nothing extra, so this also covers the keys of its earlier releases.

use std::sync::Arc;

use chitchat_protocol::{ClusterStateSnapshot, NodeState, NodeStatus, VersionedValue};

use super::record::{PREFIX, Record};

/// The key in which `chitchat-compat` announces the id of a run.
const ID_KEY: &str = "chitchat-compat:id";
const TOPIC: &str = "chitchat-compat:key";

/// The announced id of a lost state whose keys are to be relayed. A dead node that is about to be
/// removed takes its keys along, as in 0.13, and a run that goes on has them itself.
pub(super) fn ended_run<'a>(lost: &'a NodeState, now: &ClusterStateSnapshot) -> Option<&'a str> {
    let successor = now.node(&lost.id().node_id).and_then(|state| state.get(ID_KEY));
    let is_removed = lost.status() == NodeStatus::ScheduledForDeletion;
    lost.get(ID_KEY).filter(|run| !is_removed && successor != Some(run))
}

/// A key of that run as the value of a broadcast, if it expires and is no broadcast already.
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
