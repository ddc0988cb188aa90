//! Detects when this node itself is the problem: pauses, deafness and strain (rules D6, D7 and
//! D12).

use std::collections::VecDeque;
use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::{
    DEAF_AFTER, HURRY_PAUSE, Intervals, LATENESS_PER_PROBE, PUNCTUAL, QUEUED_AFTER_PAUSE,
    is_strained, tolerated_lateness,
};

/// Bounds the memory of a process that keeps pausing. An older pause is forgotten, and counts as
/// silence of the peers again.
const MAX_PAUSES: usize = 8;
/// Fewer deaths are not a mass failure, although in a small cluster they are half of the peers.
const MIN_MASS_FAILURE: usize = 3;

/// Deaths within this time count together towards a mass failure (rule D7).
const MASS_FAILURE_TIME: Intervals = Intervals(2);

/// After a longer pause, peers are about to mark this node dead, so it asks many at once (rule D6).
const LONG_PAUSE: Intervals = Intervals(2);

/// A new sample of lateness has the weight 1/4. Samples are capped at half an interval, so a single
/// pause stays below the limit of [`is_strained`].
const LATENESS_SMOOTHING: u32 = 4;

/// The health of this node itself. While it is paused, deaf or overloaded, silence says little
/// about its peers.
#[derive(Clone, Debug)]
pub(crate) struct SelfHealth {
    interval: Duration,
    last_tick: Timestamp,
    last_heard: Timestamp,
    deaf: bool,
    /// The start and end of recent pauses of this process. Disjoint and ascending.
    pauses: VecDeque<(Timestamp, Timestamp)>,
    /// When and how many peers were marked dead, in the last two intervals.
    deaths: Vec<(Timestamp, usize)>,
    /// Set after an own pause, until a reply to a later request.
    queued: Option<QueuedMessages>,
    /// The end of the last long pause, and of the last equally long time without a message.
    resumed_at: Timestamp,
    heard_again_at: Timestamp,
    /// When the latest request that has a reply was sent.
    answered_request: Timestamp,
    /// Whether the next round asks many peers at once; see [`SelfHealth::take_hurry`].
    hurries: bool,
    may_hurry_at: Timestamp,
    /// How late timers are, smoothed.
    lateness: Duration,
}

/// Messages that were queued during a pause of this process. They look younger than they are.
#[derive(Clone, Copy, Debug)]
struct QueuedMessages {
    /// The end of the pause. The reply to a later request cannot be among them.
    since: Timestamp,
    until: Timestamp,
    /// No message was queued for longer than this.
    longest: Duration,
}

impl SelfHealth {
    pub(crate) fn new(interval: Duration, now: Timestamp) -> SelfHealth {
        SelfHealth {
            interval,
            last_tick: now,
            last_heard: now,
            deaf: false,
            pauses: VecDeque::new(),
            deaths: Vec::new(),
            queued: None,
            resumed_at: Timestamp::MIN,
            heard_again_at: Timestamp::MIN,
            answered_request: Timestamp::MIN,
            hurries: false,
            may_hurry_at: now,
            lateness: Duration::ZERO,
        }
    }

    /// When to call [`SelfHealth::tick`] at the latest. Rounds and messages usually come sooner.
    pub(crate) fn next_tick(&self) -> Timestamp {
        // So every gap of more than one interval counts as a pause (rule D6).
        self.last_tick + (self.interval - tolerated_lateness(self.interval))
    }

    /// Called with every input. Returns the time since the last one if this process was paused:
    /// the tick, or a round that was `due`, is late by more than a quarter of the interval.
    pub(crate) fn tick(&mut self, due: Timestamp, now: Timestamp) -> Option<Duration> {
        let late = now.since(due.clamp(self.last_tick, self.next_tick()));
        let gap = now.since(self.last_tick);
        let from = self.last_tick;
        self.last_tick = now;
        if late <= tolerated_lateness(self.interval) {
            return None;
        }
        self.record(from, now);
        let before =
            self.queued.filter(|queued| now < queued.until + gap).map(|queued| queued.longest);
        self.queued = Some(QueuedMessages {
            since: now,
            until: now + QUEUED_AFTER_PAUSE.of(self.interval),
            longest: before.unwrap_or_default().max(gap),
        });
        if gap > LONG_PAUSE.of(self.interval) {
            self.resumed_at = now;
        }
        if gap > LONG_PAUSE.of(self.interval) && now >= self.may_hurry_at {
            self.hurries = true;
            self.may_hurry_at = now + HURRY_PAUSE.of(self.interval);
        }
        Some(gap)
    }

    /// Corrects a heartbeat `age` from a message: adds the time for which the message may have been
    /// queued during a pause of this process.
    pub(crate) fn add_queue_time(&self, age: Duration, now: Timestamp) -> Duration {
        let queued = self.queued.filter(|queued| now < queued.until);
        age.saturating_add(queued.map_or(Duration::ZERO, |queued| queued.longest))
    }

