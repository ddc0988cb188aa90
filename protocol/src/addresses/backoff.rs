//! The pause between two tests.

use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::Intervals;

/// Counts tests without a reply. The pause after each is twice as long as the one before.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backoff {
    tests: u32,
    tested_at: Option<Timestamp>,
}

impl Backoff {
    pub(super) fn tests(&self) -> u32 {
        self.tests
    }

    /// Whether the pause is over, if it is at most `longest`.
    pub(super) fn is_due(&self, longest: Intervals, interval: Duration, now: Timestamp) -> bool {
        let pause = Intervals(2_u32.saturating_pow(self.tests).min(longest.0)).of(interval);
        self.tested_at.is_none_or(|at| now.since(at) >= pause)
    }

    pub(super) fn record_test(&mut self, now: Timestamp) {
        *self = Backoff { tests: self.tests.saturating_add(1), tested_at: Some(now) };
    }
}
