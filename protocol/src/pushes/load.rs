//! How busy the cluster is, and how changes are therefore passed on (rules N3 and N5).

use std::time::Duration;

use crate::config::Config;
use crate::id::NodeId;
use crate::pushes::Wait;
use crate::time::Timestamp;
use crate::tuning::{
    BUSY_CHANGES, BUSY_DELAYS, BUSY_HOLD, BUSY_STARTS, CHANGES_PER_DELAY, DELAY_PER_LAG,
    FEW_CHANGES, LIMIT_RECOVERY, LIST_DELAYS, LIST_DELAYS_PER_CHANGE, LOAD_MEMORY,
    MAX_PAUSE_DELAYS, QUEUED_PEERS, QUIET_SHARE,
};

/// One delta counts as at most this many changes or entries. Otherwise a single fast writer would
/// make the whole cluster look busy.
const MAX_CHANGES_PER_DELTA: u64 = 3;

/// What passes on the changes of other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Pushes, and a list after this delay.
    Push(Duration),
    /// An exchange with one peer after this delay. It carries many changes in few messages.
    Exchange(Duration),
    /// The delay would be a gossip interval or more, so the rounds are enough.
    Rounds,
}

/// How this node passes changes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) mode: Mode,
    /// Why its own writes are left to the exchanges; `None` if it pushes them.
    pub(super) own_wait: Option<Wait>,
}

/// What the decision needs to know of this node (rules D12 and P7).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Condition {
    /// How late its timers have recently fired.
    pub(crate) lag: Duration,
    pub(crate) is_overloaded: bool,
    pub(crate) is_spoke: bool,
}

/// Counts up to `counted_at`, with an exponential decay.
#[derive(Clone, Debug)]
pub(super) struct Load {
    /// Never more than the writes, so that exchanges do not outlast the load that has caused them.
    changes: f64,
    /// The entries of those changes. They set only the time between exchanges.
    entries: f64,
    /// The first states of new members.
    starts: f64,
    /// The most changes that are pushed: [`BUSY_CHANGES`], or fewer on a slow host.
    limit: f64,
    /// When `changes` last exceeded the limit. Cleared after [`BUSY_HOLD`], or as soon as the count
    /// falls to the limit's [`QUIET_SHARE`].
    exceeded_at: Option<Timestamp>,
    /// The peers whose replies have waited in a queue, since the last reply that has not.
    queued: Vec<NodeId>,
    counted_at: Timestamp,
}

impl Load {
    pub(super) fn new(now: Timestamp) -> Load {
        Load {
            changes: 0.0,
            entries: 0.0,
            starts: 0.0,
            limit: BUSY_CHANGES,
            exceeded_at: None,
            queued: Vec::new(),
            counted_at: now,
        }
    }

    pub(super) fn advance(&mut self, config: &Config, now: Timestamp) {
        let age = now.since(self.counted_at);
        let left = (-age.div_duration_f64(config.push_delay * LOAD_MEMORY)).exp();
        self.changes *= left;
        self.entries *= left;
        self.starts *= left;
        self.limit = (self.limit + age.div_duration_f64(LIMIT_RECOVERY)).min(BUSY_CHANGES);
        let is_quiet = self.changes <= self.limit * QUIET_SHARE;
        self.exceeded_at.take_if(|at| is_quiet || now.since(*at) > BUSY_HOLD);
        self.counted_at = now;
    }

    fn is_busy(&self) -> bool {
        self.exceeded_at.is_some()
    }

    pub(super) fn record_change(&mut self) {
        self.record_delta(1, 1);
    }

    /// Records a delta that spans this many versions. Its entries may be a single batch, so only
    /// overwritten versions show that it stands for several writes.
    pub(super) fn record_delta(&mut self, versions: u64, entries: u64) {
        let count = |number: u64| number.clamp(1, MAX_CHANGES_PER_DELTA) as f64;
        self.changes += count(versions / entries.max(1));
        self.entries += count(entries);
        if self.changes > self.limit {
            self.exceeded_at = Some(self.counted_at);
        }
    }

    pub(super) fn record_start(&mut self) {
        self.starts += 1.0;
    }

    /// Lowers the limit if this host does not keep up: its timers are late, and messages wait for it.
    /// Late timers alone may be a coarse clock, and waiting messages alone a full link.
    pub(super) fn record_reply(&mut self, peer: &str, was_queued: bool, lag: Duration) {
        if !was_queued || lag.is_zero() || self.is_busy() || self.changes <= FEW_CHANGES {
            self.queued.clear();
        } else if self.queued.iter().all(|known| **known != *peer) {
            self.queued.push(peer.into());
        }
        if self.queued.len() >= QUEUED_PEERS {
            self.limit = (self.changes / 2.0).max(FEW_CHANGES);
            self.exceeded_at = Some(self.counted_at);
            tracing::debug!(limit = self.limit, ?lag, "this host does not keep up with the pushes");
        }
    }

    /// The pause after a push of this node's writes. It grows near the limit, so that a few fast
    /// writers slow down before the whole cluster becomes busy.
    pub(super) fn own_pause(&self, config: &Config) -> Duration {
        let nearness = (self.changes / self.limit - QUIET_SHARE) / (1.0 - QUIET_SHARE);
        config.push_delay.mul_f64((nearness.min(1.0) * f64::from(MAX_PAUSE_DELAYS)).max(1.0))
    }

