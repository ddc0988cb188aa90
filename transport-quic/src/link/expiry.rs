//! Limits how late a message that fits into a packet can be delivered.
//!
//! Such messages are mostly gossip, which states the age of each heartbeat. A peer that receives it
//! seconds later, after an outage, takes old heartbeats for recent ones, and can revive a crashed
//! node. These messages are therefore retransmitted only for a limited time.

use std::time::Duration;

use quinn::Connection;

/// The lifetime of a message, apart from `ROUND_TRIPS`. Heartbeats tolerate a delay of four gossip
/// intervals (rule P12), which is 2 s by default.
const BASE_LIFETIME: Duration = Duration::from_secs(1);
/// A loss is detected after two round trips, so this leaves time for a retransmission on any link.
const ROUND_TRIPS: u32 = 3;

/// Returns how long a message may stay unacknowledged.
pub(super) fn lifetime(connection: &Connection) -> Duration {
    BASE_LIFETIME + connection.rtt() * ROUND_TRIPS
}
