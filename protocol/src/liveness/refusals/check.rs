//! A *check* determines whether one member's port is closed (rules R1 to R3).
//!
//! A *refusal* is a host's report that a port is closed, such as an ICMP "port unreachable". It can
//! be forged, so it is only a [`Hint`] that starts a check. The node then sends requests to the
//! member, which is *refused* if it does not reply and all of its addresses refuse.
//!
//! The node reports that result in its digests, either as an *accusation* (the member is dead) or,
//! if its evidence is weaker, as a *doubt*. A refused member is marked dead once a peer accuses it.
//!
//! ```text
//! hint ──► Asking ──► Refused ──► dead
//!             └──────────┴──────────┴──► Ignored, when the member turns out to be alive
//! ```

use std::net::SocketAddr;
use std::time::Duration;

use crate::digest::{Cell, HEARTBEAT_WRAP};
use crate::liveness::Vitals;
use crate::time::Timestamp;
use crate::tuning::Intervals;

/// How long a member is not checked again after a refusal has turned out to be false.
///
/// A forged refusal only works if the member is paused or two requests are lost, and this limits an
/// attacker to one attempt per minute.
const FALSE_REFUSAL_COOLDOWN: Intervals = Intervals(120);

/// The number of unanswered requests before a member is refused. A forged refusal therefore only
/// succeeds if two requests or replies are also lost.
const MIN_REQUESTS: u8 = 2;

/// The number of requests after which a check gives up if they are not refused. Hosts rate-limit
/// ICMP, so the first request may get no response.
const MAX_REQUESTS: u8 = 3;

/// A member has this many round trips to answer, which leaves room for a handshake or a loss.
const ROUND_TRIPS_TO_ANSWER: u32 = 3;

/// A reason to check a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The transport reports that the port at this address is closed.
    Refusal(SocketAddr),
    /// A connection to the member broke, or a peer reports that it may be dead.
    Doubt,
    /// A peer reports the member as dead.
    Accusation,
}

/// The state of one member's check.
#[derive(Clone, Debug)]
pub(crate) enum Check {
    /// Requests are being sent to the member.
    Asking(Evidence, Requests),
    /// All addresses have refused. This state remains after the member is marked dead.
    Refused(Evidence, Refusal),
    /// The member turned out to be alive, so hints are ignored. With [`Timestamp::MAX`], the period
    /// only starts at its next reply (rule R3).
    Ignored { until: Timestamp },
}

/// The observations other than refusals, which are kept when a check repeats its requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evidence {
    /// When the check began.
    began_at: Timestamp,
    /// When a message last arrived from the member during the check. That does not prove that it is
    /// alive, because a refusal may have overtaken the message.
    heard_at: Timestamp,
    /// A peer has reported the member as dead.
    is_accused: bool,
}

/// The requests that a check has sent, and their results.
#[derive(Clone, Debug)]
pub(crate) struct Requests {
    /// The member's addresses that have refused.
    refused: Vec<SocketAddr>,
    /// Another address has refused since the last request.
    has_progressed: bool,
    count: u8,
    /// When the first request was sent.
    first_sent_at: Timestamp,
    /// When the last request was sent.
    sent_at: Timestamp,
}

/// The finding that all of a member's addresses refuse.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal {
    at: Timestamp,
    /// The highest heartbeat that peers can report if the member had crashed by `at`.
    last_heartbeat: u64,
    /// This node's digests carry an accusation, rather than a doubt.
    accuses: bool,
    /// A message from the member arrived after the first request. It may have opened a gateway.
    is_outdated: bool,
}

/// The facts about a member that determine the next step of its check.
pub(super) struct Inputs<'a> {
    pub(super) vitals: &'a Vitals,
    /// The member's gossip interval, or this node's if that is unknown.
    pub(super) heartbeat_interval: Duration,
    /// The addresses that must all refuse.
    pub(super) addrs: Vec<SocketAddr>,
    /// How long to wait after a request that is refused.
    pub(super) pause: Duration,
    /// How long one reply may take on the member's path.
    pub(super) reply_timeout: Duration,
    /// The delay before this node accuses the member without confirmation from a peer. It runs from
    /// the start of the check, or from the member's last message.
    ///
    /// `None` if the member has sent no direct message recently. The refusals may then come from a
    /// gateway that rejects unknown senders.
    pub(super) accuse_after: Option<Duration>,
    /// More of its log is being received, which may show that it left gracefully.
    pub(super) is_log_arriving: bool,
    /// No other member could confirm a refusal.
    pub(super) is_only_peer: bool,
}

