//! One node's endpoint: its addresses, and a queue of messages with their arrival times.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::inbound::Inbound;
use crate::inbox::InboxLimits;
use crate::stats::TransportStats;
use crate::streams::Streams;

/// Bytes charged for each entry on top of its length. The same as in the real inbox, so that
/// `InboxLimits` counts the same bytes in tests.
const ENTRY_OVERHEAD: usize = 64;

/// A message on its way, or waiting to be read.
#[derive(Debug)]
struct Scheduled {
    at: Instant,
    /// Keeps the order of messages that arrive at the same time.
    sequence: u64,
    cost: usize,
    inbound: Inbound,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

/// What a receiver finds in its queue.
#[derive(Debug)]
pub(super) enum Next {
    Ready(Inbound),
    /// The next message arrives at this time.
    Later(Instant),
    Empty,
    Closed,
}

/// The state of one open transport in the simulated network.
#[derive(Debug)]
pub(super) struct Endpoint {
    /// Its listen addresses with their actual ports. Unspecified ones stay unspecified.
    pub(super) bound: Vec<SocketAddr>,
    /// The addresses that its peers see, in the same order.
    pub(super) network: Vec<SocketAddr>,
    pub(super) max_message_len: usize,
    pub(super) stats: TransportStats,
    /// The sender was closed or dropped.
    pub(super) closed: bool,
    /// The receiver was dropped.
    pub(super) receiver_dropped: bool,
    /// Wakes the receiver when an entry is queued, or the endpoint closes.
    pub(super) wake: Arc<Notify>,
    /// Dangling if the transport has no streams.
    pub(super) streams: Weak<Streams>,
    queue: BinaryHeap<Reverse<Scheduled>>,
    /// The sum of the costs in `queue`.
    queued_bytes: usize,
    limits: InboxLimits,
}

impl Endpoint {
    pub(super) fn new(
        bound: Vec<SocketAddr>,
        network: Vec<SocketAddr>,
        max_message_len: usize,
        limits: InboxLimits,
    ) -> Self {
        Self {
            bound,
            network,
            max_message_len,
            stats: TransportStats::default(),
            closed: false,
            receiver_dropped: false,
            wake: Arc::new(Notify::new()),
            streams: Weak::new(),
            queue: BinaryHeap::new(),
            queued_bytes: 0,
            limits,
        }
    }

    /// Queues an entry that arrives `at`. Returns `false` if it was dropped.
    pub(super) fn push(&mut self, at: Instant, sequence: u64, inbound: Inbound) -> bool {
        let len = match &inbound {
            Inbound::Message(message) => message.bytes.len(),
            _ => 0,
        };
        let cost = len + ENTRY_OVERHEAD;

        let is_full =
            self.queue.len() >= self.limits.entries || self.queued_bytes + cost > self.limits.bytes;
        if self.receiver_dropped || is_full {
            if matches!(inbound, Inbound::Message(_)) {
                self.stats.dropped_receive_queue_full += 1;
            } else {
                self.stats.reports_suppressed += 1;
            }
            return false;
        }

        self.queued_bytes += cost;
        self.queue.push(Reverse(Scheduled { at, sequence, cost, inbound }));
        self.wake.notify_one();
        true
    }

    /// Removes the earliest entry, if it has arrived by `now`.
    pub(super) fn next(&mut self, now: Instant) -> Next {
        match self.queue.peek() {
            Some(Reverse(scheduled)) if scheduled.at <= now => {}
            _ if self.closed => return Next::Closed,
            Some(Reverse(scheduled)) => return Next::Later(scheduled.at),
            None => return Next::Empty,
        }

        let Some(Reverse(scheduled)) = self.queue.pop() else { return Next::Empty };
        self.queued_bytes -= scheduled.cost;
        if let Inbound::Message(message) = &scheduled.inbound {
            self.stats.messages_received += 1;
            self.stats.bytes_received += message.bytes.len() as u64;
        }
        Next::Ready(scheduled.inbound)
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }
}
