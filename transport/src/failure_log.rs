//! Summarises failures of this host for the log, at most once a minute.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use tokio::time::Instant;

/// The minimum time between two summaries. A persistent error recurs with every send, so a much
/// shorter interval would flood the log. A much longer one would delay the report of a new error.
const INTERVAL: Duration = Duration::from_mins(1);

/// Collects failures by name, and summarises them for the log at most once a minute.
#[derive(Debug, Default)]
pub struct FailureLog {
    since_last: BTreeMap<&'static str, u64>,
    last: Option<Instant>,
}

impl FailureLog {
    /// Counts a failure. Use a fixed set of names, because each keeps its own counter.
    pub fn record(&mut self, name: &'static str) {
        self.record_many(name, 1);
    }

    /// Counts any number of failures with the same name.
    pub fn record_many(&mut self, name: &'static str, count: u64) {
        if count > 0 {
            *self.since_last.entry(name).or_default() += count;
        }
    }

    /// Returns a summary if there are new failures, and the last summary is at least a minute old.
    ///
    /// The first failure is reported immediately.
    #[must_use]
    pub fn due(&mut self, now: Instant) -> Option<String> {
        let is_too_soon =
            self.last.is_some_and(|last| now.saturating_duration_since(last) < INTERVAL);
        if self.since_last.is_empty() || is_too_soon {
            return None;
        }

        self.last = Some(now);
        let mut summary = String::new();
        for (name, count) in std::mem::take(&mut self.since_last) {
            let separator = if summary.is_empty() { "" } else { ", " };
            // Writing to a string does not fail.
            let _ = write!(summary, "{separator}{count} x {name}");
        }
        Some(summary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_failures_make_one_line_a_minute() {
        let mut log = FailureLog::default();
        let start = Instant::now();
        assert_eq!(log.due(start), None);
        log.record("ENOBUFS");
        assert_eq!(log.due(start).as_deref(), Some("1 x ENOBUFS"));
        let mut lines = 0;
        for second in 0..600 {
            log.record("ENOBUFS");
            log.record("EMFILE");
            lines += u32::from(log.due(start + Duration::from_secs(second)).is_some());
        }
        assert_eq!(lines, 9);
        assert_eq!(log.due(start + INTERVAL * 10).as_deref(), Some("59 x EMFILE, 59 x ENOBUFS"));
    }
}
