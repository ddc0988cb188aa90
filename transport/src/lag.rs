//! The one measure of a transport's own slowness: for how long it has been behind with its work.
//!
//! A burst fills any queue, and a pause delays any timer. Only a backlog that *lasts* shows that the
//! node lacks CPU time (the "standing queue" of CoDel, RFC 8289). Work can pile up in several places,
//! and each keeps a [`Lag`]:
//!
//! ```text
//! socket ──► line for handshakes ──► inbox ──► node        and the runtime's timers
//! ```

use std::time::Duration;

use tokio::time::Instant;

/// A longer lag is overload. One stop by a CPU quota is shorter.
pub(crate) const OVERLOAD: Duration = Duration::from_millis(500);

/// Tracks how long a queue or a timer has had a backlog.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Lag {
    behind_since: Option<Instant>,
}

impl Lag {
    /// The lag of work that has been waiting since then.
    pub(crate) fn since(start: Instant) -> Self {
        Self { behind_since: Some(start) }
    }

    /// Records whether work is waiting now. The lag grows until there is none.
    pub fn record(&mut self, is_behind: bool) {
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or_else(Instant::now));
    }

    /// Returns whether the backlog has lasted 500 ms, after which new clients should be refused.
    #[must_use]
    pub fn is_overload(&self, now: Instant) -> bool {
        self.behind_since.is_some_and(|start| now - start >= OVERLOAD)
    }
}

/// The lag of the runtime's timers.
#[cfg(feature = "connections")]
pub(crate) mod timers {
    use super::{Duration, Instant};

    /// Shorter than the time for which a CPU quota stops a process, so that each stop delays a tick.
    pub(crate) const TICK: Duration = Duration::from_millis(10);
    /// With a later tick, the timer is behind. A scheduler on a machine with idle time stays well
    /// below this, and a quota of half a core reaches it.
    pub(crate) const LATE: Duration = Duration::from_millis(40);

    /// Waits for a tick that is not late. Until then, input may be waiting unread.
    pub(crate) async fn until_punctual() {
        loop {
            let due = Instant::now() + TICK;
            tokio::time::sleep_until(due).await;
            if due.elapsed() <= LATE {
                return;
            }
        }
    }
}