/// The next action or result of a check.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Wait until this time, or until the next hint.
    Wait(Timestamp),
    /// Send the member a request at one of these addresses.
    Ask(Vec<SocketAddr>),
    /// All its addresses have refused.
    Refused,
    /// This node's digests now report the member as dead.
    Accuse,
    /// Mark the member dead.
    Dead,
    /// The check was inconclusive, so detection falls back to the heartbeat timeout.
    GiveUp,
}

impl Check {
    pub(super) fn new(now: Timestamp) -> Check {
        let evidence = Evidence { began_at: now, heard_at: Timestamp::MIN, is_accused: false };
        Check::Asking(evidence, Requests::NONE)
    }

    /// Returns the digest cell to send for a live member: an accusation, a doubt or the `usual`
    /// one.
    pub(crate) fn cell(&self, usual: Cell) -> Cell {
        match self {
            Check::Refused(_, Refusal { accuses: true, .. }) => Cell::NotAlive,
            Check::Refused(..) => usual.doubted(),
            _ => usual,
        }
    }

    /// Returns when the check began, if all addresses have refused.
    pub(in crate::liveness) fn refused_since(&self) -> Option<Timestamp> {
        match self {
            Check::Refused(evidence, _) => Some(evidence.began_at),
            _ => None,
        }
    }

    /// Records a hint, and returns whether the next [`Step`] may have changed.
    pub(super) fn record_hint(&mut self, hint: Hint, interval: Duration, now: Timestamp) -> bool {
        match (&mut *self, hint) {
            (Check::Asking(_, requests), Hint::Refusal(addr))
                if !requests.refused.contains(&addr) =>
            {
                requests.refused.push(addr);
                requests.has_progressed = true;
            }
            // The refusal is too old to rely on, so confirm it before acting on the accusation.
            (Check::Refused(evidence, refusal), Hint::Accusation)
                if !evidence.is_accused && now.since(refusal.at) > interval =>
            {
                evidence.is_accused = true;
                self.ask_again();
            }
            (Check::Asking(evidence, _) | Check::Refused(evidence, _), Hint::Accusation)
                if !evidence.is_accused =>
            {
                evidence.is_accused = true;
            }
            _ => return false,
        }
        true
    }

    /// Repeats the requests of a refused member, because the result may be outdated.
    ///
    /// The port, a gateway or the local firewall may have opened in the meantime.
    pub(super) fn ask_again(&mut self) {
        if let Check::Refused(evidence, _) = self {
            *self = Check::Asking(*evidence, Requests::NONE);
        }
    }

    /// Records a direct message from the member, which may prove that it is alive (rule R3).
    ///
    /// For a reply, `requested_at` is when its request was sent.
    pub(super) fn record_message(
        &mut self,
        requested_at: Option<Timestamp>,
        interval: Duration,
        now: Timestamp,
    ) {
        let disproved_until = now + FALSE_REFUSAL_COOLDOWN.of(interval);
        let until = match self {
            // Only a reply to a request sent during the check is certainly newer than a refusal.
            Check::Asking(evidence, _) | Check::Refused(evidence, _)
                if requested_at.is_none_or(|at| at < evidence.began_at) =>
            {
                evidence.heard_at = now;
                return;
            }
            Check::Asking(_, requests) if requests.refused.is_empty() => now + interval,
            // The refusal may have been forged, so limit how often an attacker can try again.
            Check::Asking(..) | Check::Refused(..) => disproved_until,
            Check::Ignored { until } if requested_at.is_some() => disproved_until.min(*until),
            Check::Ignored { .. } => return,
        };
        *self = Check::Ignored { until };
    }

    /// Ends the check if the member's latest heartbeat was emitted after the refusal (rule R3).
    ///
    /// Both its number and its age must show this, because the last heartbeats of a crashed process
    /// keep circulating, and look younger in a delayed message.
    pub(in crate::liveness) fn record_heartbeat(&mut self, vitals: &Vitals, interval: Duration) {
        if let Check::Refused(_, refusal) = self
            && vitals.heartbeat() > refusal.last_heartbeat
            && vitals.last_heartbeat_at() > refusal.at + interval
        {
            *self = Check::Ignored { until: Timestamp::MAX };
        }
    }

