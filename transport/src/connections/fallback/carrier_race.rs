//! Decides when to dial the fallback at one address, and when the whole dial has failed.
//!
//! The preferred carrier is dialled once, from the start. The fallback goes through these stages:
//!
//! ```text
//! HeadStart ──► CheckingLag ──► Extended
//!     └──────────────┴─────────────┴──► Dialling ──► Failed
//!                                         ▲   │        ▲
//!                                         └ Paused ────┘
//! ```
//!
//! A refusal or a failure of the preferred carrier ends the first three stages immediately. The race
//! is over when either carrier connects, when both have failed, or when the preferred carrier's
//! error is [final](is_final) and the fallback has no response. Any refusal that is still
//! [held](super::refusals) is then dropped.
//!
//! This is a state machine without I/O. [`race_task`](super::race_task) supplies its events and
//! performs its actions. A connection is no event, because the task simply returns the first one.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::time::Instant;

use crate::UnreachableReason::{Busy, HandshakeStalled, PortClosed, TimedOut};
use crate::connections::ConnectError;
use crate::connections::answer::Progress;
use crate::connections::carrier::{ByCarrier, Carrier};
use crate::connections::fallback::peers::LONGEST_HEAD_START;
use crate::connections::fallback::refusals::{Refusal, Refusals};
use crate::lag::timers::{LATE, TICK};

/// The pause before a refused fallback is dialled again; it doubles each time. The preferred
/// carrier retransmits on the same schedule, so the refusals of a closed address come in pairs.
const FIRST_REDIAL: Duration = Duration::from_millis(300);
/// The fallback is tried once per this many "busy" responses.
///
/// A busy peer needs no second dial, but the response is not authenticated, and may come from a
/// middlebox.
const BUSY_ANSWERS_PER_FALLBACK: u32 = 3;

/// Why the address is dialled.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose {
    /// An ordinary dial, in which the preferred carrier is dialled alone at first.
    Connect { head_start: Duration },
    /// A connection to this address has stopped answering, so its head start is already over.
    Failover { round_trip: Duration },
}

#[derive(Debug)]
pub(super) enum Event {
    /// The preferred carrier's port is reported as closed. The report may be forged, so its dial
    /// continues. A closed port of the fallback fails its dial instead.
    PreferredRefused,
    /// A dial has failed or timed out.
    Failed(Carrier, ConnectError),
    /// [`CarrierRace::stage_deadline`] has passed.
    StageTimeout,
    /// [`CarrierRace::refusal_deadline`] has passed.
    RefusalTimeout,
}

#[derive(Debug)]
pub(super) enum Action {
    DialFallback,
    Report(Refusal),
    /// Ends the race, and cancels any dial that is still running.
    Fail(ConnectError),
}

/// The "busy" responses to earlier dials of the address.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct BusyHistory {
    /// Whether the latest dial got one.
    pub(super) was_busy: bool,
    /// Their number since the last successful dial.
    pub(super) times_busy: u32,
}

/// What the fallback is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// It waits while the preferred carrier is dialled alone.
    HeadStart {
        until: Instant,
    },
    /// It waits for a tick that is not late. Until then, this node is overloaded, and a response
    /// may be waiting unread.
    CheckingLag {
        tick: Instant,
    },
    /// It waits for the longest head start, because the peer seems reachable but overloaded. A
    /// second dial would add to that load.
    Extended,
    Dialling,
    /// Its dial was refused or reset, and is repeated while the preferred carrier keeps trying.
    /// Otherwise a peer's start or crash would be detected only after that carrier's timeout.
    Paused {
        since: Instant,
    },
    Failed,
}

/// The state of the dials to one address.
#[derive(Debug)]
pub(super) struct CarrierRace {
    purpose: Purpose,
    begun: Instant,
    stage: Stage,
    /// The length of the current or the next [`Stage::Paused`].
    pause: Duration,
    progress: ByCarrier<Progress>,
    /// Set once the preferred carrier has failed.
    preferred_error: Option<ConnectError>,
    /// The error of the fallback's latest failed dial.
    fallback_error: Option<ConnectError>,
    refusals: Refusals,
}

impl CarrierRace {
    pub(super) fn new(purpose: Purpose, now: Instant) -> Self {
        let (stage, round_trip) = match purpose {
            Purpose::Connect { head_start } => (Stage::HeadStart { until: now + head_start }, None),
            Purpose::Failover { round_trip } => {
                (Stage::CheckingLag { tick: now + TICK }, Some(round_trip))
            }
        };

        Self {
            purpose,
            begun: now,
            stage,
            pause: FIRST_REDIAL,
            progress: ByCarrier::default(),
            preferred_error: None,
            fallback_error: None,
            refusals: Refusals::new(round_trip, now),
        }
    }

    /// Records that a running dial has had its first response. This alone causes no action.
    pub(super) fn note_response(&mut self, carrier: Carrier) {
        self.progress[carrier] = Progress::Handshaking;
    }

