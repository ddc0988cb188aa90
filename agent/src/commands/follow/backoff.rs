//! The pauses before `--exec` retries a command that has failed.

use std::time::Duration;

use tokio::time::{sleep, timeout};

const MIN_PAUSE: Duration = Duration::from_secs(1);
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

/// Waits for the pause to end. A `change` may correct what has made the command fail, so it ends the
/// pause early, though not before the shortest one would end.
pub(crate) async fn wait_to_retry(pause: Duration, change: impl Future) {
    let pause_or_change = async { timeout(pause, change).await.is_ok() };
    tokio::join!(pause_or_change, sleep(MIN_PAUSE));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_ends_a_pause_but_not_before_a_second() {
        for (change_after, expected) in [(0, 1), (3, 3), (60, 30)] {
            let start = tokio::time::Instant::now();
            wait_to_retry(MAX_PAUSE, sleep(Duration::from_secs(change_after))).await;
            assert_eq!(start.elapsed(), Duration::from_secs(expected));
        }
    }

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
