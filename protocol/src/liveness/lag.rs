//! The one measure of this node's own slowness: how late its timers fire (rules D6 and D12).
//!
//! ```text
//! ▁▁▁█▁▁▁▁   one late timer is a *pause*: its length is subtracted from every silence
//! ▃▅▂█▃▆▄▅   lasting lateness is *lag*: waits grow with it, and above a limit the node is *overloaded*
//! ```
//!
//! Other code asks [`Lag`], and has no threshold of its own.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::{HURRY_PAUSE, OUTAGE, PUNCTUAL, QUEUED_AFTER_PAUSE, tolerated_lateness};

/// Bounds the memory of a process that keeps pausing. An older pause is forgotten, and counts as
/// silence of the peers again.
const MAX_PAUSES: usize = 8;

/// The lag follows from this many timers. An idle node has one per round.
const SAMPLES: usize = 8;

/// The pauses and the lag of this process.
#[derive(Clone, Debug)]
pub(crate) struct Lag {
    interval: Duration,
    last_tick: Timestamp,
    /// Recent pauses. Disjoint and ascending.
    pauses: VecDeque<Range<Timestamp>>,
    /// Set after a pause, until a reply to a later request.
    queued: Option<QueuedMessages>,
    /// The end of the last pause that was as long as an [`OUTAGE`].
    resumed_at: Timestamp,
    /// Whether the next round asks many peers at once; see [`Lag::take_hurry`].
    hurries: bool,
    may_hurry_at: Timestamp,
    /// How late the last timers were, newest first.
    samples: [Duration; SAMPLES],
    sampled_at: Timestamp,
    lasting: Duration,
}

/// Messages that were queued during a pause of this process. They look younger than they are.
#[derive(Clone, Copy, Debug)]
struct QueuedMessages {
    /// The end of the pause. The reply to a later request cannot be among them.
    since: Timestamp,
    until: Timestamp,
    /// No message was queued for longer than this.
    longest: Duration,
    /// A pause that begins later does not take `longest` over. A process that keeps pausing would
    /// otherwise add its longest pause ever to all ages.
    longest_until: Timestamp,
}

impl Lag {
    pub(crate) fn new(interval: Duration, now: Timestamp) -> Lag {
        Lag {
            interval,
            last_tick: now,
            pauses: VecDeque::new(),
            queued: None,
            resumed_at: Timestamp::MIN,
            hurries: false,
            may_hurry_at: now,
            samples: [Duration::ZERO; SAMPLES],
            sampled_at: now,
            lasting: Duration::ZERO,
        }
    }

    /// When to call [`Lag::tick`] at the latest. Rounds and messages usually come sooner.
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
        self.record_pause(from..now);
        let until = now + QUEUED_AFTER_PAUSE.of(self.interval);
        let longer =
            self.queued.filter(|queued| from < queued.longest_until && queued.longest > gap);
        self.queued = Some(match longer {
            Some(longer) => QueuedMessages { since: now, until, ..longer },
            None => QueuedMessages { since: now, until, longest: gap, longest_until: until },
        });
        if gap > OUTAGE.of(self.interval) {
            self.resumed_at = now;
            if now >= self.may_hurry_at {
                self.hurries = true;
                self.may_hurry_at = now + HURRY_PAUSE.of(self.interval);
            }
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
        now < self.resumed_at + QUEUED_AFTER_PAUSE.of(self.interval)
    }

    /// Records the reply to a request that was sent at `requested`. If that was after the pause,
    /// all queued messages have been handled.
    pub(crate) fn record_reply(&mut self, requested: Timestamp) {
        self.queued = self.queued.filter(|queued| requested < queued.since);
        if requested >= self.resumed_at {
            self.resumed_at = Timestamp::MIN;
        }
    }

    /// Whether this round must reach many peers at once: after a long pause, they are about to mark
    /// this node dead.
    pub(crate) fn take_hurry(&mut self) -> bool {
        std::mem::take(&mut self.hurries)
    }

    /// Records a timer that was `due`, and has fired now.
    pub(crate) fn record_timer(&mut self, due: Timestamp, now: Timestamp) {
        // The cap keeps two long pauses from counting as overload.
        let late = now.since(due).min(self.interval / 2).saturating_sub(PUNCTUAL);
        if due < self.sampled_at {
            // It has waited together with the previous timer.
            self.samples[0] = self.samples[0].max(late);
        } else {
            self.samples.rotate_right(1);
            self.samples[0] = late;
        }
        self.sampled_at = now;
        let worst = self.samples.into_iter().max().unwrap_or_default();
        let others = self.samples.into_iter().sum::<Duration>() - worst;
        self.lasting = others / (SAMPLES as u32 - 1);
    }

    /// The lag: the mean lateness of the last timers, without the worst. So one pause adds nothing.
    pub(crate) fn lasting(&self) -> Duration {
        self.lasting
    }

    /// Whether this node lacks the CPU time for what it already does: its lag is that of a process
    /// in which one pause follows another, so that a timer waits for half a pause on average.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.lasting > tolerated_lateness(self.interval) / 2
    }

    /// Remembers a pause. If it begins where the previous pause ended, the two are merged.
    fn record_pause(&mut self, pause: Range<Timestamp>) {
        let last = self.pauses.back_mut();
        debug_assert!(last.as_ref().is_none_or(|last| last.end <= pause.start), "pauses overlap");
        match last {
            Some(last) if last.end == pause.start => last.end = pause.end,
            _ => self.pauses.push_back(pause),
        }
        if self.pauses.len() > MAX_PAUSES {
            self.pauses.pop_front();
        }
    }

    /// How long this process has been running since a point in time. That also excludes a pause
    /// which the next [tick](Lag::tick) has yet to record.
    pub(crate) fn awake_since(&self, since: Timestamp, now: Timestamp) -> Duration {
        let until = now.min(self.last_tick + self.interval);
        until.since(since).saturating_sub(self.paused_between(since, until))
    }

    /// How long this process was paused between two points in time.
    pub(crate) fn paused_between(&self, from: Timestamp, to: Timestamp) -> Duration {
        let later = self.pauses.iter().rev().take_while(|pause| pause.end > from);
        later.map(|pause| pause.end.min(to).since(pause.start.max(from))).sum()
    }
}