    /// Whether a message may have been queued during a long pause of this process.
    pub(crate) fn may_be_from_pause(&self, now: Timestamp) -> bool {
        self.is_draining(self.resumed_at, now)
    }

    /// Whether a message may have waited in a connection while this node was cut off.
    pub(crate) fn may_be_from_outage(&self, now: Timestamp) -> bool {
        self.is_draining(self.heard_again_at, now)
    }

    /// Whether a long gap has just ended, and no request from about then or later has its reply.
    fn is_draining(&self, ended_at: Timestamp, now: Timestamp) -> bool {
        now < ended_at + QUEUED_AFTER_PAUSE.of(self.interval)
            && self.answered_request < ended_at - LONG_PAUSE.of(self.interval)
    }

    /// Records the reply to a request that was sent at `requested`. If that was after the pause,
    /// all queued messages have been handled.
    pub(crate) fn record_reply(&mut self, requested: Timestamp) {
        self.queued = self.queued.filter(|queued| requested < queued.since);
        self.answered_request = self.answered_request.max(requested);
    }

    /// Whether this round must reach many peers at once: after a long pause, they are about to mark
    /// this node dead.
    pub(crate) fn take_hurry(&mut self) -> bool {
        std::mem::take(&mut self.hurries)
    }

    /// A timer was late by this much.
    pub(crate) fn record_lateness(&mut self, late: Duration) {
        // The cap keeps a single pause from counting as strain; see `LATENESS_SMOOTHING`.
        let late = late.saturating_sub(PUNCTUAL).min(self.interval / 2);
        self.lateness = (self.lateness * (LATENESS_SMOOTHING - 1) + late) / LATENESS_SMOOTHING;
    }

    pub(crate) fn lateness(&self) -> Duration {
        self.lateness
    }

    /// How much longer a probe may take because the machine is busy (rule D10).
    pub(crate) fn overload_time(&self) -> Duration {
        self.lateness * LATENESS_PER_PROBE
    }

    /// Whether the machine lacks the CPU time for what this node already does.
    pub(crate) fn is_strained(&self) -> bool {
        is_strained(self.lateness, self.interval)
    }

    /// Remembers a pause. If it begins where the previous pause ended, the two are merged.
    fn record(&mut self, from: Timestamp, to: Timestamp) {
        let last = self.pauses.back_mut();
        debug_assert!(last.as_ref().is_none_or(|(_, end)| *end <= from), "pauses overlap");
        match last {
            Some((_, end)) if *end == from => *end = to,
            _ => self.pauses.push_back((from, to)),
        }
        if self.pauses.len() > MAX_PAUSES {
            self.pauses.pop_front();
        }
    }

    /// How long this process was paused between two points in time.
    pub(crate) fn paused_between(&self, from: Timestamp, to: Timestamp) -> Duration {
        let overlap =
            |(start, end): &(Timestamp, Timestamp)| (*end).min(to).since((*start).max(from));
        self.pauses.iter().map(overlap).sum()
    }

    /// A message has arrived. Returns how long this node was deaf, if it was.
    pub(crate) fn record_message(&mut self, now: Timestamp) -> Option<Duration> {
        let ended = std::mem::take(&mut self.deaf).then(|| now.since(self.last_heard));
        if now.since(self.last_heard) > LONG_PAUSE.of(self.interval) {
            self.heard_again_at = now;
        }
        self.last_heard = now;
        ended
    }

    /// `count` peers were marked dead, and `live` are left. Returns how many died recently, if that
    /// is at least half of those that were alive.
    pub(crate) fn record_deaths(
        &mut self,
        count: usize,
        live: usize,
        now: Timestamp,
    ) -> Option<usize> {
        let begin = now - MASS_FAILURE_TIME.of(self.interval);
        self.deaths.retain(|(at, _)| *at >= begin);
        self.deaths.push((now, count));
        let recent: usize = self.deaths.iter().map(|(_, count)| count).sum();
        let is_mass_failure = recent >= MIN_MASS_FAILURE && recent >= live;
        if is_mass_failure {
            // Report it once.
            self.deaths.clear();
        }
        is_mass_failure.then_some(recent)
    }

    /// Time since the last message, without own pauses.
    fn silence(&self, now: Timestamp) -> Duration {
        now.since(self.last_heard).saturating_sub(self.paused_between(self.last_heard, now))
    }

    /// Whether this node has just turned deaf: it has at least two live peers, and has received
    /// nothing for three intervals.
    pub(crate) fn turns_deaf(&mut self, now: Timestamp, live_peers: usize) -> bool {
        let turns =
            !self.deaf && live_peers >= 2 && self.silence(now) > DEAF_AFTER.of(self.interval);
        self.deaf |= turns;
        turns
    }
}
