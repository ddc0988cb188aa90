//! Exponential backoff for *tests*: requests that find out whether an address works (rule P9).

use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::Intervals;

/// Counts unanswered tests. The wait is two gossip intervals after the first, and then doubles.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backoff {
    tests: u32,
    tested_at: Option<Timestamp>,
}

impl Backoff {
    pub(super) fn tests(&self) -> u32 {
        self.tests
    }

    /// Returns whether the next test is due, with the wait capped at `max`.
    pub(super) fn is_due(&self, max: Intervals, interval: Duration, now: Timestamp) -> bool {
        let wait = Intervals(2_u32.saturating_pow(self.tests).min(max.0)).of(interval);
        self.tested_at.is_none_or(|at| now.since(at) >= wait)
    }

    pub(super) fn record_test(&mut self, now: Timestamp) {
        *self = Backoff { tests: self.tests.saturating_add(1), tested_at: Some(now) };
    }
}
