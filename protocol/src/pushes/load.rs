//! Estimates the cluster's write rate, and chooses how to propagate changes (rules N3 and N5).
//!
//! Each *push* of a change costs every node a message, whereas one gossip *exchange* can carry many
//! changes. When the count of recent changes exceeds a limit, the cluster is *busy*, and the node
//! batches changes into exchanges instead of pushing them. A node that cannot keep up lowers its
//! limit, and tells its peers that it is *behind*. They skip it while the load is *high*.
//!
//! With the default settings, the count is about the number of changes per second:
//!
//! | count | band | what changes from there |
//! | --- | --- | --- |
//! | up to 8 | few | nothing: only an overloaded node batches |
//! | above 8, [`FEW_CHANGES`] | moderate | a slow host may lower its limit, and a spoke batches the changes of others |
//! | above 60 | near high | a node pushes what it first receives in an exchange, because peers may be batching |
//! | above 80, [`HIGH_LOAD`] | high | members that are behind get no pushes, and batch; if many are, all nodes batch |
//! | above 192, [`QUIET_SHARE`] of the limit | near the limit | fast writers pause for longer, and a busy node stays busy for up to [`BUSY_HOLD`] |
//! | above 256, the limit | busy | the node batches |
//!
//! The count also determines how long to delay *lists*, the messages from which neighbours detect
//! lost pushes. Delays are multiples of the configured `push_delay`.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::config::Config;
use crate::id::NodeId;
use crate::pushes::Wait;
use crate::pushes::peers::Peers;
use crate::time::Timestamp;
use crate::tuning::{
    HIGH_LOAD, LIST_DELAYS, LOAD_MEMORY, MAX_PAUSE_DELAYS, QUEUED_PEERS, busy_changes,
};

/// The number of fast writers whose pauses keep the cluster below its limit.
///
/// With more, batching is cheaper than throttled pushes, and not much slower.
const THROTTLED_WRITERS: f64 = 16.0;

/// The range of a fast writer's pause at the limit, in push delays.
const LOAD_PAUSE_DELAYS: RangeInclusive<u32> = 3..=MAX_PAUSE_DELAYS;

/// The push delays that a list waits for each recent change, within [`LIST_DELAYS`].
///
/// As the write rate rises, each list covers more changes, so a node sends at most about ten per
/// second.
const LIST_DELAYS_PER_CHANGE: f64 = 0.7;

/// The fraction of its limit to which the count of changes must fall to end the busy state.
///
/// This hysteresis prevents flapping near the limit. Fast writers are throttled from the same
/// fraction.
const QUIET_SHARE: f64 = 0.75;

/// The maximum time for which a node stays busy after its limit was last exceeded.
///
/// Without it, one burst would permanently slow down a load just below the limit.
const BUSY_HOLD: Duration = Duration::from_secs(20);

/// Up to this count of changes, pushes cost no more than the exchanges that would replace them.
const FEW_CHANGES: f64 = 8.0;

/// The time in which the limit on changes recovers by one, after it was halved on a slow host.
///
/// Recovery is slow, because each failed return to pushes delays a second or two of writes. Above
/// [`HIGH_LOAD`], it is faster in proportion to the full limit, or it would take half an hour.
const LIMIT_RECOVERY: Duration = Duration::from_secs(2);

/// The lag above which a host does not keep up with a high load of pushes.
///
/// It is above the 16 ms by which the timers of an idle Windows host can be late.
const SLOW_HOST_LAG: Duration = Duration::from_millis(20);

/// The count of recent joins above which exchanges replace pushes.
///
/// The nodes' trees then differ, so a push would reach many nodes several times.
const BUSY_STARTS: f64 = 4.0;

/// The base time for which a busy node collects changes before an exchange, in push delays.
///
/// An exchange has a digest and several messages, so it must be less frequent than a push.
const BUSY_DELAYS: f64 = 5.0;

/// The number of recently changed entries that add one push delay to [`BUSY_DELAYS`].
///
/// As the write rate rises, each exchange carries more, and the number of messages falls.
const CHANGES_PER_DELAY: f64 = 64.0;

/// The multiple of its lag that a busy node adds to the time before an exchange.
///
/// Lag indicates a machine that is short of CPU, where more exchanges would delay heartbeats.
const DELAY_PER_LAG: u32 = 16;

/// One delta counts as at most this many changes or entries. Otherwise a single fast writer would
/// make the whole cluster look busy.
const MAX_CHANGES_PER_DELTA: u64 = 3;

