//! What a node tells its relay: lost states, expelled nodes, and that it is about to leave.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use chitchat_protocol::{ClusterStateSnapshot, Event, NodeId, NodeState, Notice};
use tokio::sync::Notify;

use super::lock;
use super::record::PREFIX;
use crate::compat;

#[derive(Default)]
pub(crate) struct Losses {
    pending: Mutex<Pending>,
    pub(super) added: Notify,
}

#[derive(Default)]
struct Pending {
    queue: VecDeque<Loss>,
    /// The relay holds orphans, or is handling a loss.
    may_have_orphans: bool,
}

pub(super) enum Loss {
    /// A state that is no longer gossiped.
    State(Arc<NodeState>),
    /// A node that was removed from the cluster.
    Expelled(NodeId, Expulsion),
    /// This node itself, which leaves as soon as it has relayed its orphans.
    Leave,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expulsion {
    /// The node's own broadcasts go with it.
    Forgotten,
    /// The node's word for the broadcasts of others no longer counts either.
    Revoked,
}

impl Losses {
    /// Queues the losses among the member events of a publication. A watcher would not do: it can
    /// skip a snapshot, and a reader may already have returned a broadcast from that snapshot.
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
                && (state.iter_prefix(PREFIX).next().is_some()
                    || compat::keys::ended_run(state, after).is_some())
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

    /// Leaves it to the relay to begin the leave, if it may have orphans. False if it has none.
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

    pub(super) fn pop(&self, has_orphans: bool) -> Option<Loss> {
        let mut pending = lock(&self.pending);
        let loss = pending.queue.pop_front();
        pending.may_have_orphans = has_orphans || loss.is_some();
        loss
    }

    pub(super) fn has_expulsion(&self) -> bool {
        let is_expulsion = |loss: &Loss| matches!(loss, Loss::Expelled(..));
        lock(&self.pending).queue.iter().any(is_expulsion)
    }
}
