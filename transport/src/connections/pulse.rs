//! Runs periodic checks while the process is awake anyway to send a message.
//!
//! Waking an idle process costs more CPU time than the checks do. A send that triggers the checks
//! is a *beat*, which is unrelated to heartbeats.

use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::connections::lock;

/// Minimum time between two beats, so that a burst of messages runs the checks only once. A little
/// less than the default gossip interval of 500 ms, so that each round causes one.
const MIN_BEAT_INTERVAL: Duration = Duration::from_millis(400);

/// Wakes periodic tasks when a message is sent.
#[derive(Debug)]
pub(crate) struct Pulse {
    beaten_at: Mutex<Instant>,
    beats: Notify,
}

impl Pulse {
    pub(crate) fn new() -> Self {
        Self { beaten_at: Mutex::new(Instant::now()), beats: Notify::new() }
    }

    /// Wakes the waiting checks, unless they have just run. Called for each message that is sent.
    pub(crate) fn beat(&self) {
        let now = Instant::now();
        let mut beaten_at = lock(&self.beaten_at);
        if now.duration_since(*beaten_at) >= MIN_BEAT_INTERVAL {
            *beaten_at = now;
            self.beats.notify_waiters();
        }
    }

    /// Waits for the next beat, or until `within` has elapsed.
    pub(crate) async fn next(&self, within: Duration) {
        let _ = timeout(within, self.beats.notified()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_check_runs_with_the_first_beat_after_a_pause_or_at_its_limit() {
        let (pulse, begin, limit) = (Pulse::new(), Instant::now(), Duration::from_secs(1));
        let beats = async {
            for _ in 0..2 {
                tokio::time::sleep(limit / 4).await;
                pulse.beat();
            }
        };
        let checks = async {
            pulse.next(limit).await;
            assert_eq!(begin.elapsed(), limit / 2);
            pulse.next(limit).await;
            assert_eq!(begin.elapsed(), limit / 2 + limit);
        };
        tokio::join!(beats, checks);
    }
}
