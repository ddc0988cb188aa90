//! Decides from a connection's silence when to ping, when to doubt it, and when to give up.
//!
//! Silence proves nothing: the server may be paused, or the ping may wait behind an upload. So at
//! first, it only makes new requests look for a better connection.

use std::time::Duration;

/// All times are counted in ticks, so that a pause of this process does not look like silence.
pub(super) const TICK: Duration = Duration::from_millis(250);
const PING_AFTER: Duration = Duration::from_secs(1);
/// The duration of the dial is added, up to as much again, to allow for a long round trip.
const DOUBT_AFTER: Duration = Duration::from_secs(2);
const FAIL_AFTER: Duration = Duration::from_secs(30);
const CLOSE_UNUSED_AFTER: Duration = Duration::from_secs(90);

/// Whether a connection should get new requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// It has just received something.
    Responsive,
    /// It has been idle, so gossip is the only evidence.
    Idle,
    /// It owes a response.
    Doubtful,
    /// It must never get another request.
    Retired,
}

pub(super) struct Liveness {
    doubt_after: Duration,
    /// The time since the last input.
    quiet: Duration,
    /// The part of that time in which a response was due.
    overdue: Duration,
    unused: Duration,
}

impl Liveness {
    pub(super) fn new(dial_time: Duration) -> Liveness {
        let (doubt_after, zero) = (DOUBT_AFTER + dial_time.min(DOUBT_AFTER), Duration::ZERO);
        Liveness { doubt_after, quiet: zero, overdue: zero, unused: zero }
    }

    pub(super) fn note_input(&mut self) {
        (self.quiet, self.overdue) = (Duration::ZERO, Duration::ZERO);
    }

    /// `is_used` says whether a request was open at any time since the last tick, and `is_awaited`
    /// whether there is a reason to expect input. That expectation lasts until some arrives.
    pub(super) fn tick(&mut self, is_used: bool, is_awaited: bool) {
        self.quiet += TICK;
        self.unused = if is_used { Duration::ZERO } else { self.unused + TICK };
        if is_awaited || !self.overdue.is_zero() {
            self.overdue += TICK;
        }
    }

    pub(super) fn wants_ping(&self) -> bool {
        !self.overdue.is_zero() && self.quiet >= PING_AFTER
    }

    pub(super) fn is_doubtful(&self) -> bool {
        self.overdue >= self.doubt_after
    }

    pub(super) fn has_timed_out(&self) -> bool {
        self.overdue >= FAIL_AFTER
    }

    pub(super) fn health(&self) -> Health {
        if self.unused >= CLOSE_UNUSED_AFTER {
            Health::Retired
        } else if self.is_doubtful() {
            Health::Doubtful
        } else if self.quiet >= self.doubt_after {
            Health::Idle
        } else {
            Health::Responsive
        }
    }
}
