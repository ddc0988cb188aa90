//! The pauses before `--exec` retries a command that has failed.

use std::time::Duration;

/// A change ends a pause, but not before this time.
pub(crate) const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Doubles the pause with each failure in a row.
#[derive(Default)]
pub(crate) struct Backoff {
    pause: Duration,
}

impl Backoff {
    /// Records the result of a run. After a failure, returns the time until the next one.
    pub(crate) fn record(&mut self, has_succeeded: bool) -> Option<Duration> {
        let pause = (!has_succeeded).then(|| (self.pause * 2).clamp(MIN_PAUSE, MAX_PAUSE));
        self.pause = pause.unwrap_or_default();
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_to_a_limit_and_a_success_resets_it() {
        let mut backoff = Backoff::default();
        for _ in 0..2 {
            for seconds in [1, 2, 4, 8, 16, 30, 30] {
                assert_eq!(backoff.record(false), Some(Duration::from_secs(seconds)));
            }
            assert_eq!(backoff.record(true), None);
        }
    }
}
