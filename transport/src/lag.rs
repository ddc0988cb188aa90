//! Detects overload by measuring how long a transport has been behind with its work.
//!
//! A burst fills any queue, and a pause delays any timer. Only a backlog that *lasts* shows that the
//! node lacks CPU time (the "standing queue" of CoDel, RFC 8289). Work can pile up in several places,
//! and each keeps a [`Lag`]:
//!
//! ```text
//! socket ──► handshake queue ──► inbox ──► node        and the runtime's timers
//! ```

use std::time::Duration;

use tokio::time::Instant;

/// The lag that counts as overload. A single pause from CPU throttling is shorter.
pub(crate) const OVERLOAD: Duration = Duration::from_millis(500);

/// Tracks how long a queue or a timer has had a backlog.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Lag {
    behind_since: Option<Instant>,
}

impl Lag {
    /// Creates the lag of work that has been waiting since `start`.
    pub(crate) fn since(start: Instant) -> Self {
        Self { behind_since: Some(start) }
    }

    /// Records whether work is waiting now. The lag grows until there is none.
    pub fn record(&mut self, is_behind: bool) {
        if is_behind {
            self.behind_since.get_or_insert_with(Instant::now);
        } else {
            self.behind_since = None;
        }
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
    use super::Duration;

    /// The sampling interval. It is shorter than a pause from CPU throttling, so that each pause
    /// delays a tick.
    pub(crate) const TICK: Duration = Duration::from_millis(10);
    /// The delay above which a tick counts as late. A machine with idle time stays well below this,
    /// and a quota of half a core reaches it.
    pub(crate) const LATE: Duration = Duration::from_millis(40);
}
