//! A refusal is evidence, and silence is not (rules R1 to R5).
//!
//! The host of a crashed process answers at once that nobody listens. A member is dead when it has
//! refused this node's own requests, and a peer says the same. A peer's word alone only makes this
//! node ask.
//!
//! ```text
//! A ── requests ──► X: "nobody listens"     A: X is refused, and "not alive" in A's digests
//! A ── digest ────► B and five others       B reads that, and asks X itself
//! B ── requests ──► X: "nobody listens"     B: refused, and accused by A: dead. B tells six peers
//! ```
//!
//! A member has at most one [`Check`]:
//!
//! ```text
//! hint ──► Asking ──► Refused ──► dead
//!             └──────────┴──────────┴──► Ignored, when the member turns out to be alive
//! ```

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use crate::config::Config;
use crate::digest::{Cell, MAX_CELL_AGE};
use crate::id::NodeId;
use crate::members::Member;
use crate::time::Timestamp;
use crate::tuning::{CHECKS_PER_ROUND, DISPROVED, NOTIFIED_PER_ROUND, NOTIFYING};

/// A refusal counts after this many unanswered requests, so that a forged one needs two losses.
const MIN_REQUESTS: u8 = 2;

/// Without a refusal, a check ends after this many requests. Hosts limit their ICMP messages, so the
/// first may get none.
const MAX_REQUESTS: u8 = 3;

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

impl Hint {
    /// What a peer's cell says about a member that is alive here. The inverse of [`Check::cell`].
    pub(crate) fn of(cell: Cell) -> Option<Hint> {
        match cell {
            Cell::NotAlive => Some(Hint::Accusation),
            Cell::Live { age: MAX_CELL_AGE, .. } => Some(Hint::Doubt),
            Cell::Live { .. } => None,
        }
    }
}

