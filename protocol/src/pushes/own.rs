//! This node's writes before their push, and what they wait for (rule N4).

use std::time::Duration;

use crate::config::Config;
use crate::time::Timestamp;
use crate::tuning::{MAX_PAUSE_DELAYS, OWN_BURST};

/// Why a write of this node is not pushed at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// This node writes often or much.
    Pace,
    /// Pushes have used up `push_bytes_per_second`.
    Budget,
    /// The cluster writes too often for a push each.
    BusyCluster,
    /// This node lacks the CPU time for pushes.
    SlowHost,
}

/// Slows down a fast writer, so that it uses up neither the budget of its relays, nor the number of
/// changes that the cluster pushes. Its writes then travel together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pacer {
    /// When the pause after the last push ends.
    paused_until: Timestamp,
    /// When the bytes so far would have left at the rate of the budget.
    drained_at: Timestamp,
}

impl Pacer {
    pub(super) fn new(now: Timestamp) -> Pacer {
        Pacer { paused_until: now, drained_at: now }
    }

    /// The earliest time for the next push.
    pub(super) fn ready_at(self) -> Timestamp {
        self.paused_until
    }

    /// Records a push or an offer of `len` bytes, after which the load demands this `pause`.
    pub(super) fn record(&mut self, len: usize, pause: Duration, config: &Config, now: Timestamp) {
        let longest = config.push_delay * MAX_PAUSE_DELAYS;
        let longest = config.max_push_delay.map_or(longest, |max| max.min(longest));
        let cost = Duration::from_secs_f64(len as f64 / config.push_bytes_per_second as f64);
        self.drained_at = self.drained_at.max(now) + cost.min(longest);
        let for_bytes = self.drained_at.since(now).saturating_sub(OWN_BURST);
        self.paused_until = now + pause.max(for_bytes).min(longest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_not_slowed_down_and_a_lasting_flow_keeps_to_the_budget() {
        let config = Config::lan("cluster", "node");
        let mut pacer = Pacer::new(Timestamp::ZERO);
        let mut pause_after = |len| {
            let now = pacer.ready_at();
            pacer.record(len, config.push_delay, &config, now);
            pacer.ready_at().since(now).as_millis()
        };
        let pauses = [8 << 10; 20].map(&mut pause_after);
        assert_eq!(pauses[..8], [20; 8]);
        assert_eq!(pauses[12..], [125; 8]);
        assert_eq!([1 << 20, 10].map(pause_after), [200, 20]);
    }
}
