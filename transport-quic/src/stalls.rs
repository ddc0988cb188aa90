//! Detects that incoming handshakes keep stalling, as they do behind a full uplink queue.
//!
//! Once that queue is longer than the timeouts, all peers dial again and again. Each attempt fails,
//! and its retransmissions add kilobytes to the queue, which may then never drain. While stalls
//! *persist*, the transport therefore answers new clients with a small Retry packet, and retransmits
//! handshake packets later.
//!
//! Failed dials do not count, because a partition or a crashed peer causes those too. Anyone can
//! stall a handshake, so this state must never reject a client or postpone a dial.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::lock;

/// A handshake that fails after this long has stalled. It is below the 3 s after which a client
/// gives up, and above the time after which it usually cancels a dial that has lost a race.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// A handshake that succeeds within this time shows that the queue is short.
const PROMPT_WITHIN: Duration = Duration::from_secs(1);
/// Stalls persist from this number on. One client that crashes can cause one in each address family.
const MIN_STALLS: u32 = 3;
/// Stalls are forgotten this long after the last one, because no handshake is prompt on a very long
/// link. With much less, a deep queue would be refilled before it has drained.
const FORGET_AFTER: Duration = Duration::from_mins(1);

/// The number of stalls since the last prompt handshake, and the time of the latest.
#[derive(Debug, Default)]
pub(crate) struct Stalls(Mutex<Option<(u32, Instant)>>);

impl Stalls {
    /// Returns whether handshakes keep stalling.
    pub(crate) fn persist(&self) -> bool {
        recent_count(*lock(&self.0)) >= MIN_STALLS
    }

    /// Runs an incoming handshake, and records its outcome.
    pub(crate) async fn watch<T, E>(
        &self,
        handshake: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut running = Handshake { stalls: self, begun: Instant::now(), has_succeeded: false };
        let result = handshake.await;
        running.has_succeeded = result.is_ok();
        drop(running);
        result
    }

    /// Records a successful handshake in either direction.
    pub(crate) fn note_success(&self, took: Duration) {
        if took < PROMPT_WITHIN {
            *lock(&self.0) = None;
        }
    }

    fn note_failure(&self, took: Duration) {
        if took >= STALLED_AFTER {
            let mut stalls = lock(&self.0);
            *stalls = Some((recent_count(*stalls).saturating_add(1), Instant::now()));
        }
    }
}

fn recent_count(stalls: Option<(u32, Instant)>) -> u32 {
    stalls.filter(|(_, last_at)| last_at.elapsed() < FORGET_AFTER).map_or(0, |(count, _)| count)
}

/// Records the outcome when it is dropped, because a timeout cancels the handshake.
struct Handshake<'a> {
    stalls: &'a Stalls,
    begun: Instant,
    has_succeeded: bool,
}

impl Drop for Handshake<'_> {
    fn drop(&mut self) {
        if self.has_succeeded {
            self.stalls.note_success(self.begun.elapsed());
        } else {
            self.stalls.note_failure(self.begun.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_repeated_stalls_without_a_prompt_handshake_persist() {
        let prompt = (0, Ok(()));
        let slow = (4, Ok(()));
        let rejected = (0, Err(()));
        let abandoned = (3, Err(()));
        let timed_out = (9, Ok(()));
        for (handshakes, persist) in [
            ([abandoned, timed_out, abandoned, slow], true),
            ([abandoned, timed_out, abandoned, prompt], false),
            ([abandoned, abandoned, prompt, abandoned], false),
            ([rejected; 4], false),
            ([slow; 4], false),
        ] {
            let stalls = Stalls::default();
            for (seconds, result) in handshakes {
                let handshake = stalls.watch(async {
                    sleep(Duration::from_secs(seconds)).await;
                    result
                });
                let _ = timeout(Duration::from_secs(5), handshake).await;
            }
            assert_eq!(stalls.persist(), persist, "{handshakes:?}");

            sleep(FORGET_AFTER).await;
            assert!(!stalls.persist());
        }
    }
}
