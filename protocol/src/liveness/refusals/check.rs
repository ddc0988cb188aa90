//! The check of one member: is its port closed?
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
use crate::tuning::DISPROVED;

/// A refusal counts after this many unanswered requests, so that a forged one needs two losses.
const MIN_REQUESTS: u8 = 2;

/// Without a refusal, a check ends after this many requests. Hosts limit their ICMP messages, so the
/// first may get none.
const MAX_REQUESTS: u8 = 3;

/// A member has this many round trips to answer, which leaves room for a handshake or a loss.
const ROUND_TRIPS_TO_ANSWER: u32 = 3;

/// A reason to check a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The transport says that nobody listens at this address.
    Refusal(SocketAddr),
    /// A connection to it broke, or a peer doubts that it lives.
    Doubt,
    /// A peer calls it not alive.
    Accusation,
}

#[derive(Clone, Debug)]
pub(crate) enum Check {
    Asking(Evidence, Requests),
    Refused(Evidence, Refusal),
    /// The member has turned out to be alive, so hints about it count for nothing.
    Ignored {
        until: Timestamp,
    },
}

/// What speaks for and against the member, besides the refusals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evidence {
    began_at: Timestamp,
    /// The last message of the member since then. It may have been overtaken by a refusal.
    heard_at: Timestamp,
    is_accused: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Requests {
    /// The member's addresses that have refused.
    refused: Vec<SocketAddr>,
    /// One more of them has refused since the last request.
    has_progressed: bool,
    count: u8,
    sent_at: Timestamp,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal {
    at: Timestamp,
    /// The highest heartbeat that can be reported of a member that had crashed by then.
    last_heartbeat: u64,
    /// This node's requests call the member not alive. Otherwise they only doubt that it lives.
    accuses: bool,
}

/// What a check needs to know of its member.
pub(super) struct Inputs<'a> {
    pub(super) vitals: &'a Vitals,
    /// The member's gossip interval, or this node's if that is unknown.
    pub(super) heartbeat_interval: Duration,
    /// The addresses that must all refuse.
    pub(super) addrs: Vec<SocketAddr>,
    /// How long to wait after a request that is refused.
    pub(super) pause: Duration,
    /// How long one reply may take on the member's path.
    pub(super) patience: Duration,
    /// How long after the start of the check, or the member's last message, this node may be the first
    /// to accuse it. Never, unless it has lately heard the member: it may only have met a gateway that
    /// refuses strangers.
    pub(super) accuse_after: Option<Duration>,
    /// A later state of its log is on its way, which may end with its leave.
    pub(super) is_log_arriving: bool,
    /// No other member could confirm a refusal.
    pub(super) is_only_peer: bool,
}

/// What the node has to do about a member.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing until then, or until the next hint.
    Wait(Timestamp),
    /// Send it a request, at one of these addresses.
    Ask(Vec<SocketAddr>),
    /// All its addresses have refused.
    Refused,
    /// This node has begun to call it not alive.
    Accuse,
    Dead,
    /// Neither a reply nor enough refusals have come, so the timeout decides.
    GiveUp,
}

impl Check {
    pub(super) fn new(now: Timestamp) -> Check {
        let evidence = Evidence { began_at: now, heard_at: Timestamp::MIN, is_accused: false };
        Check::Asking(evidence, Requests::NONE)
    }

    /// The cell of a live member in this node's requests, in place of its `usual` one.
    pub(crate) fn cell(&self, usual: Cell) -> Cell {
        match self {
            Check::Refused(_, Refusal { accuses: true, .. }) => Cell::NotAlive,
            Check::Refused(..) => usual.doubted(),
            _ => usual,
        }
    }

    /// When the check began, if all addresses have refused.
    pub(in crate::liveness) fn refuses_since(&self) -> Option<Timestamp> {
        match self {
            Check::Refused(evidence, _) => Some(evidence.began_at),
            _ => None,
        }
    }

