//! Limits how late a message that fits into a packet can be delivered.
//!
//! Such messages are mostly gossip, which states the age of each heartbeat. A peer that receives it
//! seconds later, after an outage, takes old heartbeats for recent ones, and can revive a crashed
//! node. On a saturated link, superseded pushes would also hold up the current ones. These messages
//! are therefore retransmitted only for a limited time, and a lasting backlog of them is discarded.

use std::time::Duration;

use quinn::Connection;
use tokio::time::Instant;

/// The lifetime of a message, apart from `ROUND_TRIPS`. Heartbeats tolerate a delay of four gossip
/// intervals (rule P12), which is 2 s by default.
const BASE_LIFETIME: Duration = Duration::from_secs(1);
/// A loss is detected after two round trips, so this leaves time for a retransmission on any link.
const ROUND_TRIPS: u32 = 3;

/// Returns how long a message may stay unacknowledged.
pub(super) fn lifetime(connection: &Connection) -> Duration {
    BASE_LIFETIME + connection.rtt() * ROUND_TRIPS
}

/// Measures for how long short messages have been waiting for streams without interruption.
#[derive(Default)]
pub(super) struct Backlog {
    since: Option<Instant>,
}

impl Backlog {
    /// Records that messages are waiting, unless some already were.
    pub(super) fn begin(&mut self) {
        self.since.get_or_insert_with(Instant::now);
    }

    pub(super) fn end(&mut self) {
        self.since = None;
    }

    pub(super) fn has_expired(&self, connection: &Connection) -> bool {
        self.since.is_some_and(|since| since.elapsed() > lifetime(connection))
    }
}