    /// Returns when [`Event::StageTimeout`] is due.
    pub(super) fn stage_deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::HeadStart { until } => Some(until.min(self.head_start_limit())),
            Stage::CheckingLag { tick } => Some(tick.min(self.head_start_limit())),
            Stage::Extended => Some(self.head_start_limit()),
            // No dial follows this pause. It only gives a held refusal the time to be reported.
            Stage::Paused { since } if self.preferred_error.is_some() => Some(since + FIRST_REDIAL),
            Stage::Paused { since } => Some(since + self.pause),
            Stage::Dialling | Stage::Failed => None,
        }
    }

    /// Returns when [`Event::RefusalTimeout`] is due.
    pub(super) fn refusal_deadline(&self) -> Option<Instant> {
        self.refusals.deadline()
    }

    /// Applies an event, and returns what to do.
    pub(super) fn handle(&mut self, event: Event, busy: BusyHistory, now: Instant) -> Vec<Action> {
        let was_dialling = self.stage == Stage::Dialling;
        match event {
            Event::PreferredRefused => {
                self.refusals.add(Carrier::Preferred);
                self.end_head_start();
            }
            Event::Failed(Carrier::Preferred, error) => {
                if is_final(&error, busy) && self.may_cancel_fallback() {
                    return vec![Action::Fail(error)];
                }
                self.preferred_failed(error, now);
            }
            Event::Failed(Carrier::Fallback, error) => self.fallback_failed(error, now),
            Event::StageTimeout => self.next_stage(busy, now),
            Event::RefusalTimeout => {}
        }

        if let Some(error) = self.take_error_if_both_failed() {
            return vec![Action::Fail(error)];
        }

        let reports = self.refusals.release(&self.progress, now);
        let mut actions: Vec<_> = reports.into_iter().map(Action::Report).collect();
        if self.stage == Stage::Dialling && !was_dialling {
            actions.push(Action::DialFallback);
        }
        actions
    }

    fn preferred_failed(&mut self, error: ConnectError, now: Instant) {
        self.progress[Carrier::Preferred] = Progress::after(&error);
        self.preferred_error = Some(error);

        match self.stage {
            Stage::Paused { since } if now >= since + FIRST_REDIAL => self.stage = Stage::Failed,
            _ => self.end_head_start(),
        }
    }

    fn fallback_failed(&mut self, error: ConnectError, now: Instant) {
        let is_refused = matches!(error, ConnectError::Unreachable(PortClosed));
        let is_reset = matches!(error, ConnectError::Gone);
        if is_refused {
            self.refusals.add(Carrier::Fallback);
        }

        self.stage =
            if is_refused || is_reset { Stage::Paused { since: now } } else { Stage::Failed };
        self.progress[Carrier::Fallback] = Progress::after(&error);
        self.fallback_error = Some(error);
    }

    /// Leaves the stage whose deadline has passed.
    fn next_stage(&mut self, busy: BusyHistory, now: Instant) {
        let is_at_limit = now >= self.head_start_limit();
        let seems_reachable = busy.was_busy || !self.progress[Carrier::Preferred].is_silent();
        let may_extend = seems_reachable && matches!(self.purpose, Purpose::Connect { .. });

        self.stage = match self.stage {
            Stage::HeadStart { .. } | Stage::CheckingLag { .. } if is_at_limit => Stage::Dialling,
            Stage::HeadStart { .. } => Stage::CheckingLag { tick: now + TICK },
            Stage::CheckingLag { tick } if now > tick + LATE => {
                Stage::CheckingLag { tick: now + TICK }
            }
            Stage::CheckingLag { .. } if may_extend => Stage::Extended,
            Stage::CheckingLag { .. } | Stage::Extended => Stage::Dialling,
            Stage::Paused { .. } if self.preferred_error.is_some() => Stage::Failed,
            Stage::Paused { .. } => {
                self.pause *= 2;
                Stage::Dialling
            }
            Stage::Dialling | Stage::Failed => self.stage,
        };
    }

    fn end_head_start(&mut self) {
        if let Stage::HeadStart { .. } | Stage::CheckingLag { .. } | Stage::Extended = self.stage {
            self.stage = Stage::Dialling;
        }
    }

    fn head_start_limit(&self) -> Instant {
        self.begun + LONGEST_HEAD_START
    }

    /// A running handshake is kept, because the peer may already have spent CPU time on it.
    fn may_cancel_fallback(&self) -> bool {
        self.stage != Stage::Failed && self.progress[Carrier::Fallback].is_silent()
    }

    fn take_error_if_both_failed(&mut self) -> Option<ConnectError> {
        if self.stage != Stage::Failed {
            return None;
        }

        let preferred = self.preferred_error.take()?;
        let fallback = self.fallback_error.take()?;
        Some(more_telling(preferred, fallback))
    }
}

/// Returns whether an error of the preferred carrier shows that the fallback would do no better.
fn is_final(error: &ConnectError, busy: BusyHistory) -> bool {
    match error {
        ConnectError::Unreachable(Busy) => {
            busy.times_busy % BUSY_ANSWERS_PER_FALLBACK != BUSY_ANSWERS_PER_FALLBACK - 1
        }
        #[cfg(feature = "tls")]
        ConnectError::Identity(chitchat_tls::IdentityError::WrongNode { .. }) => true,
        _ => false,
    }
}

/// Chooses the error to report when both carriers have failed.
///
/// Any answer from a node is more informative than a timeout. A timeout ranks above a closed port
/// or a missing route, which would end the wait for a seed that may still answer over the other
/// carrier.
fn more_telling(preferred: ConnectError, fallback: ConnectError) -> ConnectError {
    let rank = |error: &ConnectError| match error {
        ConnectError::Unreachable(Busy) => 3,
        ConnectError::Malformed | ConnectError::Unreachable(HandshakeStalled) => 2,
        ConnectError::Unreachable(TimedOut) | ConnectError::Gone => 1,
        ConnectError::Unreachable(_) => 0,
        _ => 4,
    };
    if rank(&fallback) > rank(&preferred) { fallback } else { preferred }
}
