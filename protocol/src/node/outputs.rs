//! The queues and counters that hold a node's outputs until the driver collects them.
//!
//! The *driver* is the code that connects the node to a network and a clock.

use std::collections::{BTreeSet, VecDeque};

use crate::event::Notice;
use crate::id::NodeId;
use crate::node::exchange::incompatible::Incompatible;
use crate::node::exchange::send::PendingTrain;
use crate::node::stats::Counters;
use crate::path::Target;

/// The maximum number of queued notices.
const MAX_NOTICES: usize = 1_024;

/// A message to send, as returned by [`Node::poll_transmit`](crate::Node::poll_transmit).
#[derive(Clone, Debug)]
pub struct Transmit {
    /// Where to send it.
    pub target: Target,
    /// The encoded message.
    pub bytes: Vec<u8>,
}

/// The outputs that the driver has not collected yet.
#[derive(Debug, Default)]
pub(super) struct Outputs {
    pub(super) transmits: VecDeque<Transmit>,
    /// Gossip that takes several messages (a *train*) and is not fully encoded yet, at most one per
    /// peer.
    ///
    /// These never wait for their recipient. Transfers of large logs are subject to flow control,
    /// so they are queued in the [`Source`](crate::transfers::Source) instead.
    pub(super) trains: VecDeque<(NodeId, Target, PendingTrain)>,
    pub(super) notices: VecDeque<Notice>,
    pub(super) counters: Counters,
    /// Nodes whose state may differ from the published snapshot.
    pub(super) dirty: BTreeSet<NodeId>,
    /// Peers that have been reported because they share no wire version with this node.
    pub(super) incompatible: Incompatible,
}

impl Outputs {
    /// Queues a message, and counts it.
    pub(super) fn transmit(&mut self, target: Target, bytes: Vec<u8>) {
        self.counters.messages_sent += 1;
        self.counters.bytes_sent += bytes.len() as u64;
        self.transmits.push_back(Transmit { target, bytes });
    }

    /// Queues a notice, or drops it if the queue is full.
    pub(super) fn notify(&mut self, notice: Notice) {
        // Half of the room is reserved for notices that peers cannot cause at will.
        let limit = if notice.is_caused_by_peer() { MAX_NOTICES / 2 } else { MAX_NOTICES };
        if self.notices.len() < limit {
            self.notices.push_back(notice);
        } else {
            self.counters.notices_dropped += 1;
        }
    }
}
