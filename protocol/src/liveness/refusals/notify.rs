//! Chooses the peers to notify when this node finds that a member's port is closed (rule R2).
//!
//! The finding is part of this node's digests, but only in requests. The node therefore sends a
//! request to a few random peers, and for a while also to each peer from which it receives one.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::id::NodeId;
use crate::time::Timestamp;
use crate::tuning::{Intervals, NOTIFICATION_FANOUT};

/// The maximum number of peers that are notified of refusals in one round.
///
/// This is enough for a doubt, the accusation that follows it, and as many requests in return.
const NOTIFIED_PER_ROUND: usize = 4 * NOTIFICATION_FANOUT;

/// How long after a refusal a node notifies each peer that sends it a request.
///
/// By then, every node has had a few rounds to find out.
const NOTIFICATION_PERIOD: Intervals = Intervals(4);

/// The peers to notify of the latest finding. Each is notified at most once per finding.
#[derive(Clone, Debug)]
pub(super) struct Notifications {
    /// When the latest finding stops being announced.
    until: Timestamp,
    /// The peers that have been notified of the latest change, and those that are about to be.
    notified: BTreeSet<NodeId>,
    /// The peers whose requests have not been sent yet.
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

    /// Resets the limit. An overloaded node leaves notifications to its rounds (rule D12).
    pub(super) fn start_round(&mut self, is_overloaded: bool) {
        self.left = if is_overloaded { 0 } else { NOTIFIED_PER_ROUND };
    }

    /// Starts announcing a new finding, also to peers that were notified of the previous one.
    pub(super) fn record_change(&mut self, interval: Duration, now: Timestamp) {
        self.until = now + NOTIFICATION_PERIOD.of(interval);
        self.notified.clear();
    }

    /// Queues a peer if it still needs a notification, and returns whether it did.
    pub(super) fn queue(&mut self, peer: &NodeId, now: Timestamp) -> bool {
        if now >= self.until || self.left == 0 {
            return false;
        }

        let is_new = self.notified.insert(peer.clone());
        if is_new {
            self.left -= 1;
            self.queued.push(peer.clone());
        }
        is_new
    }

    pub(super) fn take_queued(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.queued)
    }
}