/// The state of the check whether a member's port is closed.
#[derive(Clone, Debug)]
pub(crate) enum Check {
    Asking(Asking),
    Refused(Refused),
    /// The member has turned out to be alive, so hints about it count for nothing.
    Ignored {
        until: Timestamp,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Asking {
    began_at: Timestamp,
    /// The member's addresses that have refused.
    refused: Vec<SocketAddr>,
    /// One more of them has refused since the last request.
    has_progressed: bool,
    is_accused: bool,
    requests: u8,
    asked_at: Timestamp,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Refused {
    at: Timestamp,
    /// This node has lately heard the member directly. A node that has not may only have met a
    /// gateway that refuses strangers (rule R2).
    is_witness: bool,
    is_accused: bool,
}

impl Refused {
    fn is_convincing(self) -> bool {
        self.is_witness || self.is_accused
    }
}

impl Check {
    /// The cell of a live member in this node's requests, in place of its `usual` one.
    pub(crate) fn cell(&self, usual: Cell) -> Cell {
        match (self, usual) {
            (Check::Refused(refused), _) if refused.is_convincing() => Cell::NotAlive,
            (Check::Refused(_), Cell::Live { heartbeat, .. }) => {
                Cell::Live { heartbeat, age: MAX_CELL_AGE }
            }
            _ => usual,
        }
    }

    /// Since when the member is refused, if it is.
    fn refused_at(&self) -> Option<Timestamp> {
        match self {
            Check::Refused(refused) => Some(refused.at),
            _ => None,
        }
    }
}

/// Whether all addresses of a member have refused, and nothing has shown since that it is alive.
pub(crate) fn is_refused(member: &Member) -> bool {
    member.check.as_deref().and_then(Check::refused_at).is_some()
}

/// A newer heartbeat of a member has been recorded. The last ones of a crashed process are still
/// spreading, and their ages are not exact, so only one from an `interval` after the refusal counts.
pub(super) fn record_heartbeat(member: &mut Member, interval: Duration) {
    let refused_at = member.check.as_deref().and_then(Check::refused_at);
    if refused_at.is_some_and(|at| member.vitals.last_heartbeat_at() > at + interval) {
        member.check = Some(Box::new(Check::Ignored { until: Timestamp::MAX }));
    }
}

/// What a check needs to know from the rest of the node.
#[derive(Debug)]
pub(crate) struct CheckInputs {
    /// The addresses that must all refuse.
    pub(crate) addrs: Vec<SocketAddr>,
    /// How long a reply may take.
    pub(crate) patience: Duration,
    /// No other member could confirm a refusal.
    pub(crate) is_alone: bool,
}

/// What the node has to do about a member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing until then, or until the next hint.
    Wait(Timestamp),
    /// Send it a request, at one of these addresses.
    Ask(Vec<SocketAddr>),
    Dead,
}

/// The checks of one node, and the peers that it notifies of their results.
#[derive(Clone, Debug)]
pub(crate) struct Refusals {
    is_on: bool,
    interval: Duration,
    /// The live members that are being asked, or are refused. Almost always none.
    open: BTreeSet<NodeId>,
    /// How many more checks this round allows.
    checks_left: usize,
    /// A check has changed what this node's digests say, and no peer has been notified yet.
    has_unsent_change: bool,
    /// Until then, a peer's request gets a request in return: a reply cannot say "not alive".
    notifies_until: Timestamp,
    /// The peers that have been notified of the latest change, and those that are about to be.
    notified: BTreeSet<NodeId>,
    to_notify: Vec<NodeId>,
    /// How many more peers may be notified in this round.
    notifications_left: usize,
}

impl Refusals {
    pub(super) fn new(config: &Config) -> Refusals {
        Refusals {
            is_on: config.detect_closed_ports,
            interval: config.gossip_interval,
            open: BTreeSet::new(),
            checks_left: CHECKS_PER_ROUND,
            has_unsent_change: false,
            notifies_until: Timestamp::MIN,
            notified: BTreeSet::new(),
            to_notify: Vec::new(),
            notifications_left: NOTIFIED_PER_ROUND,
        }
    }

    pub(super) fn start_round(&mut self, is_strained: bool) {
        self.checks_left = CHECKS_PER_ROUND;
        self.notifications_left = if is_strained { 0 } else { NOTIFIED_PER_ROUND };
    }

    /// Records a hint about a live member. True if its next [`Step`] may have changed.
    pub(crate) fn record_hint(
        &mut self,
        node_id: &NodeId,
        member: &mut Member,
        hint: Hint,
        now: Timestamp,
    ) -> bool {
        if !self.is_on || matches!(hint, Hint::Refusal(addr) if !member.contact.is_at(&addr)) {
            return false;
        }
        member.check.take_if(|check| matches!(**check, Check::Ignored { until } if until <= now));
        let begins = member.check.is_none() && self.checks_left > 0;
        if begins {
            self.checks_left -= 1;
            self.open.insert(node_id.clone());
            member.check = Some(Box::new(Check::Asking(Asking {
                began_at: now,
                refused: Vec::new(),
                has_progressed: false,
                is_accused: false,
                requests: 0,
                asked_at: Timestamp::MIN,
            })));
        }
        match (member.check.as_deref_mut(), hint) {
            (Some(Check::Asking(asking)), Hint::Refusal(addr))
                if !asking.refused.contains(&addr) =>
            {
                asking.refused.push(addr);
                asking.has_progressed = true;
                true
            }
            (Some(Check::Asking(asking)), Hint::Accusation) => {
                asking.is_accused = true;
                begins
            }
            (Some(Check::Refused(refused)), Hint::Accusation) if !refused.is_accused => {
                self.has_unsent_change |= !refused.is_witness;
                refused.is_accused = true;
                true
            }
            _ => begins,
        }
    }

    /// A message has come from the member itself. If it is a reply, its request was sent at
    /// `requested_at`. Only a reply shows that the member can be reached.
    pub(crate) fn record_message(
        &self,
        member: &mut Member,
        requested_at: Option<Timestamp>,
        now: Timestamp,
    ) {
        let Some(check) = member.check.as_deref_mut() else { return };
        let disproved_until = now + DISPROVED.of(self.interval);
        let until = match &*check {
            // A refusal can overtake the last messages of a crashed process.
            Check::Asking(asking) if requested_at.is_none_or(|at| at < asking.began_at) => return,
            Check::Asking(asking) if asking.refused.is_empty() => now + self.interval,
            Check::Asking(_) | Check::Refused(_) => Timestamp::MAX,
            Check::Ignored { until } => *until,
        };
        let until = if requested_at.is_some() { until.min(disproved_until) } else { until };
        *check = Check::Ignored { until };
    }

    /// The members with an open check. Pass each to [`Refusals::step`], which keeps it open or not.
    pub(crate) fn take_open(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.open)
    }

    /// Advances the check of a member.
    pub(crate) fn step(
        &mut self,
        node_id: &NodeId,
        member: &mut Member,
        inputs: &CheckInputs,
        now: Timestamp,
    ) -> Step {
        let is_live = member.is_live();
        let step = match member.check.as_deref_mut() {
            Some(Check::Asking(asking)) if is_live => match asking.step(inputs, self.interval, now)
            {
                Outcome::Pending(step) => step,
                Outcome::Refused => {
                    let is_witness = member.contact.reach.is_connected(now);
                    let refused = Refused { at: now, is_witness, is_accused: asking.is_accused };
                    tracing::debug!(node = ?node_id, ?refused, "a member's port is closed");
                    member.check = Some(Box::new(Check::Refused(refused)));
                    self.has_unsent_change = true;
                    // The limit is for checks that find nothing.
                    self.checks_left += 1;
                    Step::Wait(now + inputs.patience)
                }
                Outcome::Silent => {
                    member.check = None;
                    return Step::Wait(Timestamp::MAX);
                }
            },
            Some(Check::Refused(refused)) if is_live => {
                // The peers that were notified may reply that the member has left.
                let due = refused.at + inputs.patience;
                let is_confirmed = refused.is_accused || refused.is_witness && inputs.is_alone;
                if now >= due && is_confirmed {
                    return Step::Dead;
                }
                Step::Wait(if now < due { due } else { Timestamp::MAX })
            }
            _ => {
                member.check.take_if(|check| matches!(**check, Check::Asking(_)));
                return Step::Wait(Timestamp::MAX);
            }
        };
        self.open.insert(node_id.clone());
        step
    }

    /// Whether some random peers should be notified of a change now. Pass them to
    /// [`Refusals::notify`].
    pub(crate) fn take_unsent_change(&mut self, now: Timestamp) -> bool {
        if self.has_unsent_change {
            self.notifies_until = now + NOTIFYING.of(self.interval);
            self.notified.clear();
        }
        std::mem::take(&mut self.has_unsent_change)
    }

    /// Queues a peer for a request, if it has not been notified of a recent change. True if it was
    /// queued.
    pub(crate) fn notify(&mut self, peer: &NodeId, now: Timestamp) -> bool {
        let is_due = now < self.notifies_until
            && self.notifications_left > 0
            && self.notified.insert(peer.clone());
        if is_due {
            self.notifications_left -= 1;
            self.to_notify.push(peer.clone());
        }
        is_due
    }

    /// The peers to send a request now.
    pub(crate) fn take_to_notify(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.to_notify)
    }
}

enum Outcome {
    Pending(Step),
    Refused,
    /// Neither a reply nor enough refusals have come, so the timeout decides.
    Silent,
}

impl Asking {
    fn step(&mut self, inputs: &CheckInputs, interval: Duration, now: Timestamp) -> Outcome {
        let mut left = inputs.addrs.clone();
        left.retain(|addr| !self.refused.contains(addr));
        let have_all_refused = left.is_empty() && !inputs.addrs.is_empty();
        let is_refusing = have_all_refused || self.has_progressed;
        // Hosts limit their ICMP messages, so a repetition after silence waits longer (rule R1).
        let due = self.asked_at
            + if is_refusing { inputs.patience } else { inputs.patience + interval / 2 };
        if now < due {
            return Outcome::Pending(Step::Wait(due));
        }
        if have_all_refused && self.requests >= MIN_REQUESTS {
            return Outcome::Refused;
        }
        if !is_refusing && self.requests >= MAX_REQUESTS {
            return Outcome::Silent;
        }
        self.requests = self.requests.saturating_add(1);
        (self.asked_at, self.has_progressed) = (now, false);
        Outcome::Pending(Step::Ask(if have_all_refused { inputs.addrs.clone() } else { left }))
    }
}