/// How this node propagates the changes of other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Pushes, and a list after this delay.
    Push(Duration),
    /// An exchange with one peer after this delay. It carries many changes in few messages.
    Exchange(Duration),
    /// The delay would be a gossip interval or more, so the rounds are enough.
    Rounds,
}

/// How this node propagates changes under the current load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) mode: Mode,
    /// Why its own writes are left to the exchanges; `None` if it pushes them.
    pub(super) own_wait: Option<Wait>,
}

/// The state of this node that affects a [`Decision`] (rules D12 and P7).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Condition {
    /// How late its timers have recently fired.
    pub(crate) lag: Duration,
    /// Whether the lag is so high that the node sheds load.
    pub(crate) is_overloaded: bool,
    /// Whether the node can reach only a few members (*hubs*), which relay everything else to it.
    pub(crate) is_spoke: bool,
}

/// Exponentially decaying counts of recent changes.
///
/// They are valid as of `counted_at`, so call [`Load::advance`] before recording anything.
#[derive(Clone, Debug)]
pub(super) struct Load {
    /// The number of changes. It must not exceed the number of writes at the nodes with the largest
    /// batches, or exchanges would outlast the load that caused them.
    changes: f64,
    /// The number of entries in those changes, which only affects the time between exchanges.
    entries: f64,
    /// The number of keys in this node's latest write, as an estimate for those of its peers. It is
    /// one until the first write.
    keys_per_write: u64,
    /// The number of members that have joined or restarted.
    starts: f64,
    /// The count above which the cluster is busy: `full_limit`, or as low as [`FEW_CHANGES`] on a
    /// slow host.
    limit: f64,
    /// The limit on a host that keeps up.
    full_limit: f64,
    /// As of the latest reply.
    peers: Peers,
    /// When `changes` last exceeded the limit. Cleared after [`BUSY_HOLD`], or as soon as the count
    /// falls to the limit's [`QUIET_SHARE`].
    exceeded_at: Option<Timestamp>,
    /// The distinct peers whose replies were delayed by a queue, since the last reply that was not.
    queued: Vec<NodeId>,
    counted_at: Timestamp,
}

impl Load {
    pub(super) fn new(config: &Config, now: Timestamp) -> Load {
        let full_limit = busy_changes(config.push_delay, config.push_bytes_per_second);
        Load {
            changes: 0.0,
            entries: 0.0,
            keys_per_write: 1,
            starts: 0.0,
            limit: full_limit,
            full_limit,
            peers: Peers::default(),
            exceeded_at: None,
            queued: Vec::new(),
            counted_at: now,
        }
    }

    /// Decays the counts and lets the limit recover, for the time since the last call.
    pub(super) fn advance(&mut self, config: &Config, now: Timestamp) {
        let elapsed = now.since(self.counted_at);
        self.counted_at = now;

        let decay = (-elapsed.div_duration_f64(config.push_delay * LOAD_MEMORY)).exp();
        self.changes *= decay;
        self.entries *= decay;
        self.starts *= decay;
        self.recover(elapsed);

        let is_quiet = self.changes <= self.current_limit() * QUIET_SHARE;
        let has_hold_expired = self.exceeded_at.is_some_and(|at| now.since(at) > BUSY_HOLD);
        if is_quiet || has_hold_expired {
            self.exceeded_at = None;
        }
    }

    /// Raises a lowered limit. A larger budget speeds up only the part above [`HIGH_LOAD`], so that
    /// a slow host returns to pushes no more often than without it.
    fn recover(&mut self, elapsed: Duration) {
        let recovered = self.limit + elapsed.div_duration_f64(LIMIT_RECOVERY);
        let beyond_high_load = (recovered - self.limit.max(HIGH_LOAD)).max(0.0);
        let bonus = beyond_high_load * (self.full_limit / HIGH_LOAD - 1.0);
        self.limit = (recovered + bonus).min(self.full_limit);
    }

    pub(super) fn record_peers(&mut self, peers: Peers) {
        self.peers = peers;
    }

    /// A member that is behind requests each change that it misses. If that applies to many, their
    /// requests cost more than batching.
    fn current_limit(&self) -> f64 {
        if self.peers.are_many_behind() { self.limit.min(HIGH_LOAD) } else { self.limit }
    }

    fn is_busy(&self) -> bool {
        self.exceeded_at.is_some()
    }

    /// Returns whether pushes may only go to members that keep up.
    pub(super) fn is_high(&self) -> bool {
        self.changes > HIGH_LOAD
    }

