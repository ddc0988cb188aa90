//! Which peers hear at once that a check has changed this node's digests.
//!
//! Only a request can call a member not alive. So a few random peers get one, and for a while so
//! does each peer that sends one itself.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::id::NodeId;
use crate::time::Timestamp;
use crate::tuning::{NOTIFIED_PER_ROUND, NOTIFYING};

#[derive(Clone, Debug)]
pub(super) struct Notifications {
    until: Timestamp,
    /// The peers that have been notified of the latest change, and those that are about to be.
    notified: BTreeSet<NodeId>,
    queued: Vec<NodeId>,
    /// How many more peers may be notified in this round.
    left: usize,
}

impl Notifications {
    pub(super) fn new() -> Notifications {
        Notifications {
            until: Timestamp::MIN,
            notified: BTreeSet::new(),
            queued: Vec::new(),
            left: NOTIFIED_PER_ROUND,
        }
    }

    pub(super) fn start_round(&mut self, is_overloaded: bool) {
        self.left = if is_overloaded { 0 } else { NOTIFIED_PER_ROUND };
    }

    pub(super) fn record_change(&mut self, interval: Duration, now: Timestamp) {
        self.until = now + NOTIFYING.of(interval);
        self.notified.clear();
    }

    /// Queues a peer, unless it has been notified of the latest change. True if it was queued.
    pub(super) fn queue(&mut self, peer: &NodeId, now: Timestamp) -> bool {
        let is_due = now < self.until && self.left > 0 && self.notified.insert(peer.clone());
        if is_due {
            self.left -= 1;
            self.queued.push(peer.clone());
        }
        is_due
    }

    pub(super) fn take_queued(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.queued)
    }
}
