//! The queue of work for the relay.
//!
//! A state is *lost* when its owner restarts or is no longer gossiped. Its unexpired broadcasts
//! become *orphans*, which the relay republishes. Losses are detected under the
//! node's lock, and queued here so that the relay can handle them without it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use chitchat_protocol::{ClusterStateSnapshot, Event, NodeId, NodeState, Notice};
use tokio::sync::Notify;

use super::expiring_keys;
use super::lock;
use super::record::PREFIX;

/// The losses that the relay has not handled yet, oldest first.
#[derive(Default)]
pub(crate) struct Losses {
    pending: Mutex<Pending>,
    /// Wakes the relay.
    pub(crate) added: Notify,
}

#[derive(Default)]
struct Pending {
    queue: VecDeque<Loss>,
    /// The relay holds orphans, or is handling a loss.
    may_have_orphans: bool,
}

/// An event that the relay must handle.
pub(crate) enum Loss {
    /// A state that is no longer gossiped.
    State(Arc<NodeState>),
    /// A node that was removed from the cluster.
    Expelled(NodeId, Expulsion),
    /// This node wants to leave, and must relay its orphans first.
    Leave,
}

/// The reason why a node was removed, which determines the broadcasts to withdraw.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expulsion {
    /// An operator removed it. The broadcasts that it sent are withdrawn.
    Forgotten,
    /// Its certificate is no longer trusted. The broadcasts that it relayed are withdrawn too.
    Revoked,
}

impl Losses {
    /// Queues the losses among the member events of a newly published snapshot.
    ///
    /// A watcher cannot replace this: it may skip a snapshot from which a reader has already
    /// returned a broadcast.
    pub(crate) fn observe(
        &self,
        before: &ClusterStateSnapshot,
        after: &ClusterStateSnapshot,
        member_events: &[Event],
    ) {
        for event in member_events {
            let lost = match event {
                // Our own state is not lost: this node keeps its keys when it raises its
                // generation.
                Event::Removed { id, .. } if !after.is_self(id) => before.node(&id.node_id),
                Event::ScheduledForDeletion { id } => after.node(&id.node_id),
                _ => None,
            };
            if let Some(state) = lost
                && may_need_relay(state, after)
            {
                self.push(Loss::State(Arc::clone(state)));
            }

            if let Event::Removed { id, forgotten_by: Some(_) } = event {
                self.push(Loss::Expelled(id.node_id.clone(), Expulsion::Forgotten));
            }
        }
    }

    /// Queues the revocations among `notices`. Call it after the publication that removes the
    /// revoked nodes.
    pub(crate) fn observe_notices(&self, notices: &[Notice]) {
        for notice in notices {
            if let Notice::NoLongerTrusted { node_id, .. } = notice {
                self.push(Loss::Expelled(node_id.clone(), Expulsion::Revoked));
            }
        }
    }

    /// Asks the relay to start the leave if it may have orphans, and returns whether it was asked.
    ///
    /// If this returns `false`, the caller must start the leave itself.
    pub(crate) fn defer_leave(&self) -> bool {
        let has_work = {
            let pending = lock(&self.pending);
            pending.may_have_orphans || !pending.queue.is_empty()
        };
        if has_work {
            self.push(Loss::Leave);
        }
        has_work
    }

    fn push(&self, loss: Loss) {
        lock(&self.pending).queue.push_back(loss);
        self.added.notify_one();
    }

    /// Takes the next loss, and records whether the relay still `has_orphans` from earlier ones.
    pub(crate) fn pop(&self, has_orphans: bool) -> Option<Loss> {
        let mut pending = lock(&self.pending);
        let loss = pending.queue.pop_front();
        pending.may_have_orphans = has_orphans || loss.is_some();
        loss
    }

    /// Returns whether an expulsion is waiting to be handled.
    pub(crate) fn has_expulsion(&self) -> bool {
        let is_expulsion = |loss: &Loss| matches!(loss, Loss::Expelled(..));
        lock(&self.pending).queue.iter().any(is_expulsion)
    }
}

/// Returns whether a lost state has broadcasts, or may have `chitchat-compat` keys to relay.
fn may_need_relay(lost: &NodeState, current: &ClusterStateSnapshot) -> bool {
    lost.iter_prefix(PREFIX).next().is_some() || expiring_keys::ended_run(lost, current).is_some()
}