    pub(super) fn decide(&self, config: &Config, condition: Condition) -> Decision {
        let own_wait = if condition.is_overloaded || self.is_busy() && self.limit < BUSY_CHANGES {
            Some(Wait::SlowHost)
        } else {
            self.is_busy().then_some(Wait::BusyCluster)
        };
        // The nodes' trees differ, or a hub's budget may not suffice for all its spokes.
        let tree_has_gaps =
            self.starts > BUSY_STARTS || condition.is_spoke && self.changes > FEW_CHANGES;

        let min_delay = config.push_delay;
        let bounded = |delay: Duration| config.max_push_delay.map_or(delay, |max| max.min(delay));
        let delays = BUSY_DELAYS + (self.entries + self.starts) / CHANGES_PER_DELAY;
        let delay = bounded(min_delay.mul_f64(delays) + condition.lag * DELAY_PER_LAG);
        // Only a low `max_push_delay` gives so short a delay. An exchange costs more than a push,
        // so it must not be nearly as frequent.
        if own_wait.is_none() && !tree_has_gaps || delay <= min_delay * 2 {
            let delays = (self.changes * LIST_DELAYS_PER_CHANGE).min(f64::from(*LIST_DELAYS.end()));
            let delay = bounded(min_delay.mul_f64(delays)).max(min_delay * *LIST_DELAYS.start());
            return Decision { mode: Mode::Push(delay), own_wait: None };
        }
        let mode =
            if delay < config.gossip_interval { Mode::Exchange(delay) } else { Mode::Rounds };
        Decision { mode, own_wait }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUNCTUAL: Duration = Duration::ZERO;

    fn config() -> Config {
        Config::lan("cluster", "node")
    }

    fn mode(load: &Load, config: &Config, lag: Duration) -> Mode {
        load.decide(config, Condition { lag, ..Condition::default() }).mode
    }

    /// Records changes at a steady rate for five seconds, and returns how often the mode switched.
    fn switches(load: &mut Load, per_second: u32) -> usize {
        let mut switches = 0;
        for _ in 0..per_second * 5 {
            let was_busy = load.is_busy();
            load.advance(&config(), load.counted_at + Duration::from_secs(1) / per_second);
            load.record_change();
            switches += usize::from(load.is_busy() != was_busy);
        }
        switches
    }

    #[test]
    fn changes_and_late_timers_slow_pushes_down_unless_the_delay_is_bounded() {
        let mut config = config();
        let fastest = Mode::Push(config.push_delay * *LIST_DELAYS.start());
        let mut load = Load::new(Timestamp::ZERO);
        load.record_delta(10_000, 10_000);
        assert_eq!(mode(&load, &config, PUNCTUAL), fastest, "one batch");
        (0..100).for_each(|_| load.record_change());
        assert!(matches!(mode(&load, &config, PUNCTUAL), Mode::Exchange(_)));
        let late = Duration::from_millis(45);
        assert_eq!(mode(&load, &config, late), Mode::Rounds);
        let mut later = load.clone();
        later.advance(&config, Timestamp::from_millis(4_000));
        assert_eq!(mode(&later, &config, late), fastest, "quiet again");
        config.max_push_delay = Some(config.push_delay);
        assert_eq!(mode(&load, &config, late), fastest);
    }

    #[test]
    fn a_load_that_wavers_around_the_threshold_switches_the_mode_once() {
        let mut load = Load::new(Timestamp::ZERO);
        let counts = [70, 90, 70, 90, 70, 40].map(|per_second| switches(&mut load, per_second));
        assert_eq!(counts, [0, 1, 0, 0, 0, 1]);
    }

    #[test]
    fn many_starts_are_exchanged_and_do_not_hold_up_own_writes() {
        let mut load = Load::new(Timestamp::ZERO);
        (0..100).for_each(|_| load.record_start());
        assert!(matches!(mode(&load, &config(), PUNCTUAL), Mode::Exchange(_)));
        assert_eq!(load.decide(&config(), Condition::default()).own_wait, None);
    }

    #[test]
    fn an_overloaded_node_leaves_even_rare_changes_to_the_rounds() {
        let config = config();
        let lag = config.gossip_interval / 6;
        let condition = Condition { lag, is_overloaded: true, is_spoke: false };
        let decision = Load::new(Timestamp::ZERO).decide(&config, condition);
        assert_eq!(decision, Decision { mode: Mode::Rounds, own_wait: Some(Wait::SlowHost) });
    }

    #[test]
    fn a_host_is_slow_only_if_its_timers_are_late_and_replies_of_several_peers_wait() {
        let late = Duration::from_millis(5);
        let after_replies = |peers: [&str; 3], lag| {
            let mut load = Load::new(Timestamp::ZERO);
            switches(&mut load, 40);
            peers.into_iter().for_each(|peer| load.record_reply(peer, true, lag));
            load
        };
        assert!(!after_replies(["a", "b", "c"], PUNCTUAL).is_busy(), "a full link");
        assert!(!after_replies(["a", "a", "a"], late).is_busy(), "a peer that has paused");
        let mut load = after_replies(["a", "b", "c"], late);
        assert_eq!(load.decide(&config(), Condition::default()).own_wait, Some(Wait::SlowHost));
        let next_try = (0..20).position(|_| switches(&mut load, 40) > 0);
        assert!(next_try > Some(10), "{next_try:?}");
    }
}
