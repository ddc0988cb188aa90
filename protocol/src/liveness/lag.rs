//! Detects that this process is paused or short of CPU time (rules D6 and D12).
//!
//! A slow node must not mistake its own delays for the failure of its peers. Its only signal is the
//! *overrun* of its timers, the time by which they fire late:
//!
//! ```text
//! ▁▁▁█▁▁▁▁   one overrun is a pause: it does not count towards any member's timeout
//! ▃▅▂█▃▆▄▅   sustained overruns are lag: timeouts grow, and above a limit the node is overloaded
//! ```
//!
//! All thresholds for these conditions are in [`Lag`], so that the rest of the node agrees on them.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::{Intervals, OUTAGE, QUEUED_AFTER_PAUSE, tolerated_overrun};

/// How late timers fire even on an idle machine. This much does not count as lag.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// The minimum time between the bursts of requests that a node sends after long pauses (rule D6).
///
/// Without it, a permanently overloaded machine would add to its own load.
const RESUME_BURST_COOLDOWN: Intervals = Intervals(20);

/// The number of pauses that are stored, which bounds memory. Older ones count towards the members'
/// timeouts again.
const MAX_PAUSES: usize = 8;

/// The number of timers over which the lag is averaged. An idle node has one per round.
const SAMPLES: usize = 8;

/// The pauses and the lag of this process.
#[derive(Clone, Debug)]
pub(crate) struct Lag {
    interval: Duration,
    /// When the node last handled an input.
    last_tick: Timestamp,
    /// Recent pauses. Disjoint and ascending.
    pauses: VecDeque<Range<Timestamp>>,
    /// Set after a pause, until a reply to a later request.
    queued: Option<QueuedMessages>,
    /// The end of the last pause that was longer than an [`OUTAGE`], until a request that was sent
    /// after it is answered. Otherwise [`Timestamp::MIN`].
    resumed_at: Timestamp,
    /// The next round should contact many peers; see [`Lag::take_resume_burst`].
    wants_resume_burst: bool,
    /// The earliest time at which a pause may trigger another such round.
    next_burst_at: Timestamp,
    /// The overruns of the last timers, newest first.
    samples: [Duration; SAMPLES],
    sampled_at: Timestamp,
    /// The mean of `samples`, excluding the largest.
    mean_overrun: Duration,
}

/// Messages that were queued during a pause of this process. They look younger than they are.
#[derive(Clone, Copy, Debug)]
struct QueuedMessages {
    /// The end of the pause. The reply to a request sent after it cannot have been queued.
    since: Timestamp,
    /// When the queue is assumed to be drained, even without such a reply.
    until: Timestamp,
    /// The maximum time for which a message can have been queued.
    max_wait: Duration,
    /// A pause that begins before this time inherits `max_wait`. Without this limit, a process that
    /// keeps pausing would add its longest pause ever to all heartbeat ages.
    max_wait_until: Timestamp,
}

impl Lag {
    pub(crate) fn new(interval: Duration, now: Timestamp) -> Lag {
        Lag {
            interval,
            last_tick: now,
            pauses: VecDeque::new(),
            queued: None,
            resumed_at: Timestamp::MIN,
            wants_resume_burst: false,
            next_burst_at: now,
            samples: [Duration::ZERO; SAMPLES],
            sampled_at: now,
            mean_overrun: Duration::ZERO,
        }
    }

    /// Returns the deadline for the next [`Lag::tick`]. Rounds and messages usually come sooner.
    pub(crate) fn next_tick(&self) -> Timestamp {
        // This makes every gap of more than one interval count as a pause (rule D6).
        self.last_tick + (self.interval - tolerated_overrun(self.interval))
    }

    /// Records an input, and returns the time since the previous one if this process was paused.
    ///
    /// It was paused if this tick, or the round that was `due`, has an overrun of more than a
    /// quarter of the interval.
    pub(crate) fn tick(&mut self, due: Timestamp, now: Timestamp) -> Option<Duration> {
        let overrun = now.since(due.clamp(self.last_tick, self.next_tick()));
        let gap = now.since(self.last_tick);
        let from = self.last_tick;
        self.last_tick = now;
        if overrun <= tolerated_overrun(self.interval) {
            return None;
        }

        self.record_pause(from..now);

        let until = now + QUEUED_AFTER_PAUSE.of(self.interval);
        self.queued = Some(match self.queued {
            Some(earlier) if from < earlier.max_wait_until && earlier.max_wait > gap => {
                QueuedMessages { since: now, until, ..earlier }
            }
            _ => QueuedMessages { since: now, until, max_wait: gap, max_wait_until: until },
        });

        if gap > OUTAGE.of(self.interval) {
            self.resumed_at = now;
            if now >= self.next_burst_at {
                self.wants_resume_burst = true;
                self.next_burst_at = now + RESUME_BURST_COOLDOWN.of(self.interval);
            }
        }
        Some(gap)
    }

    /// Adds to a heartbeat's `age` the time for which its message may have been queued in a pause.
    pub(crate) fn add_queue_time(&self, age: Duration, now: Timestamp) -> Duration {
        let queued = self.queued.filter(|queued| now < queued.until);
        age.saturating_add(queued.map_or(Duration::ZERO, |queued| queued.max_wait))
    }

    /// Returns whether a message may have been queued during a long pause of this process.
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

    /// Returns whether this round must contact many peers concurrently, and clears that request.
    ///
    /// After a long pause, the peers are about to mark this node dead.
    pub(crate) fn take_resume_burst(&mut self) -> bool {
        std::mem::take(&mut self.wants_resume_burst)
    }

    /// Records a timer that was `due`, and has fired now.
    pub(crate) fn record_timer(&mut self, due: Timestamp, now: Timestamp) {
        // The cap keeps two long pauses from counting as overload.
        let overrun = now.since(due).min(self.interval / 2).saturating_sub(TIMER_SLACK);
        if due < self.sampled_at {
            // The same delay held up the previous timer, so it only counts once.
            self.samples[0] = self.samples[0].max(overrun);
        } else {
            self.samples.rotate_right(1);
            self.samples[0] = overrun;
        }
        self.sampled_at = now;

        let worst = self.samples.into_iter().max().unwrap_or_default();
        let others = self.samples.into_iter().sum::<Duration>() - worst;
        self.mean_overrun = others / (SAMPLES as u32 - 1);
    }

    /// Returns the lag: the mean overrun of the last timers.
    ///
    /// The worst one is excluded, so that a single pause adds nothing.
    pub(crate) fn mean_overrun(&self) -> Duration {
        self.mean_overrun
    }

    /// Returns whether this node has too little CPU time for its current work.
    ///
    /// The threshold corresponds to back-to-back pauses, in which a timer waits for half a pause on
    /// average.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.mean_overrun > tolerated_overrun(self.interval) / 2
    }

    /// Stores a pause, merging it with the previous one if they are adjacent.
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

    /// Returns the time since `since`, excluding pauses.
    ///
    /// This also excludes a pause that the next [tick](Lag::tick) has yet to record.
    pub(crate) fn awake_since(&self, since: Timestamp, now: Timestamp) -> Duration {
        let until = now.min(self.last_tick + self.interval);
        until.since(since).saturating_sub(self.paused_between(since, until))
    }

    /// Returns how long this process was paused between two points in time.
    pub(crate) fn paused_between(&self, from: Timestamp, to: Timestamp) -> Duration {
        let later = self.pauses.iter().rev().take_while(|pause| pause.end > from);
        later.map(|pause| pause.end.min(to).since(pause.start.max(from))).sum()
    }
}