    /// Advances the check of a live member.
    ///
    /// Call this repeatedly until it returns [`Step::Wait`], [`Step::Dead`] or [`Step::GiveUp`].
    pub(super) fn step(&mut self, inputs: &Inputs<'_>, interval: Duration, now: Timestamp) -> Step {
        match self {
            Check::Asking(evidence, requests) => {
                let step = requests.step(inputs, interval, now);
                if step == Step::Refused {
                    let is_outdated = evidence.heard_at > requests.first_sent_at;
                    *self = Check::Refused(*evidence, Refusal::new(inputs, is_outdated, now));
                }
                step
            }
            // Its transfers have failed over, but a verdict needs new refusals.
            Check::Refused(_, refusal) if refusal.is_outdated => {
                let due = refusal.at + inputs.pause;
                if now < due {
                    return Step::Wait(due);
                }
                self.ask_again();
                self.step(inputs, interval, now)
            }
            Check::Refused(evidence, refusal) => refusal.judge(evidence, inputs, interval, now),
            Check::Ignored { .. } => Step::Wait(Timestamp::MAX),
        }
    }
}

impl Requests {
    const NONE: Requests = Requests {
        refused: Vec::new(),
        has_progressed: false,
        count: 0,
        first_sent_at: Timestamp::MAX,
        sent_at: Timestamp::MIN,
    };

    /// Decides whether to send another request, to wait, or to conclude (rule R1).
    fn step(&mut self, inputs: &Inputs<'_>, interval: Duration, now: Timestamp) -> Step {
        let mut remaining = inputs.addrs.clone();
        remaining.retain(|addr| !self.refused.contains(addr));
        let have_all_refused = remaining.is_empty() && !inputs.addrs.is_empty();
        let is_refusing = have_all_refused || self.has_progressed;

        // Hosts rate-limit ICMP, so wait longer after a request that got no response at all.
        let pause = if is_refusing { inputs.pause } else { inputs.pause + interval / 2 };
        if now < self.sent_at + pause {
            return Step::Wait(self.sent_at + pause);
        }

        if have_all_refused && self.count >= MIN_REQUESTS {
            return Step::Refused;
        }
        if !is_refusing && self.count >= MAX_REQUESTS {
            return Step::GiveUp;
        }

        self.count = self.count.saturating_add(1);
        self.first_sent_at = self.first_sent_at.min(now);
        self.sent_at = now;
        self.has_progressed = false;
        Step::Ask(if have_all_refused { inputs.addrs.clone() } else { remaining })
    }
}

impl Refusal {
    fn new(inputs: &Inputs<'_>, is_outdated: bool, now: Timestamp) -> Refusal {
        let silence = now.since(inputs.vitals.last_heartbeat_at());
        let missed = silence.div_duration_f64(inputs.heartbeat_interval).ceil() as u64;

        // Digests carry heartbeats modulo `HEARTBEAT_WRAP`, so one in a long-delayed message can be
        // decoded too high by that amount.
        let margin = missed.saturating_add(HEARTBEAT_WRAP.into());
        let last_heartbeat = inputs.vitals.heartbeat().saturating_add(margin);
        Refusal { at: now, last_heartbeat, accuses: false, is_outdated }
    }

    /// Decides whether to accuse a refused member, and whether it is dead (rule R2).
    ///
    /// It is dead once it has had time to reply, none of its data is still arriving, and another
    /// node confirms the refusal.
    fn judge(
        &mut self,
        evidence: &Evidence,
        inputs: &Inputs<'_>,
        interval: Duration,
        now: Timestamp,
    ) -> Step {
        let is_still_sending = now < evidence.heard_at + interval;
        if inputs.is_log_arriving || is_still_sending {
            return Step::Wait(now + inputs.pause);
        }

        // The requests may have been queued until the connection that carried the member's last
        // message was established.
        let asked_at = evidence.began_at.max(evidence.heard_at);
        let accuse_at = inputs.accuse_after.map_or(Timestamp::MAX, |wait| asked_at + wait);

        let reply_deadline = evidence.began_at + inputs.reply_timeout * ROUND_TRIPS_TO_ANSWER;
        // The notified peers need time to offer what they have of the member's log.
        let offer_deadline = self.at + inputs.pause;
        let deadline = reply_deadline.max(offer_deadline);

        let is_confirmed = evidence.is_accused || (self.accuses && inputs.is_only_peer);
        let is_dead = is_confirmed && now >= deadline;
        if !self.accuses && (is_dead || now >= accuse_at) {
            self.accuses = true;
            return Step::Accuse;
        }
        if is_dead {
            return Step::Dead;
        }

        let next = [deadline, accuse_at].into_iter().filter(|at| *at > now).min();
        Step::Wait(next.unwrap_or(Timestamp::MAX))
    }
}