    /// Records a hint. True if the next [`Step`] may have changed.
    pub(super) fn record_hint(&mut self, hint: Hint, interval: Duration, now: Timestamp) -> bool {
        match (&mut *self, hint) {
            (Check::Asking(_, requests), Hint::Refusal(addr))
                if !requests.refused.contains(&addr) =>
            {
                requests.refused.push(addr);
                requests.has_progressed = true;
            }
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

    /// Tests a refusal that may be out of date: the port may have opened since, or a gateway, or
    /// this host's own firewall.
    pub(super) fn ask_again(&mut self) {
        if let Check::Refused(evidence, _) = self {
            *self = Check::Asking(*evidence, Requests::NONE);
        }
    }

    /// A message has come from the member itself. If it is a reply, its request was sent at
    /// `requested_at`. Only the reply to a request of the check is known to be later than a refusal.
    pub(super) fn record_message(
        &mut self,
        requested_at: Option<Timestamp>,
        interval: Duration,
        now: Timestamp,
    ) {
        let disproved_until = now + DISPROVED.of(interval);
        let until = match self {
            Check::Asking(evidence, _) | Check::Refused(evidence, _)
                if requested_at.is_none_or(|at| at < evidence.began_at) =>
            {
                evidence.heard_at = now;
                return;
            }
            Check::Asking(_, requests) if requests.refused.is_empty() => now + interval,
            Check::Asking(..) | Check::Refused(..) => disproved_until,
            Check::Ignored { until } if requested_at.is_some() => disproved_until.min(*until),
            Check::Ignored { .. } => return,
        };
        *self = Check::Ignored { until };
    }

    /// A newer heartbeat of the member has been recorded. The last ones of a crashed process are
    /// still spreading, and look younger if a message was late. So both its number and its age must
    /// show that it is later than the refusal.
    pub(in crate::liveness) fn record_heartbeat(&mut self, vitals: &Vitals, interval: Duration) {
        if let Check::Refused(_, refusal) = self
            && vitals.heartbeat() > refusal.last_heartbeat
            && vitals.last_heartbeat_at() > refusal.at + interval
        {
            *self = Check::Ignored { until: Timestamp::MAX };
        }
    }

    /// Advances the check of a live member. Call it again until it says to wait, or ends.
    pub(super) fn step(&mut self, inputs: &Inputs<'_>, interval: Duration, now: Timestamp) -> Step {
        match self {
            Check::Asking(evidence, requests) => {
                let step = requests.step(inputs, interval, now);
                if step == Step::Refused {
                    *self = Check::Refused(*evidence, Refusal::new(inputs, now));
                }
                step
            }
            Check::Refused(evidence, refusal) => refusal.judge(evidence, inputs, interval, now),
            Check::Ignored { .. } => Step::Wait(Timestamp::MAX),
        }
    }
}

impl Requests {
    const NONE: Requests =
        Requests { refused: Vec::new(), has_progressed: false, count: 0, sent_at: Timestamp::MIN };

    fn step(&mut self, inputs: &Inputs<'_>, interval: Duration, now: Timestamp) -> Step {
        let mut left = inputs.addrs.clone();
        left.retain(|addr| !self.refused.contains(addr));
        let have_all_refused = left.is_empty() && !inputs.addrs.is_empty();
        let is_refusing = have_all_refused || self.has_progressed;
        // Hosts limit their ICMP messages, so a repetition after silence waits longer.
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
        self.sent_at = now;
        self.has_progressed = false;
        Step::Ask(if have_all_refused { inputs.addrs.clone() } else { left })
    }
}

impl Refusal {
    fn new(inputs: &Inputs<'_>, now: Timestamp) -> Refusal {
        let silence = now.since(inputs.vitals.last_heartbeat_at());
        let missed = silence.div_duration_f64(inputs.heartbeat_interval).ceil() as u64;
        // The cell of a very late message can be misread by one wrap.
        let margin = missed.saturating_add(HEARTBEAT_WRAP.into());
        let last_heartbeat = inputs.vitals.heartbeat().saturating_add(margin);
        Refusal { at: now, last_heartbeat, accuses: false }
    }

    /// Rule R2: the member has had its time, nothing of it is still arriving, and another node says
    /// the same.
    fn judge(
        &mut self,
        evidence: &Evidence,
        inputs: &Inputs<'_>,
        interval: Duration,
        now: Timestamp,
    ) -> Step {
        if inputs.is_log_arriving || now < evidence.heard_at + interval {
            return Step::Wait(now + inputs.pause);
        }
        // The requests may have waited for the connection over which the member was heard.
        let asked_at = evidence.began_at.max(evidence.heard_at);
        let accuse_at = inputs.accuse_after.map_or(Timestamp::MAX, |wait| asked_at + wait);
        // The peers that were told get one pause too, to offer what they have of its log.
        let due = (evidence.began_at + inputs.patience * ROUND_TRIPS_TO_ANSWER)
            .max(self.at + inputs.pause);
        let is_confirmed = evidence.is_accused || self.accuses && inputs.is_only_peer;
        let is_dead = is_confirmed && now >= due;
        if (is_dead || now >= accuse_at) && !std::mem::replace(&mut self.accuses, true) {
            return Step::Accuse;
        }
        let next = [due, accuse_at].into_iter().filter(|at| *at > now).min();
        if is_dead { Step::Dead } else { Step::Wait(next.unwrap_or(Timestamp::MAX)) }
    }
}
