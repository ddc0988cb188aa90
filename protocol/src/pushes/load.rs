//! How busy the cluster is, and how long changes therefore wait to be passed on (rule N5).

use std::time::Duration;

use crate::config::Config;
use crate::time::Timestamp;
use crate::tuning::{BUSY_CHANGES, BUSY_DELAYS, DELAY_PER_LAG, DELAYS_PER_LOAD, LOAD_MEMORY};

/// One delta counts as at most this many changes. Otherwise a single batch of writes would make the
/// whole cluster look busy.
const MAX_CHANGES_PER_DELTA: u64 = 3;

/// How changes are passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Pushes to several peers after this delay, and lists. Fast, but most pushes are redundant.
    Push(Duration),
    /// An exchange with one peer after this delay. It carries only what either side lacks.
    Exchange(Duration),
    /// The delay would be a gossip interval or more, so the rounds are enough.
    Rounds,
}

#[derive(Clone, Debug)]
pub(super) struct Load {
    /// The number of changes up to `counted_at`, with an exponential decay.
    changes: f64,
    counted_at: Timestamp,
}

impl Load {
    pub(super) fn new(now: Timestamp) -> Load {
        Load { changes: 0.0, counted_at: now }
    }

    fn changes(&self, config: &Config, now: Timestamp) -> f64 {
        if now == self.counted_at {
            return self.changes;
        }
        self.changes
            * (-now.since(self.counted_at).div_duration_f64(config.push_delay * LOAD_MEMORY)).exp()
    }

    /// Records a write or a delta that has added `versions` versions to a log.
    pub(super) fn record_changes(&mut self, versions: u64, config: &Config, now: Timestamp) {
        self.changes = self.changes(config, now) + versions.min(MAX_CHANGES_PER_DELTA) as f64;
        self.counted_at = now;
    }

    /// The mode for the present load. `lag` and `is_overloaded` describe this node (rule D12).
    pub(super) fn mode(
        &self,
        config: &Config,
        lag: Duration,
        is_overloaded: bool,
        now: Timestamp,
    ) -> Mode {
        let (min_delay, load) = (config.push_delay, self.changes(config, now) / BUSY_CHANGES);
        if load <= 1.0 && !is_overloaded {
            return Mode::Push(min_delay);
        }
        let paced = min_delay.mul_f64(BUSY_DELAYS + DELAYS_PER_LOAD * load);
        let delay = paced + lag * DELAY_PER_LAG;
        match config.max_push_delay.map_or(delay, |max_delay| max_delay.min(delay)) {
            // Only a low `max_push_delay` leads here. An exchange costs more than a push, so it
            // must not be nearly as frequent (rule N5).
            delay if delay <= min_delay * 2 => Mode::Push(delay),
            delay if delay < config.gossip_interval => Mode::Exchange(delay),
            _ => Mode::Rounds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_and_late_timers_slow_pushes_down_unless_the_delay_is_bounded() {
        let (mut config, now) = (Config::lan("cluster", "node"), Timestamp::ZERO);
        let (mut load, fastest) = (Load::new(now), Mode::Push(config.push_delay));
        load.record_changes(10_000, &config, now);
        assert_eq!(load.mode(&config, Duration::ZERO, false, now), fastest, "one batch");
        (0..50).for_each(|_| load.record_changes(1, &config, now));
        assert!(matches!(load.mode(&config, Duration::ZERO, false, now), Mode::Exchange(_)));
        let late = Duration::from_millis(45);
        assert_eq!(load.mode(&config, late, false, now), Mode::Rounds);
        assert_eq!(
            load.mode(&config, late, false, now + Duration::from_secs(3)),
            fastest,
            "quiet again"
        );
        config.max_push_delay = Some(config.push_delay);
        assert_eq!(load.mode(&config, late, false, now), fastest);
    }

    #[test]
    fn an_overloaded_node_leaves_even_rare_changes_to_the_rounds() {
        let (config, now) = (Config::lan("cluster", "node"), Timestamp::ZERO);
        assert_eq!(
            Load::new(now).mode(&config, config.gossip_interval / 6, true, now),
            Mode::Rounds
        );
    }
}
