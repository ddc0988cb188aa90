//! Gives the keys of a batch the same deadline, although they arrive in several parts (rule E1).
//!
//! A key's *write time* is its deadline minus its time to live. All keys of a batch have the same
//! one on their owner, and therefore within each part. Between parts, it differs by their time in
//! transit.
//!
//! Messages do not mark batches, so a fetch looks for *runs* of consecutive keys that may be one. It
//! *aligns* each run to its latest write time. The earliest would be more accurate, but if the run
//! really consists of two writes, the second would then expire before it does on its owner.
//!
//! ```text
//!            part 1     part 2     part 3
//! received   10 50 50 │ 52 52 52 │ 55 55 90
//! aligned    10 55 55   55 55 55   55 55 90
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use crate::log::copy::LogCopy;
use crate::log::delta::LogDelta;
use crate::log::store::entries::{Entries, NewEntry};
use crate::time::Timestamp;

/// How much further apart the write times of a run may be than the arrivals of its parts.
///
/// This allows for rounding, reordering and a change of the source.
const TOLERANCE: Duration = Duration::from_millis(100);

/// The maximum difference between the write times of a run, and so the most that a key can gain.
///
/// A long transfer of large values could otherwise join writes that were minutes apart.
const MAX_SPREAD: Duration = Duration::from_secs(5);

/// The earliest and the latest of several times.
#[derive(Clone, Copy, Debug)]
struct Span {
    earliest: Timestamp,
    latest: Timestamp,
}

impl Span {
    fn at(time: Timestamp) -> Span {
        Span { earliest: time, latest: time }
    }

    fn including(self, time: Timestamp) -> Span {
        Span { earliest: self.earliest.min(time), latest: self.latest.max(time) }
    }

    fn duration(self) -> Duration {
        self.latest.since(self.earliest)
    }
}

/// The entries with versions in `(from, to]`, which may have been written together.
#[derive(Clone, Copy, Debug)]
struct Run {
    from: u64,
    /// While the run is open, this is the version of its first head, which no batch extends beyond.
    to: u64,
    written: Span,
    arrived: Span,
    /// Whether any of its entries has a write time before the latest.
    is_uneven: bool,
}

impl Run {
    /// Returns the run with the first key of a further part, if transit can explain its write time.
    fn continued(self, written_at: Timestamp, arrived_at: Timestamp) -> Option<Run> {
        let written = self.written.including(written_at);
        let arrived = self.arrived.including(arrived_at);
        let is_uneven = self.is_uneven || !written.duration().is_zero();

        // A key that seems older than its predecessors has only had a shorter transit.
        let max_gain = (arrived.duration() + TOLERANCE).min(MAX_SPREAD);
        let is_plausible = written_at.since(self.written.earliest) <= max_gain;
        let run = Run { written, arrived, is_uneven, ..self };
        (is_plausible && written.duration() <= MAX_SPREAD).then_some(run)
    }
}

/// The runs of one fetch.
#[derive(Clone, Debug, Default)]
pub(super) struct Batches {
    /// The last run, if the next part may continue it.
    open: Option<Run>,
    /// The complete runs that have yet to be aligned. Each part adds at most one.
    backlog: VecDeque<Run>,
}

impl Batches {
    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Returns the version after which the backlog begins, if there is one.
    pub(super) fn aligned_to(&self) -> Option<u64> {
        self.backlog.front().map(|run| run.from)
    }

    /// Records the `entries` that the next part in version order adds to the copy.
    pub(super) fn record_part<'e>(
        &mut self,
        part: &LogDelta<'_>,
        entries: impl Iterator<Item = &'e NewEntry>,
        arrived_at: Timestamp,
    ) {
        let mut previous_in_part = None;
        for new in entries {
            let Some(written_at) = new.written_at() else { continue };
            let version = new.entry.version();
            if self.open.is_some_and(|run| run.to < version) {
                self.close(version);
            }

            // A key without any time left may be of any age. It stays in the open run, in case its
            // batch has expired on the sender since the previous part.
            let has_expired = new.entry.raw_deadline() <= arrived_at;
            if has_expired {
                if previous_in_part.is_none()
                    && let Some(run) = &mut self.open
                {
                    run.is_uneven |= written_at < run.written.latest;
                }
                continue;
            }

            let continued = match previous_in_part {
                None => self.open.and_then(|run| run.continued(written_at, arrived_at)),
                Some(previous) => self.open.filter(|_| previous == written_at),
            };
            previous_in_part = Some(written_at);

            if continued.is_none() {
                self.close(version - 1);
            }
            self.open = continued.or(Some(Run {
                from: version - 1,
                to: part.head.version,
                written: Span::at(written_at),
                arrived: Span::at(arrived_at),
                is_uneven: false,
            }));
        }

        if self.open.is_some_and(|run| run.to <= part.to) {
            self.close(part.to);
        }
    }

    /// Ends the open run, at the latest with this version.
    fn close(&mut self, version: u64) {
        let uneven = self.open.take().filter(|run| run.is_uneven);
        self.backlog.extend(uneven.map(|run| Run { to: run.to.min(version), ..run }));
    }

    /// Aligns up to `count` keys of the backlog in `next`, the state that will replace the copy.
    pub(super) fn align(
        &mut self,
        next: &mut Entries,
        copy: &LogCopy,
        mut count: usize,
        now: Timestamp,
    ) {
        while let Some(run) = self.backlog.front_mut() {
            // A push may have added keys to the copy since, and those must not return once expired.
            let from = run.from.max(copy.version());
            let first = next.ttls_ms().iter_after(&from).next().map(|(version, _)| *version);
            let Some(version) = first.filter(|version| *version <= run.to) else {
                self.backlog.pop_front();
                continue;
            };

            if count == 0 {
                return;
            }

            let limit = copy.written_before(version).unwrap_or(Timestamp::MAX);
            next.postpone(version, run.written.latest.min(limit), now);
            run.from = version;
            count -= 1;
        }
    }
}
