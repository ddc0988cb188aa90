//! Tells the service manager's watchdog a working node from one that hangs.

use std::time::{Duration, Instant};

/// When a node last started a round of gossip.
pub(crate) struct Progress {
    gossip_interval: Duration,
    rounds: u64,
    advanced_at: Instant,
}

impl Progress {
    pub(crate) fn new(gossip_interval: Duration, now: Instant) -> Progress {
        Progress { gossip_interval, rounds: 0, advanced_at: now }
    }

    /// Records the node's number of rounds, and returns whether it has grown recently. There may be
    /// several calls in an interval.
    pub(crate) fn record(&mut self, rounds: u64, now: Instant) -> bool {
        if std::mem::replace(&mut self.rounds, rounds) != rounds {
            self.advanced_at = now;
        }
        now - self.advanced_at <= self.gossip_interval * 2
    }
}
