//! This node's incarnation, and what to do when peers know another one (rules C1 to C4).

use std::time::Duration;

use crate::digest::HEARTBEAT_WRAP;
use crate::id::Incarnation;
use crate::log::MAX_VERSION;
use crate::message::SelfReport;
use crate::time::Timestamp;
use crate::tuning::Intervals;

/// No real heartbeat exceeds this: at one per millisecond, it would take 70 million years. It is
/// far below the maximum that peers accept.
const MAX_OWN_HEARTBEAT: u64 = MAX_VERSION / 2;

/// A higher incarnation whose heartbeat was emitted before this process had run this long is an
/// earlier run (rule C1). With a later heartbeat, it is another process that still runs (rule C3).
const EARLIER_RUN: Intervals = Intervals(2);

/// Minimum time between two new generations, because every peer then fetches this node's state
/// again.
const BUMP_PAUSE: Intervals = Intervals(2);

/// Another process with this node's id counts as stopped when its heartbeat is this old (rule C3).
const OTHER_PROCESS_TIMEOUT: Intervals = Intervals(10);

/// This node's incarnation and heartbeat.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) incarnation: Incarnation,
    pub(crate) heartbeat: u64,
    /// When the heartbeat was last raised.
    emitted_at: Timestamp,
    started: Timestamp,
    interval: Duration,
    yielding: Option<Yielding>,
    bumped_at: Option<Timestamp>,
}

/// Another process that uses this node's id, and its last known heartbeat.
#[derive(Clone, Copy, Debug)]
struct Yielding {
    other: Incarnation,
    heartbeat: u64,
    advanced_at: Timestamp,
}

/// What follows from a report about this node's own id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reaction {
    /// The report contains nothing new, or only a later heartbeat: from before a restart with the
    /// same incarnation, or a forged one. This node's heartbeat is at least that high now.
    Agrees,
    /// This node must take a generation above the given one.
    Bump(u64),
    /// Another process uses this node's id.
    Yield,
    /// Nothing to do now: this node waits for the other process to stop, or has just taken another
    /// generation.
    Wait,
}

impl Identity {
    pub(crate) fn new(incarnation: Incarnation, interval: Duration, now: Timestamp) -> Identity {
        Identity {
            incarnation,
            heartbeat: 0,
            emitted_at: now,
            started: now,
            interval,
            yielding: None,
            bumped_at: None,
        }
    }

    /// Whether this node has stopped announcing itself.
    pub(crate) fn is_yielding(&self) -> bool {
        self.yielding.is_some()
    }

    /// The other process that uses this node's id.
    pub(crate) fn yields_to(&self) -> Option<Incarnation> {
        self.yielding.map(|yielding| yielding.other)
    }

    /// Time since the heartbeat was last raised.
    pub(crate) fn age(&self, now: Timestamp) -> Duration {
        now.since(self.emitted_at)
    }

    /// Raises the heartbeat, once per round (rule D1).
    pub(crate) fn beat(&mut self, now: Timestamp) {
        if self.yielding.is_none() {
            self.heartbeat += 1;
            self.emitted_at = now;
        }
    }

    /// Decides what to do about a report on this node's own id. It never changes key-values.
    pub(crate) fn judge(
        &mut self,
        report: &SelfReport<'_>,
        own_version: u64,
        now: Timestamp,
    ) -> Reaction {
        if report.incarnation < self.incarnation {
            return Reaction::Agrees;
        }
        if report.incarnation == self.incarnation {
            let is_foreign = report.version > own_version || report.heartbeat >= MAX_OWN_HEARTBEAT;
            if is_foreign {
                return self.bump_above(report.incarnation, now);
            }
            if report.heartbeat > self.heartbeat {
                // Raise the heartbeat by a multiple of the modulus, so that its remainder, which
                // cells carry, changes only in rounds. Otherwise a liar could make successive
                // heartbeats look the same.
                let distance = report.heartbeat - self.heartbeat;
                self.heartbeat += distance.next_multiple_of(HEARTBEAT_WRAP.into());
            }
            return Reaction::Agrees;
        }
        let emitted = report.age.map(|age| now - age);
        if let Some(yielding) = &mut self.yielding {
            let seen = (yielding.other, yielding.heartbeat);
            if (report.incarnation, report.heartbeat) > seen {
                yielding.other = report.incarnation;
                yielding.heartbeat = report.heartbeat;
                yielding.advanced_at = yielding.advanced_at.max(emitted.unwrap_or(Timestamp::MIN));
            }
            return Reaction::Wait;
        }
        match emitted {
            Some(emitted) if emitted >= self.started + EARLIER_RUN.of(self.interval) => {
                self.yielding = Some(Yielding {
                    other: report.incarnation,
                    heartbeat: report.heartbeat,
                    advanced_at: emitted,
                });
                Reaction::Yield
            }
            // An earlier run of this node, or a forgery.
            _ => self.bump_above(report.incarnation, now),
        }
    }

    /// Decides to take a generation above `other`, unless the last one was taken within
    /// [`BUMP_PAUSE`]. Ignores the highest possible generation, which no honest process has.
    fn bump_above(&self, other: Incarnation, now: Timestamp) -> Reaction {
        if other.generation_id >= MAX_VERSION {
            return Reaction::Agrees;
        }
        match self.bumped_at {
            Some(last) if now.since(last) < BUMP_PAUSE.of(self.interval) => Reaction::Wait,
            _ => Reaction::Bump(other.generation_id),
        }
    }

    /// When the other process counts as stopped.
    pub(crate) fn yield_ends(&self) -> Timestamp {
        self.yielding.map_or(Timestamp::MAX, |yielding| {
            yielding.advanced_at + OTHER_PROCESS_TIMEOUT.of(self.interval)
        })
    }

    /// The first generation above both this node's and `generation_id`.
    pub(crate) fn generation_above(&self, generation_id: u64) -> u64 {
        generation_id.max(self.incarnation.generation_id).saturating_add(1).min(MAX_VERSION)
    }

    /// Takes another incarnation.
    pub(crate) fn bump(&mut self, generation_id: u64, boot: u64, now: Timestamp) {
        self.incarnation = Incarnation { generation_id, boot };
        self.heartbeat = 1;
        self.emitted_at = now;
        self.yielding = None;
        self.bumped_at = Some(now);
    }
}
