//! How busy the cluster is, and how long pushes therefore collect (rule N5).

use std::time::Duration;

use crate::config::Config;
use crate::time::Timestamp;
use crate::tuning::{BUSY, BUSY_DELAYS, DELAYS_PER_LOAD, LATENESS_FACTOR, LOAD_MEMORY};

/// Changes of one log that arrive together count as at most so many. They may be one batch.
const MAX_TOGETHER: u64 = 3;

/// How changes are passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gear {
    /// Pushes to several peers after this delay, and lists. Fast, but most copies arrive twice.
    Push(Duration),
    /// An exchange with one peer after this delay. It carries only what either side lacks.
    Exchange(Duration),
    Rounds,
}

#[derive(Clone, Debug)]
pub(super) struct Load {
    /// The recent changes at `counted_at`. Older ones count less.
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

    /// A log has grown by so many versions.
    pub(super) fn record_changes(&mut self, versions: u64, config: &Config, now: Timestamp) {
        self.changes = self.changes(config, now) + versions.min(MAX_TOGETHER) as f64;
        self.counted_at = now;
    }

    /// `lateness` is that of this node's timers.
    pub(super) fn gear(&self, config: &Config, lateness: Duration, now: Timestamp) -> Gear {
        let (least, load) = (config.push_delay, self.changes(config, now) / BUSY);
        if load <= 1.0 {
            return Gear::Push(least);
        }
        let paced = least.mul_f64(BUSY_DELAYS + DELAYS_PER_LOAD * load);
        let delay = paced + lateness * LATENESS_FACTOR;
        match config.max_push_delay.map_or(delay, |most| most.min(delay)) {
            delay if delay <= least * 2 => Gear::Push(delay),
            delay if delay < config.gossip_interval => Gear::Exchange(delay),
            _ => Gear::Rounds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_and_late_timers_slow_pushes_down_unless_the_delay_is_bounded() {
        let (mut config, now) = (Config::lan("cluster", "node"), Timestamp::ZERO);
        let (mut load, fastest) = (Load::new(now), Gear::Push(config.push_delay));
        load.record_changes(10_000, &config, now);
        assert_eq!(load.gear(&config, Duration::ZERO, now), fastest, "one batch");
        (0..50).for_each(|_| load.record_changes(1, &config, now));
        assert!(matches!(load.gear(&config, Duration::ZERO, now), Gear::Exchange(_)));
        let late = Duration::from_millis(45);
        assert_eq!(load.gear(&config, late, now), Gear::Rounds);
        assert_eq!(load.gear(&config, late, now + Duration::from_secs(3)), fastest, "quiet again");
        config.max_push_delay = Some(config.push_delay);
        assert_eq!(load.gear(&config, late, now), fastest);
    }
}
