//! A refusal is evidence, and silence is not (rules R1 to R3).
//!
//! The host of a crashed process answers at once that nobody listens. But such an answer can be
//! forged, come from a firewall, or follow a clean leave. So **a member that refuses is dead when it
//! has had the time to answer that its own path needs, another node says the same, and nothing of it
//! is still arriving.** A peer's word alone only makes this node ask.
//!
//! ```text
//! A ── requests ──► X: "nobody listens"     A: X is refused, and "not alive" in A's digests
//! A ── digest ────► B and five others       B reads that, and asks X itself
//! B ── requests ──► X: "nobody listens"     B: refused, and accused by A: dead. B tells six peers
//! ```
//!
//! [`Refusals`] keeps a [`Check`] in each member that it has a reason to ask. It takes hints,
//! messages and the time, and returns [`Actions`].

mod check;
mod notify;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use crate::config::Config;
use crate::digest::{Cell, Digest, Layout};
use crate::id::NodeId;
use crate::liveness::Liveness;
use crate::members::{Member, Members};
use crate::snapshot::NodeStatus;
use crate::time::Timestamp;
use crate::tuning::{CHECKS_PER_ROUND, FIRST_ROUND_TRIP, LEAST_PATIENCE, MAX_ROUND_TRIP};

pub(crate) use check::{Check, Hint};
use check::{Inputs, Step};
use notify::Notifications;

/// Whether all addresses of a member have refused, and nothing has shown since that it is alive.
pub(crate) fn is_refused(member: &Member) -> bool {
    matches!(member.check.as_deref(), Some(Check::Refused(..)))
}

/// What the rest of the node knows about the paths to its members.
pub(crate) struct Paths<'a> {
    /// The advertised addresses of a member to which this node can send.
    pub(crate) usable_addrs: &'a dyn Fn(&Member) -> Vec<SocketAddr>,
    /// The smoothed round-trip time over all peers.
    pub(crate) round_trip: Duration,
}

/// What the node has to do now.
#[derive(Debug)]
pub(crate) struct Actions {
    /// Send each of these members a short request, at one of its addresses here.
    pub(crate) ask: Vec<(NodeId, Vec<SocketAddr>)>,
    /// These members have just refused, so their transfers need other sources.
    pub(crate) refused: Vec<NodeId>,
    pub(crate) dead: Vec<NodeId>,
    /// This node's digests have changed. Pass some random peers to [`Liveness::peers_to_notify`].
    pub(crate) has_news: bool,
    /// When to poll again, unless a hint comes first.
    pub(crate) due: Timestamp,
}

/// The checks of one node, and the peers that it notifies of their results.
#[derive(Clone, Debug)]
pub(super) struct Refusals {
    is_on: bool,
    interval: Duration,
    /// The live members that are being asked, or are refused. Almost always none.
    open: BTreeSet<NodeId>,
    /// How many more checks this round allows.
    checks_left: usize,
    notifications: Notifications,
}

impl Refusals {
    pub(super) fn new(config: &Config) -> Refusals {
        Refusals {
            is_on: config.detect_closed_ports,
            interval: config.gossip_interval,
            open: BTreeSet::new(),
            checks_left: CHECKS_PER_ROUND,
            notifications: Notifications::new(),
        }
    }

    pub(super) fn start_round(&mut self, is_overloaded: bool) {
        self.checks_left = CHECKS_PER_ROUND;
        self.notifications.start_round(is_overloaded);
    }
}

impl Liveness {
    /// Records a hint about a member. True if [`Liveness::poll_checks`] is due.
    pub(crate) fn record_hint(
        &mut self,
        node_id: &NodeId,
        member: &mut Member,
        hint: Hint,
        is_restricted: bool,
        now: Timestamp,
    ) -> bool {
        let refusals = &mut self.refusals;
        let is_elsewhere = matches!(hint, Hint::Refusal(addr) if !member.contact.is_at(&addr));
        if !refusals.is_on || !member.is_live() || is_elsewhere {
            return false;
        }
        member.check.take_if(|check| matches!(**check, Check::Ignored { until } if until <= now));
        // Where many members cannot be reached, a refusal from one that was not recently heard
        // directly is no surprise (rule P7).
        let may_answer = !is_restricted || member.contact.reach.is_connected(now);
        let begins = member.check.is_none() && may_answer && refusals.checks_left > 0;
        if begins {
            refusals.checks_left -= 1;
            refusals.open.insert(node_id.clone());
            member.check = Some(Box::new(Check::new(now)));
        }
        let check = member.check.as_deref_mut();
        check.is_some_and(|check| check.record_hint(hint, refusals.interval, now)) || begins
    }

