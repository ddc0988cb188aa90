//! Decides which refusals in a [race](super::carrier_race) suggest a crash.
//!
//! A *refusal* is a report that a port is closed. One closed port is not a crash: the peer may run a
//! single transport, or a firewall may reject one. So each refusal is *held* for a grace period, and
//! the other carrier decides:
//!
//! | the other carrier | result |
//! | --- | --- |
//! | is refused within the grace period | [`Refusal::Both`], immediately |
//! | has had its connection dropped, as by a proxy | [`Refusal::Only`], immediately |
//! | has no answer at the end of the grace period | [`Refusal::Only`] |
//! | has an answer by then | nothing |
//! | is in a handshake by then | one of the last two, when the handshake fails |
//!
//! One refusal is held at a time. Of those that arrive meanwhile, one per carrier waits for its turn.

use std::time::Duration;

use tokio::time::Instant;

use crate::connections::answer::Progress;
use crate::connections::carrier::{ByCarrier, Carrier};
use crate::connections::race::ATTEMPT_DELAY;

/// A refusal that the other carrier has not contradicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// Both ports are closed, which always suggests a crash.
    Both,
    /// This port is closed, which suggests a crash only if the peer was using its carrier.
    Only(Carrier),
}

#[derive(Debug, Clone, Copy)]
enum Hold {
    Nothing,
    /// The grace period is running.
    ForGracePeriod {
        refused: Carrier,
        until: Instant,
    },
    /// Only the result of a running handshake tells a slow peer from a proxy without a backend.
    ForHandshake {
        refused: Carrier,
    },
}

#[derive(Debug)]
pub(super) struct Refusals {
    hold: Hold,
    is_waiting: ByCarrier<bool>,
    begun: Instant,
    /// If it is unknown, the time until the preferred carrier's first held refusal stands in for it.
    round_trip: Option<Duration>,
}

impl Refusals {
    pub(super) fn new(round_trip: Option<Duration>, now: Instant) -> Self {
        Self { hold: Hold::Nothing, is_waiting: ByCarrier::default(), begun: now, round_trip }
    }

    pub(super) fn add(&mut self, carrier: Carrier) {
        self.is_waiting[carrier] = true;
    }

    /// Returns when to call [`release`](Self::release) if nothing else happens.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.hold {
            Hold::ForGracePeriod { until, .. } => Some(until),
            Hold::Nothing | Hold::ForHandshake { .. } => None,
        }
    }

    /// Advances as far as possible, and returns the refusals to report.
    pub(super) fn release(&mut self, progress: &ByCarrier<Progress>, now: Instant) -> Vec<Refusal> {
        let mut released = Vec::new();
        loop {
            self.hold = match self.hold {
                Hold::Nothing if self.is_waiting.preferred => {
                    self.begin_hold(Carrier::Preferred, now)
                }
                Hold::Nothing if self.is_waiting.fallback => {
                    self.begin_hold(Carrier::Fallback, now)
                }
                Hold::Nothing => return released,

                Hold::ForGracePeriod { refused, .. } if self.is_waiting[refused.other()] => {
                    self.is_waiting[refused.other()] = false;
                    released.push(Refusal::Both);
                    Hold::Nothing
                }
                Hold::ForGracePeriod { refused, until } => {
                    let is_over = now >= until || progress[refused.other()] == Progress::Dropped;
                    if !is_over {
                        return released;
                    }
                    Hold::ForHandshake { refused }
                }

                Hold::ForHandshake { refused } => match progress[refused.other()] {
                    Progress::Handshaking => return released,
                    Progress::Answered => Hold::Nothing,
                    Progress::Unanswered | Progress::Dropped => {
                        released.push(Refusal::Only(refused));
                        Hold::Nothing
                    }
                },
            };
        }
    }

    fn begin_hold(&mut self, refused: Carrier, now: Instant) -> Hold {
        self.is_waiting[refused] = false;

        let grace_period = match refused {
            // The fallback may only be starting now.
            Carrier::Preferred => ATTEMPT_DELAY + *self.round_trip.get_or_insert(now - self.begun),
            Carrier::Fallback => ATTEMPT_DELAY,
        };
        Hold::ForGracePeriod { refused, until: now + grace_period }
    }
}