    /// Returns whether the count is in the range in which some nodes batch, and others may not.
    fn is_near_high(&self) -> bool {
        self.changes > HIGH_LOAD * QUIET_SHARE
    }

    fn exceeds_lowered_limit(&self) -> bool {
        self.is_busy() && self.limit < self.full_limit
    }

    /// Returns whether this node can handle a push for each change under a high load.
    ///
    /// Lag and a saturated link count at any load. A node in a flood of pushes applies few of them,
    /// and its replies arrive only when seconds of work have piled up.
    pub(super) fn keeps_up(&self, config: &Config, lag: Duration) -> bool {
        let is_behind =
            self.exceeds_lowered_limit() || lag > SLOW_HOST_LAG || self.peers.are_many_slow();
        !is_behind || never_batches(config)
    }

    /// Returns whether a node with a lower limit may be busy, although this one is not.
    pub(super) fn may_peers_batch(&self) -> bool {
        self.current_limit() > HIGH_LOAD && self.is_near_high() && !self.is_busy()
    }

    pub(super) fn record_change(&mut self) {
        self.record_delta(1, 1);
    }

    pub(super) fn record_own_write(&mut self, keys: u64) {
        self.keys_per_write = keys;
    }

    /// Records a delta that spans this many versions and contains this many entries.
    ///
    /// A delta does not show where one write ends and the next begins, so its writes are assumed to
    /// be as large as this node's own, unless it has fewer entries.
    pub(super) fn record_delta(&mut self, versions: u64, entries: u64) {
        let count = |number: u64| number.clamp(1, MAX_CHANGES_PER_DELTA) as f64;
        self.changes += count(versions / entries.min(self.keys_per_write).max(1));
        self.entries += count(entries);

        if self.changes > self.current_limit() {
            self.exceeded_at = Some(self.counted_at);
        }
    }

    pub(super) fn record_start(&mut self) {
        self.starts += 1.0;
    }