    /// Takes the hints from the cells of a `peer`'s request. True if [`Liveness::poll_checks`] is due.
    pub(crate) fn record_cells(
        &mut self,
        peer: &NodeId,
        layout: &Layout,
        digest: &Digest<'_>,
        members: &mut Members,
        is_restricted: bool,
        now: Timestamp,
    ) -> bool {
        let mut is_due = self.refusals.notifications.queue(peer, now);
        for (position, cell) in (0_u32..).zip(&digest.heartbeats.cells) {
            if (*cell == Cell::NotAlive || cell.is_doubted())
                && !layout.is_sender(position)
                && let Some(place) = layout.place(position)
                && let Some(index) = members.index_at(layout.set(), place)
                && let Some((node_id, member)) = members.nth_mut(index)
                && member.is_live()
            {
                // A peer that has more of the member's log, or is fetching more, may mean its leave.
                let listed = digest.versions.listed.iter().find(|log| log.position == position);
                let knows_more = listed
                    .is_some_and(|log| log.version > member.version() || log.progress.is_some());
                let accuses = *cell == Cell::NotAlive && !knows_more;
                let hint = if accuses { Hint::Accusation } else { Hint::Doubt };
                is_due |= self.record_hint(node_id, member, hint, is_restricted, now);
            }
        }
        is_due
    }

    /// A message has come from a member's proved address. If it is a reply, its request was sent at
    /// `requested_at`. Returns the status that the member must have now.
    pub(crate) fn record_answer(
        &self,
        member: &mut Member,
        requested_at: Option<Timestamp>,
        now: Timestamp,
    ) -> NodeStatus {
        let was_refused = member.status == NodeStatus::Dead && is_refused(member);
        if let Some(check) = member.check.as_deref_mut() {
            check.record_message(requested_at, self.refusals.interval, now);
            if member.status == NodeStatus::Alive {
                check.ask_again();
            }
        }
        if was_refused && self.is_recent(member, now) { NodeStatus::Alive } else { member.status }
    }

    /// Advances all open checks.
    pub(crate) fn poll_checks(
        &mut self,
        members: &mut Members,
        paths: &Paths<'_>,
        now: Timestamp,
    ) -> Actions {
        let mut actions = Actions {
            ask: Vec::new(),
            refused: Vec::new(),
            dead: Vec::new(),
            has_news: false,
            due: Timestamp::MAX,
        };
        let is_only_peer = members.live() == 1;
        let interval = self.refusals.interval;
        for node_id in std::mem::take(&mut self.refusals.open) {
            let Some(member) = members.get_mut(&node_id) else { continue };
            let Some(mut check) = member.check.take() else { continue };
            let is_asking = matches!(*check, Check::Asking(..));
            if !member.is_live() || matches!(*check, Check::Ignored { .. }) {
                member.check = (!is_asking).then_some(check);
                continue;
            }
            let inputs = self.check_inputs(&node_id, member, paths, is_only_peer, now);
            member.check = loop {
                match check.step(&inputs, interval, now) {
                    Step::Ask(addrs) => actions.ask.push((node_id.clone(), addrs)),
                    Step::Refused => {
                        tracing::debug!(node = ?node_id, "a member's port is closed");
                        // The limit is for checks that find nothing.
                        self.refusals.checks_left += 1;
                        actions.refused.push(node_id.clone());
                        actions.has_news = true;
                    }
                    Step::Accuse => actions.has_news = true,
                    Step::Wait(due) => {
                        actions.due = actions.due.min(due);
                        self.refusals.open.insert(node_id);
                        break Some(check);
                    }
                    Step::Dead => {
                        actions.dead.push(node_id);
                        break Some(check);
                    }
                    Step::GiveUp => break None,
                }
            };
        }
        if actions.has_news {
            self.refusals.notifications.record_change(interval, now);
        }
        actions
    }

    fn check_inputs<'a>(
        &self,
        node_id: &str,
        member: &'a Member,
        paths: &Paths<'_>,
        is_only_peer: bool,
        now: Timestamp,
    ) -> Inputs<'a> {
        let contact = &member.contact;
        let mut addrs = (paths.usable_addrs)(member);
        // A member that was last heard from elsewhere is behind a gateway, or has moved. Refusals
        // at its announced addresses then say nothing.
        let heard_at = contact.path.map(|path| path.remote).filter(|addr| !addrs.contains(addr));
        addrs.extend(heard_at);
        // A member's first sample has a handshake in it, often at a busy start. It would stay in the
        // smoothed time for long, and for good if the two no longer gossip.
        let is_connected = contact.reach.is_connected(now);
        let round_trip = contact.round_trip;
        let measured = round_trip.smoothed().min(round_trip.latest()).filter(|_| is_connected);
        let slack = LEAST_PATIENCE + self.lag.lasting();
        Inputs {
            vitals: &member.vitals,
            heartbeat_interval: contact.interval.unwrap_or(self.refusals.interval),
            addrs,
            pause: slack + measured.unwrap_or(paths.round_trip),
            patience: slack + measured.unwrap_or(paths.round_trip.max(FIRST_ROUND_TRIP)),
            accuse_after: is_connected.then(|| slack + measured.unwrap_or(MAX_ROUND_TRIP)),
            is_log_arriving: member.incoming.ends_with_leave() || member.is_relayed(node_id, now),
            is_only_peer,
        }
    }

    /// The peers to send a request now, among them those of the `drawn` ones that do not refuse.
    pub(crate) fn peers_to_notify(
        &mut self,
        drawn: &[&NodeId],
        members: &Members,
        now: Timestamp,
    ) -> Vec<NodeId> {
        let notifications = &mut self.refusals.notifications;
        for peer in drawn.iter().filter(|peer| !members.get(peer).is_some_and(is_refused)) {
            notifications.queue(peer, now);
        }
        notifications.take_queued()
    }
}
