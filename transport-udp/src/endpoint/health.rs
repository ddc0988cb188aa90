//! Tracks the errors of a socket in one direction, and decides when to pause and when to reopen it.

use std::time::Duration;

use tokio::time::Instant;

/// A socket is reopened when the weights of its consecutive errors reach this sum. That takes 8
/// errors of the socket itself, or 64 of the host, such as a lack of buffers: with the pauses,
/// about 0.1 s or 14 s. Reopening discards unread datagrams, so a passing shortage must not cause
/// it.
const BROKEN_WEIGHT: u32 = 64;
/// The pause after the first error: the resolution of tokio's timer, so that a single error costs
/// almost nothing. It doubles with each consecutive one, so that a lasting error does not make the
/// task spin.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
/// How long the socket may stay unused after the error has gone: half of the default gossip
/// interval. Much longer, and the pause itself would cost rounds.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
/// Errors that concern only a peer cause a short pause after this many in a row, so that an endless
/// series of them cannot make the task spin. With a much lower number, a few dead peers would delay
/// the datagrams of all others.
const HARMLESS_ERRORS_PER_PAUSE: u32 = 32;

/// The errors since the last success, and the resulting pause.
#[derive(Debug, Default)]
pub(super) struct Health {
    consecutive_errors: u32,
    /// The number of errors with weight 0 since they last caused a pause.
    consecutive_harmless: u32,
    /// The sum of the errors' weights.
    weight: u32,
    paused_until: Option<Instant>,
}

impl Health {
    pub(super) fn succeeded(&mut self) {
        *self = Self::default();
    }

    /// Counts an error, and backs off if necessary.
    ///
    /// `weight` is how strongly the error suggests a broken socket. It is 0 for one that only
    /// concerns a peer.
    pub(super) fn failed(&mut self, weight: u32, now: Instant) {
        if weight == 0 {
            self.consecutive_harmless += 1;
            if self.consecutive_harmless >= HARMLESS_ERRORS_PER_PAUSE {
                self.consecutive_harmless = 0;
                self.pause(now + FIRST_PAUSE);
            }
            return;
        }

        self.weight = self.weight.saturating_add(weight);
        let wait =
            FIRST_PAUSE.saturating_mul(1 << self.consecutive_errors.min(10)).min(LONGEST_PAUSE);
        self.consecutive_errors = self.consecutive_errors.saturating_add(1);
        self.pause(now + wait);
    }

    pub(super) fn pause(&mut self, until: Instant) {
        self.paused_until = Some(until);
    }

    pub(super) fn is_broken(&self) -> bool {
        self.weight >= BROKEN_WEIGHT
    }

    pub(super) fn is_ready(&self, now: Instant) -> bool {
        self.resumes_at(now).is_none()
    }

    /// Returns when the current pause is over, or `None` if there is none.
    pub(super) fn resumes_at(&self, now: Instant) -> Option<Instant> {
        self.paused_until.filter(|at| now < *at)
    }
}
