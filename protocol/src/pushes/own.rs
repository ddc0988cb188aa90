//! Throttles the pushes of this node's own writes (rule N4).
//!
//! A *push* sends a write to the cluster without waiting for a gossip round. Each node that
//! forwards it pays from its own *budget*, `push_bytes_per_second`. A fast writer must neither
//! exhaust those budgets nor put the whole cluster under load, so it pauses after each push. The
//! writes during a pause share the next push.

use std::time::Duration;

use crate::config::Config;
use crate::pushes::load::cap_delay;
use crate::time::Timestamp;
use crate::tuning::MAX_PAUSE_DELAYS;

/// How far a node's writes may run ahead of the budget's rate before they are throttled.
///
/// With less, a small write would have to wait after each large one.
const OWN_BURST: Duration = Duration::from_secs(1);

/// Why a write of this node is not pushed immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The [`Pacer`] is pausing, because this node's writes are frequent or large.
    Pace,
    /// Pushes have used up `push_bytes_per_second`.
    Budget,
    /// The cluster's write rate is too high to push each write.
    BusyCluster,
    /// This node lacks the CPU time for pushes.
    SlowHost,
}

/// Determines the pause between two pushes, with a leaky bucket that drains at the budget's rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pacer {
    /// When the pause after the last push ends.
    paused_until: Timestamp,
    /// When all bytes pushed so far would have been sent at the budget's rate.
    drained_at: Timestamp,
}

impl Pacer {
    pub(super) fn new(now: Timestamp) -> Pacer {
        Pacer { paused_until: now, drained_at: now }
    }

    /// Returns the earliest time for the next push.
    pub(super) fn ready_at(self) -> Timestamp {
        self.paused_until
    }

    /// Starts the pause after a write of `len` bytes has been pushed or offered.
    ///
    /// `load_pause` is the pause that the cluster's load calls for, regardless of size.
    pub(super) fn record(
        &mut self,
        len: usize,
        load_pause: Duration,
        config: &Config,
        now: Timestamp,
    ) {
        let max_pause = cap_delay(config.push_delay * MAX_PAUSE_DELAYS, config);

        let cost = Duration::from_secs_f64(len as f64 / config.push_bytes_per_second as f64);
        self.drained_at = self.drained_at.max(now) + cost.min(max_pause);

        let size_pause = self.drained_at.since(now).saturating_sub(OWN_BURST);
        self.paused_until = now + load_pause.max(size_pause).min(max_pause);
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
