//! This node's incarnation and heartbeat, and the rules for conflicts about them (C1 to C4).
//!
//! An *incarnation* is one run of a node, ordered by its *generation*. Peers keep only the highest
//! one for each id. If they report one above this node's, the node either *bumps* its generation to
//! supersede an earlier run, or *yields* to a process that is still running.

use std::cmp::Ordering;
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
const MIN_BUMP_INTERVAL: Intervals = Intervals(2);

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
    /// Set while another process uses this node's id. The heartbeat does not advance meanwhile.
    yielding: Option<Yielding>,
    /// When the generation last changed.
    bumped_at: Option<Timestamp>,
}

/// Another process that uses this node's id, and its last known heartbeat.
#[derive(Clone, Copy, Debug)]
struct Yielding {
    other: Incarnation,
    heartbeat: u64,
    /// When that heartbeat was emitted.
    advanced_at: Timestamp,
}

/// The action to take after a report about this node's own id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reaction {
    /// There is no conflict. If the report had a higher heartbeat, because it was forged or an
    /// earlier run had the same incarnation, this node's heartbeat has been raised to match.
    Agrees,
    /// This node must take a generation above the given one.
    Bump(u64),
    /// Another process uses this node's id, and this node has just yielded to it.
    Yield,
    /// There is a conflict, but this node is already yielding, or has just changed its generation.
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

    /// Returns whether this node has stopped announcing itself.
    pub(crate) fn is_yielding(&self) -> bool {
        self.yielding.is_some()
    }

    /// Returns the other process that uses this node's id.
    pub(crate) fn yields_to(&self) -> Option<Incarnation> {
        self.yielding.map(|yielding| yielding.other)
    }

    /// Returns the time since the heartbeat was last incremented.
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

    /// Evaluates a report about this node's own id, which may raise the heartbeat or start a yield.
    pub(crate) fn judge(
        &mut self,
        report: &SelfReport<'_>,
        own_version: u64,
        now: Timestamp,
    ) -> Reaction {
        match report.incarnation.cmp(&self.incarnation) {
            Ordering::Less => Reaction::Agrees,
            Ordering::Equal => self.judge_same_incarnation(report, own_version, now),
            Ordering::Greater => self.judge_higher_incarnation(report, now),
        }
    }

    /// Evaluates a report about the current incarnation (rule C2).
    fn judge_same_incarnation(
        &mut self,
        report: &SelfReport<'_>,
        own_version: u64,
        now: Timestamp,
    ) -> Reaction {
        let is_foreign = report.version > own_version || report.heartbeat >= MAX_OWN_HEARTBEAT;
        if is_foreign {
            return self.bump_above(report.incarnation, now);
        }

        if report.heartbeat > self.heartbeat {
            // Digests carry the heartbeat modulo `HEARTBEAT_WRAP`, so preserve that remainder.
            // Otherwise a malicious member could make successive heartbeats look the same.
            let difference = report.heartbeat - self.heartbeat;
            self.heartbeat += difference.next_multiple_of(HEARTBEAT_WRAP.into());
        }
        Reaction::Agrees
    }

    /// Evaluates a report about an earlier run (rule C1) or another running process (rule C3).
    fn judge_higher_incarnation(&mut self, report: &SelfReport<'_>, now: Timestamp) -> Reaction {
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
    /// [`MIN_BUMP_INTERVAL`]. Ignores the highest possible generation, which no honest process has.
    fn bump_above(&self, other: Incarnation, now: Timestamp) -> Reaction {
        if other.generation_id >= MAX_VERSION {
            return Reaction::Agrees;
        }

        match self.bumped_at {
            Some(last) if now.since(last) < MIN_BUMP_INTERVAL.of(self.interval) => Reaction::Wait,
            _ => Reaction::Bump(other.generation_id),
        }
    }

    /// Returns when the other process counts as stopped, or [`Timestamp::MAX`] if there is none.
    pub(crate) fn yield_ends(&self) -> Timestamp {
        self.yielding.map_or(Timestamp::MAX, |yielding| {
            yielding.advanced_at + OTHER_PROCESS_TIMEOUT.of(self.interval)
        })
    }

    /// Returns the first generation above both this node's and `generation_id`.
    pub(crate) fn generation_above(&self, generation_id: u64) -> u64 {
        generation_id.max(self.incarnation.generation_id).saturating_add(1).min(MAX_VERSION)
    }

    /// Switches to a new incarnation, which ends any yield.
    pub(crate) fn bump(&mut self, generation_id: u64, boot: u64, now: Timestamp) {
        self.incarnation = Incarnation { generation_id, boot };
        self.heartbeat = 1;
        self.emitted_at = now;
        self.yielding = None;
        self.bumped_at = Some(now);
    }
}
