//! Splits the round trips to a member into distance and queues (rules N4 and T2).
//!
//! Queues only ever add to a round trip, so the least one is the distance. What a reply takes beyond
//! that, it has waited on a full link or in an inbox.

use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::{CONGESTION_MEMORY, LONG_QUEUE, MAX_ROUND_TRIP, probe_time};

/// With each sample, the least round trip may rise by an eighth and by this, so that it follows a
/// member that has moved away.
const DRIFT: Duration = Duration::from_micros(100);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Latency {
    least: Option<Duration>,
    congested_until: Timestamp,
}

impl Latency {
    pub(crate) const UNKNOWN: Latency = Latency { least: None, congested_until: Timestamp::MIN };

    /// The round trip without queues; `None` before the first reply.
    pub(crate) fn least(&self) -> Option<Duration> {
        self.least
    }

    /// Whether a reply has lately waited in a long queue.
    pub(crate) fn is_congested(&self, now: Timestamp) -> bool {
        now < self.congested_until
    }

    /// Records a time that is at least one round trip.
    pub(crate) fn record_bound(&mut self, time: Duration) {
        self.least = Some(self.least.map_or(time, |least| least.min(time)));
    }

    /// Records the time from a request to its reply. True if either has waited in a long queue.
    pub(crate) fn record_exchange(
        &mut self,
        time: Duration,
        was_connected: bool,
        now: Timestamp,
    ) -> bool {
        let least = self.least.unwrap_or(time);
        self.least = Some(time.min(least + least / 8 + DRIFT));
        // Leave room for jitter, or for a handshake.
        let usual = if was_connected { least + least / 2 } else { probe_time(least) };
        let queue = time.saturating_sub(usual).min(MAX_ROUND_TRIP);
        let is_long = queue > LONG_QUEUE;
        if is_long {
            self.congested_until = self.congested_until.max(now + queue * CONGESTION_MEMORY);
        }
        is_long
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_queue_is_no_distance_but_a_lasting_delay_becomes_one() {
        let now = Timestamp::ZERO;
        let mut latency = Latency::UNKNOWN;
        assert!(!latency.record_exchange(MS, true, now));
        assert!(latency.record_exchange(300 * MS, true, now));
        assert!(latency.least() < Some(2 * MS));
        assert!(latency.is_congested(now + 5_000 * MS) && !latency.is_congested(now + 60_000 * MS));
        let queues = (0..100).filter(|_| latency.record_exchange(300 * MS, true, now)).count();
        assert!(queues < 50, "{queues}");
        assert_eq!(latency.least(), Some(300 * MS));
        assert!(!latency.record_exchange(900 * MS, false, now), "a handshake");
    }
}
