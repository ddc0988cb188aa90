//! Decides when a connection fails over, and when it switches back.
//!
//! ```text
//! Idle ◄──► Starting ──► FirstStep ──► Probing ──► SecondStep ──► Probing
//!              ▲                                                     │
//!              └── Switched ◄── Probing ◄── DialEnded ◄── Dialling ◄─┘
//! ```
//!
//! Each step and the dial end with a *probe*, in which the protocol looks for acknowledgements or
//! sends a ping. A refusal skips the steps, and a replacement that already exists skips the dial.
//! Once the silence ends, the monitor returns to `Starting`, and from there to `Idle` if nothing is
//! unanswered.
//!
//! This is a state machine without I/O. Any task records events with the `note_` methods, and one
//! [`watch`](super::watch) task performs what [`Monitor::next_action`] returns.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

/// The minimum step, to which the usual response time is added.
///
/// It is well above the 25 ms by which QUIC may delay an acknowledgement, or working paths would
/// cause dials. Two steps are shorter than the default gossip interval, so a failover can start
/// within the round.
const MIN_STEP: Duration = Duration::from_millis(150);
/// The maximum step. After two of these, a silent connection is closed anyway.
const MAX_STEP: Duration = Duration::from_millis(1_500);
/// The step returns to its first length after this time without a dial. Much sooner, and a slow
/// link would keep causing needless dials. Much later, and one busy period would slow down the
/// failover long after it.
const FORGET_DIALS_AFTER: Duration = Duration::from_mins(1);
/// How often a silent connection is checked for an answer. It is a fraction of the shortest step,
/// so that a needless dial is cancelled soon. Polling runs only during a failover, so it costs an
/// idle node nothing. A notification would have to come from each protocol's path for received data.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How many of the latest unanswered messages are sent again. With only one, a push would displace
/// the request before it. Many more would cost up to 16 KiB each per connection, for old messages
/// that later rounds make up for anyway.
const MAX_RESENT: usize = 4;

/// The current condition of the monitored connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct LinkStatus {
    /// When its silence began. If this changes, the earlier silence has ended.
    pub(super) silent_since: Option<Instant>,
    pub(super) is_open: bool,
    /// Whether another connection to the peer is in use.
    pub(super) is_replaced: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Wait until this time, or for an event.
    Wait(Instant),
    /// Let the protocol check for acknowledgements, or send a ping.
    Probe,
    /// Start to dial these addresses.
    Dial(Vec<SocketAddr>),
    /// Drop the dial, or the connection that it has opened.
    CancelDial,
    /// Use the dialled connection, if any, and resend the unanswered messages on any replacement.
    Switch,
    /// Close the dialled connection, because the peer has answered on the old one. That would
    /// otherwise be closed within seconds, even in the middle of a transfer.
    SwitchBack,
    /// End the task.
    Stop,
}

/// In each phase, `since` is the start of the silence that the failover is about.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// No task is running.
    #[default]
    Idle,
    Starting,
    FirstStep {
        step: Duration,
        until: Instant,
    },
    SecondStep {
        since: Instant,
        until: Instant,
    },
    Probing(After),
    /// The dial continues even if the old connection closes.
    Dialling {
        since: Instant,
    },
    DialEnded {
        since: Instant,
    },
    /// The old connection has yet to answer or to close. A failed dial is not repeated meanwhile.
    Switched {
        since: Instant,
    },
}

/// What has led to a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum After {
    FirstStep { step: Duration },
    SecondStep { since: Instant },
    Refusal,
    Dial { since: Instant },
}

/// The failover state of one connection.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    phase: Phase,
    /// The latest unanswered messages, oldest first. There are at most [`MAX_RESENT`].
    unanswered: VecDeque<Bytes>,
    /// The addresses at which there is another path to the peer.
    alternatives: Vec<SocketAddr>,
    /// When the first of the unanswered messages was queued.
    asked_at: Option<Instant>,
    /// When the peer's port was last reported as closed.
    refused_at: Option<Instant>,
    /// Whether a refusal has yet to cut a step short.
    has_new_refusal: bool,
    /// A moving average of the response time, which starts at the duration of the handshake.
    usual_wait: Duration,
    /// The number of recent failover dials, and the time of the last one. Each doubles the step.
    recent_dials: Option<(u32, Instant)>,
}

impl Monitor {
    /// Uses the duration of the handshake as the first estimate of the response time.
    pub(crate) fn note_handshake(&mut self, took: Duration) {
        self.usual_wait = took.min(MAX_STEP);
    }

    /// Keeps a queued message until it is answered. Returns whether the caller must start the task.
    pub(crate) fn note_request(
        &mut self,
        message: Bytes,
        alternatives: Vec<SocketAddr>,
        now: Instant,
    ) -> bool {
        if self.unanswered.len() == MAX_RESENT {
            self.unanswered.pop_front();
        }
        self.unanswered.push_back(message);
        self.asked_at.get_or_insert(now);
        self.alternatives = alternatives;

        let needs_task = self.phase == Phase::Idle;
        if needs_task {
            self.phase = Phase::Starting;
        }
        needs_task
    }

    /// Records that the peer has answered, and updates the usual response time.
    pub(super) fn note_answered(&mut self, now: Instant) {
        if let Some(asked_at) = self.asked_at {
            // The average falls fast and rises slowly, because a slow handshake on a busy machine,
            // or a pause of the peer, says little about the path.
            let usual = self.usual_wait;
            let wait = (now - asked_at).min(self.step(now) * 2);
            self.usual_wait =
                if wait < usual { (usual + wait) / 2 } else { (usual * 7 + wait) / 8 };
        }
        self.take_unanswered();

        // The step's timer would otherwise wake an idle process once more in each round.
        if self.is_in_step() {
            self.phase = Phase::Starting;
        }
    }