    /// Records a peer's reply, and lowers the limit if this host cannot keep up with the pushes.
    ///
    /// That takes both late timers (`lag`) and queued replies. Late timers alone may be due to a
    /// coarse clock, and queued replies alone to a saturated link.
    pub(super) fn record_reply(&mut self, peer: &str, was_queued: bool, lag: Duration) {
        let is_host_behind = was_queued && !lag.is_zero();
        let may_be_due_to_pushes = !self.is_busy() && self.changes > FEW_CHANGES;
        if !is_host_behind || !may_be_due_to_pushes {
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

    /// Returns how long to pause after a push of this node's own writes.
    ///
    /// The pause grows near the limit, so that a few fast writers slow down before the whole
    /// cluster becomes busy.
    pub(super) fn own_pause(&self, config: &Config) -> Duration {
        let limit = self.current_limit();
        let (min, max) = LOAD_PAUSE_DELAYS.into_inner();
        let delays_at_limit =
            (THROTTLED_WRITERS * f64::from(LOAD_MEMORY) / limit).clamp(min.into(), max.into());

        // This is 0 at the quiet share of the limit, and 1 at the limit itself.
        let pressure = (self.changes / limit - QUIET_SHARE) / (1.0 - QUIET_SHARE);
        config.push_delay.mul_f64((pressure.min(1.0) * delays_at_limit).max(1.0))
    }

    /// Chooses between pushes, extra exchanges and the rounds alone.
    pub(super) fn decide(&self, config: &Config, condition: Condition) -> Decision {
        // Peers do not push to a node that is behind, so it has to fetch the changes in exchanges.
        let is_behind = self.is_high() && !self.keeps_up(config, condition.lag);
        let own_wait = if condition.is_overloaded || self.exceeds_lowered_limit() || is_behind {
            Some(Wait::SlowHost)
        } else {
            self.is_busy().then_some(Wait::BusyCluster)
        };

        // In these two cases, pushes would miss some nodes.
        let member_lists_differ = self.starts > BUSY_STARTS;
        let may_exceed_hub_budget = condition.is_spoke && self.changes > FEW_CHANGES;
        let prefers_exchange = own_wait.is_some() || member_lists_differ || may_exceed_hub_budget;

        if !prefers_exchange || never_batches(config) {
            return Decision { mode: Mode::Push(self.list_delay(config)), own_wait: None };
        }

        let delay = self.exchange_delay(config, condition.lag);
        let mode =
            if delay < config.gossip_interval { Mode::Exchange(delay) } else { Mode::Rounds };
        Decision { mode, own_wait }
    }

    /// Returns how long to collect changes before an exchange.
    fn exchange_delay(&self, config: &Config, lag: Duration) -> Duration {
        let delays = BUSY_DELAYS + (self.entries + self.starts) / CHANGES_PER_DELAY;
        cap_delay(config.push_delay.mul_f64(delays) + lag * DELAY_PER_LAG, config)
    }

    /// Returns how long to wait between a push and its list.
    fn list_delay(&self, config: &Config) -> Duration {
        let delays = (self.changes * LIST_DELAYS_PER_CHANGE).min(f64::from(*LIST_DELAYS.end()));
        let min_delay = config.push_delay * *LIST_DELAYS.start();
        cap_delay(config.push_delay.mul_f64(delays), config).max(min_delay)
    }
}

/// Returns whether `max_push_delay` rules out exchanges. They cost more than pushes, so they must be
/// much less frequent.
fn never_batches(config: &Config) -> bool {
    config.max_push_delay.is_some_and(|max| max <= config.push_delay * 2)
}

/// Limits a delay to `max_push_delay`, if that is configured.
pub(super) fn cap_delay(delay: Duration, config: &Config) -> Duration {
    config.max_push_delay.map_or(delay, |max| max.min(delay))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const NO_LAG: Duration = Duration::ZERO;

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
        let mut load = Load::new(&config, Timestamp::ZERO);
        load.record_delta(10_000, 10_000);
        assert_eq!(mode(&load, &config, NO_LAG), fastest, "one batch");
        (0..300).for_each(|_| load.record_change());
        assert_matches!(mode(&load, &config, NO_LAG), Mode::Exchange(_));
        let late = Duration::from_millis(45);
        assert_eq!(mode(&load, &config, late), Mode::Rounds);
        let mut later = load.clone();
        later.advance(&config, Timestamp::from_millis(5_000));
        assert_eq!(mode(&later, &config, late), fastest, "quiet again");
        config.max_push_delay = Some(config.push_delay);
        assert_eq!(mode(&load, &config, late), fastest);
    }

    #[test]
    fn a_load_that_wavers_around_the_threshold_switches_the_mode_once() {
        let mut load = Load::new(&config(), Timestamp::ZERO);
        let counts =
            [220, 290, 220, 290, 220, 130].map(|per_second| switches(&mut load, per_second));
        assert_eq!(counts, [0, 1, 0, 0, 0, 1]);
    }

    #[test]
    fn many_starts_are_exchanged_and_do_not_hold_up_own_writes() {
        let mut load = Load::new(&config(), Timestamp::ZERO);
        (0..100).for_each(|_| load.record_start());
        assert_matches!(mode(&load, &config(), NO_LAG), Mode::Exchange(_));
        assert_eq!(load.decide(&config(), Condition::default()).own_wait, None);
    }

    #[test]
    fn an_overloaded_node_leaves_even_rare_changes_to_the_rounds() {
        let config = config();
        let lag = config.gossip_interval / 6;
        let condition = Condition { lag, is_overloaded: true, is_spoke: false };
        let decision = Load::new(&config, Timestamp::ZERO).decide(&config, condition);
        assert_eq!(decision, Decision { mode: Mode::Rounds, own_wait: Some(Wait::SlowHost) });
    }

    #[test]
    fn a_host_is_slow_only_if_its_timers_are_late_and_replies_of_several_peers_wait() {
        let late = Duration::from_millis(5);
        let after_replies = |peers: [&str; 3], lag| {
            let mut load = Load::new(&config(), Timestamp::ZERO);
            switches(&mut load, 40);
            peers.into_iter().for_each(|peer| load.record_reply(peer, true, lag));
            load
        };
        assert!(!after_replies(["a", "b", "c"], NO_LAG).is_busy(), "a full link");
        assert!(!after_replies(["a", "a", "a"], late).is_busy(), "a peer that has paused");
        let mut load = after_replies(["a", "b", "c"], late);
        assert_eq!(load.decide(&config(), Condition::default()).own_wait, Some(Wait::SlowHost));
        let next_try = (0..20).position(|_| switches(&mut load, 40) > 0);
        assert!(next_try > Some(10), "{next_try:?}");
    }

    #[test]
    fn a_node_batches_from_a_high_load_if_more_than_a_third_of_the_members_are_behind() {
        let cases = [(0, 9, false), (3, 9, false), (4, 9, true), (1, 2, false), (2, 2, true)];
        for (behind, all, batches) in cases {
            let mut load = Load::new(&config(), Timestamp::ZERO);
            switches(&mut load, 100);

            load.record_peers(Peers { all, behind, slow: 0 });
            load.record_change();

            assert_eq!(load.is_busy(), batches, "{behind} of {all}");
            assert!(load.keeps_up(&config(), NO_LAG), "or the state would sustain itself");
        }
    }

    #[test]
    fn a_node_is_behind_while_many_of_its_paths_are_slow() {
        let mut load = Load::new(&config(), Timestamp::ZERO);
        for (slow, keeps_up) in [(4, false), (3, true)] {
            load.record_peers(Peers { all: 9, behind: slow, slow });
            assert_eq!(load.keeps_up(&config(), NO_LAG), keeps_up, "{slow} of 9");
        }
    }

    #[test]
    fn a_node_that_never_batches_is_never_behind() {
        let config = Config { max_push_delay: Some(config().push_delay), ..config() };
        assert!(Load::new(&config, Timestamp::ZERO).keeps_up(&config, SLOW_HOST_LAG * 2));
    }

    #[test]
    fn a_lagging_host_is_behind_and_batches_only_under_a_high_load() {
        let lag = SLOW_HOST_LAG * 2;
        for (per_second, own_wait) in [(50, None), (150, Some(Wait::SlowHost))] {
            let mut load = Load::new(&config(), Timestamp::ZERO);
            switches(&mut load, per_second);

            let decision = load.decide(&config(), Condition { lag, ..Condition::default() });

            assert!(!load.keeps_up(&config(), lag) && load.keeps_up(&config(), NO_LAG));
            assert_eq!(decision.own_wait, own_wait, "{per_second} per second");
        }
    }

    #[test]
    fn timers_as_coarse_as_those_of_windows_do_not_switch_pushes_off() {
        let lag = Duration::from_millis(16);
        let mut load = load_with(4 << 20);
        switches(&mut load, 300);

        assert!(load.keeps_up(&config(), lag));
        assert_matches!(mode(&load, &config(), lag), Mode::Push(_));
    }

    #[test]
    fn the_writes_in_a_delta_are_assumed_to_be_as_large_as_this_nodes_own() {
        let changes = |own_keys, versions, entries| {
            let mut load = Load::new(&config(), Timestamp::ZERO);
            load.record_own_write(own_keys);
            load.record_delta(versions, entries);
            load.changes
        };

        assert_eq!(changes(1, 2, 2), 2.0, "single keys");
        assert_eq!(changes(10, 10, 10), 1.0, "one batch");
        assert_eq!(changes(10, 20, 20), 2.0, "two batches");
        assert_eq!(changes(10, 2, 1), 2.0, "an overwritten key");
        assert_eq!(changes(1, 1_000, 1_000), 3.0, "a fast writer");
    }

    fn load_with(push_bytes_per_second: u64) -> Load {
        Load::new(&Config { push_bytes_per_second, ..config() }, Timestamp::ZERO)
    }

    #[test]
    fn the_limit_grows_with_the_budget_up_to_a_thousand_changes_per_second() {
        let limits =
            [1 << 10, 64 << 10, 128 << 10, 4 << 20, u64::MAX].map(|rate| load_with(rate).limit);
        assert_eq!(limits, [80.0, 256.0, 512.0, 1_000.0, 1_000.0]);

        // With shorter delays, the count covers less time.
        let limit_with_delay = |millis| {
            let push_delay = Duration::from_millis(millis);
            let config = Config { push_delay, push_bytes_per_second: 4 << 20, ..config() };
            Load::new(&config, Timestamp::ZERO).limit.round()
        };
        assert_eq!([1, 10].map(limit_with_delay), [80.0, 500.0]);
    }

    #[test]
    fn a_halved_limit_recovers_within_90_seconds_at_any_write_rate() {
        for per_second in [40, 90, 125, 400, 700] {
            let mut load = load_with(4 << 20);
            switches(&mut load, per_second);
            for peer in ["a", "b"] {
                load.record_reply(peer, true, Duration::from_millis(5));
            }
            assert_eq!(load.decide(&config(), Condition::default()).own_wait, Some(Wait::SlowHost));

            let periods = (0..).position(|_| switches(&mut load, per_second) > 0).unwrap();
            assert!((30..90).contains(&(periods * 5)), "{per_second}: {periods} periods of 5 s");
        }
    }
}
