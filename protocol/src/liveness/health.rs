//! Detects when this node itself is the problem: pauses, deafness and strain (rules D6, D7 and
//! D12).

use std::collections::VecDeque;
use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::{DEAF_AFTER, HURRY_PAUSE, PUNCTUAL, QUEUED_AFTER_PAUSE, STRAINED};

/// Number of own pauses that are remembered.
const REMEMBERED: usize = 8;
/// Fewer deaths are not a mass failure.
const LEAST_MASS: usize = 3;

/// Times when this process did not run, so that silence said nothing about its peers.
#[derive(Clone, Debug)]
pub(crate) struct SelfHealth {
    interval: Duration,
    last_tick: Timestamp,
    last_heard: Timestamp,
    deaf: bool,
    /// Disjoint and ascending.
    absences: VecDeque<(Timestamp, Timestamp)>,
    /// When and how many peers were marked dead, in the last two intervals.
    deaths: Vec<(Timestamp, usize)>,
    /// Set after an own pause, until a reply to a later request.
    queue: Option<Queue>,
    /// Whether the next round is hurried.
    hurries: bool,
    may_hurry_at: Timestamp,
    /// How late timers are, smoothed.
    lateness: Duration,
}

/// Messages that were queued during a pause of this process. They look younger than they are.
#[derive(Clone, Copy, Debug)]
struct Queue {
    /// Replies to requests since then were not in it.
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
            absences: VecDeque::new(),
            deaths: Vec::new(),
            queue: None,
            hurries: false,
            may_hurry_at: now,
            lateness: Duration::ZERO,
        }
    }

    /// When to call [`SelfHealth::tick`] at the latest. Rounds and messages usually come sooner.
    pub(crate) fn next_tick(&self) -> Timestamp {
        self.last_tick + self.interval * 3 / 4
    }

    /// Called with every input. Returns the time since the last one if this process was paused:
    /// the tick, or a round that was `due`, is late by more than a quarter of the interval.
    pub(crate) fn tick(&mut self, due: Timestamp, now: Timestamp) -> Option<Duration> {
        let late = now.since(due.clamp(self.last_tick, self.next_tick()));
        let gap = now.since(self.last_tick);
        let from = self.last_tick;
        self.last_tick = now;
        if late <= self.interval / 4 {
            return None;
        }
        self.record(from, now);
        let before = self.queue.filter(|it| now < it.until + gap).map(|it| it.longest);
        self.queue = Some(Queue {
            since: now,
            until: now + QUEUED_AFTER_PAUSE.of(self.interval),
            longest: before.unwrap_or_default().max(gap),
        });
        if gap > self.interval * 2 && now >= self.may_hurry_at {
            self.hurries = true;
            self.may_hurry_at = now + HURRY_PAUSE.of(self.interval);
        }
        Some(gap)
    }

    /// Adds the time for which a message may have been queued during an own pause to an age in it.
    pub(crate) fn aged(&self, age: Duration, now: Timestamp) -> Duration {
        let queue = self.queue.filter(|it| now < it.until);
        age.saturating_add(queue.map_or(Duration::ZERO, |it| it.longest))
    }

    /// A reply to a request of this time has arrived. If the request was sent after the pause, no
    /// message from before is left in the queue.
    pub(crate) fn replied(&mut self, requested: Timestamp) {
        self.queue = self.queue.filter(|it| requested < it.since);
    }

    /// Whether this round must reach many peers at once: after a long pause, they are about to mark
    /// this node dead.
    pub(crate) fn take_hurry(&mut self) -> bool {
        std::mem::take(&mut self.hurries)
    }

    /// A timer was late by this much.
    pub(crate) fn record_lateness(&mut self, late: Duration) {
        let late = late.saturating_sub(PUNCTUAL).min(self.interval / 2);
        self.lateness = (self.lateness * 3 + late) / 4;
    }

    pub(crate) fn lateness(&self) -> Duration {
        self.lateness
    }

    /// Whether the machine lacks the CPU time for what this node already does.
    pub(crate) fn is_strained(&self) -> bool {
        self.lateness > self.interval / STRAINED
    }

    /// Remembers a pause. One that begins where the last has ended prolongs that one.
    fn record(&mut self, from: Timestamp, to: Timestamp) {
        let last = self.absences.back_mut();
        debug_assert!(last.as_ref().is_none_or(|(_, end)| *end <= from), "pauses overlap");
        match last {
            Some((_, end)) if *end == from => *end = to,
            _ => self.absences.push_back((from, to)),
        }
        if self.absences.len() > REMEMBERED {
            self.absences.pop_front();
        }
    }

    /// How long this process was paused between two points in time.
    pub(crate) fn forgiven(&self, from: Timestamp, to: Timestamp) -> Duration {
        let overlap =
            |(start, end): &(Timestamp, Timestamp)| (*end).min(to).since((*start).max(from));
        self.absences.iter().map(overlap).sum()
    }

    /// A message has arrived. Returns how long this node was deaf, if it was.
    pub(crate) fn heard(&mut self, now: Timestamp) -> Option<Duration> {
        let ended = std::mem::take(&mut self.deaf).then(|| now.since(self.last_heard));
        self.last_heard = now;
        ended
    }

    /// `count` peers were marked dead, and `live` are left. Returns how many died recently, if that
    /// is at least half of those that were alive.
    pub(crate) fn died(&mut self, count: usize, live: usize, now: Timestamp) -> Option<usize> {
        let begin = now - self.interval * 2;
        self.deaths.retain(|(at, _)| *at >= begin);
        self.deaths.push((now, count));
        let lately: usize = self.deaths.iter().map(|(_, count)| count).sum();
        let mass = lately >= LEAST_MASS && lately >= live;
        if mass {
            // Report it once.
            self.deaths.clear();
        }
        mass.then_some(lately)
    }

    /// Time since the last message, without own pauses.
    fn silence(&self, now: Timestamp) -> Duration {
        now.since(self.last_heard).saturating_sub(self.forgiven(self.last_heard, now))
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