    /// Records that the peer's port seems to be closed.
    ///
    /// The report may be forged, so this closes nothing. It only starts the failover without
    /// waiting for the two steps.
    pub(super) fn note_refused(&mut self, now: Instant) {
        self.refused_at = Some(now);
        if self.phase != Phase::Idle {
            self.has_new_refusal = true;
        }
    }

    /// Records that the dial has succeeded or failed.
    pub(super) fn note_dial_ended(&mut self) {
        if let Phase::Dialling { since } = self.phase {
            self.phase = Phase::DialEnded { since };
        }
    }

    /// Returns what to do now. Call it again when that is done.
    pub(super) fn next_action(&mut self, link: LinkStatus, now: Instant) -> Action {
        loop {
            if let Some(action) = self.advance(link, now) {
                return action;
            }
        }
    }

    /// Makes one transition, and returns its action, if it has one.
    fn advance(&mut self, link: LinkStatus, now: Instant) -> Option<Action> {
        use Phase::{
            DialEnded, Dialling, FirstStep, Idle, Probing, SecondStep, Starting, Switched,
        };

        let is_silent = |since| link.silent_since == Some(since);
        let probe = |after| (Probing(after), Some(Action::Probe));
        let poll = Action::Wait(now + POLL_INTERVAL);

        let (phase, action) = match self.phase {
            Idle | Starting if self.unanswered.is_empty() => {
                // A refusal from before the peer's answer says nothing about the next request.
                self.has_new_refusal = false;
                (Idle, Some(Action::Stop))
            }
            Idle | Starting => {
                let step = self.step(now);
                (FirstStep { step, until: now + step }, None)
            }

            FirstStep { .. } | SecondStep { .. } if self.has_new_refusal => {
                self.has_new_refusal = false;
                probe(After::Refusal)
            }
            FirstStep { until, .. } | SecondStep { until, .. } if now < until => {
                (self.phase, Some(Action::Wait(until)))
            }
            FirstStep { step, .. } => probe(After::FirstStep { step }),
            SecondStep { since, .. } => probe(After::SecondStep { since }),
            Probing(after) => self.evaluate_probe(after, link, now),

            Dialling { since } if is_silent(since) => (self.phase, Some(poll)),
            Dialling { .. } => (self.start_over(link), Some(Action::CancelDial)),
            DialEnded { since } => probe(After::Dial { since }),

            Switched { .. } if !link.is_open => (self.start_over(link), None),
            Switched { since } if is_silent(since) => (self.phase, Some(poll)),
            Switched { .. } => (self.start_over(link), Some(Action::SwitchBack)),
        };
        self.phase = phase;
        action
    }

    fn evaluate_probe(
        &mut self,
        after: After,
        link: LinkStatus,
        now: Instant,
    ) -> (Phase, Option<Action>) {
        match (after, link.silent_since) {
            (After::FirstStep { step }, Some(since)) => {
                (Phase::SecondStep { since, until: now + step }, None)
            }
            (After::SecondStep { since }, Some(current)) if current == since && link.is_open => {
                self.fail_over(since, link, now)
            }
            (After::Refusal, Some(since)) => self.fail_over(since, link, now),
            (After::Dial { since }, Some(current)) if current == since => {
                (Phase::Switched { since }, Some(Action::Switch))
            }
            (After::Dial { .. }, _) => (self.start_over(link), Some(Action::CancelDial)),
            _ => (self.start_over(link), None),
        }
    }

    fn fail_over(
        &mut self,
        since: Instant,
        link: LinkStatus,
        now: Instant,
    ) -> (Phase, Option<Action>) {
        if link.is_replaced {
            return (Phase::Switched { since }, Some(Action::Switch));
        }

        // Four doublings take even the shortest step beyond `MAX_STEP`.
        let count = (self.recent_dials(now) + 1).min(4);
        self.recent_dials = Some((count, now));
        (Phase::Dialling { since }, Some(Action::Dial(self.alternatives())))
    }

    /// Keeps the unanswered messages only if the connection is open, and a new silence has begun.
    fn start_over(&mut self, link: LinkStatus) -> Phase {
        if link.silent_since.is_none() || !link.is_open {
            self.take_unanswered();
        }
        Phase::Starting
    }

    pub(super) fn take_unanswered(&mut self) -> VecDeque<Bytes> {
        self.asked_at = None;
        std::mem::take(&mut self.unanswered)
    }

    pub(super) fn is_in_step(&self) -> bool {
        matches!(self.phase, Phase::FirstStep { .. } | Phase::SecondStep { .. })
    }

    pub(crate) fn is_probing(&self) -> bool {
        matches!(self.phase, Phase::Probing(_))
    }

    pub(crate) fn is_refused_since(&self, since: Instant) -> bool {
        self.refused_at.is_some_and(|at| at >= since)
    }

    pub(crate) fn usual_wait(&self) -> Duration {
        self.usual_wait
    }

    /// Returns the addresses that the latest request could have failed over to.
    pub(crate) fn alternatives(&self) -> Vec<SocketAddr> {
        self.alternatives.clone()
    }

    fn step(&self, now: Instant) -> Duration {
        (MIN_STEP + self.usual_wait).saturating_mul(1 << self.recent_dials(now)).min(MAX_STEP)
    }

    fn recent_dials(&self, now: Instant) -> u32 {
        match self.recent_dials {
            Some((count, last_at)) if now < last_at + FORGET_DIALS_AFTER => count,
            _ => 0,
        }
    }
}
