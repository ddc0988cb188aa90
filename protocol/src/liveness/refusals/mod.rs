//! Detects crashes from closed ports, without waiting for a timeout (rules R1 to R3).
//!
//! The host of a crashed process immediately reports that its port is closed. Such a *refusal* can
//! also be forged, come from a firewall, or follow a graceful leave. It is therefore only a
//! [`Hint`], which starts a [`Check`]: a few requests to the member. If these are refused too,
//! **the member is dead once it has had time to reply, a peer also reports it as dead (*accuses*
//! it), and none of its data is still arriving.** An accusation alone only starts a check.
//!
//! ```text
//! A ── requests ──► X: "nobody listens"     A: X is refused, and "not alive" in A's digests
//! A ── digest ────► B and five others       B reads that, and asks X itself
//! B ── requests ──► X: "nobody listens"     B: refused, and accused by A: dead. B tells six peers
//! ```
//!
//! Each check is stored in its member. This module takes hints, messages and the time, and returns
//! [`Actions`].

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
use crate::tuning::{INITIAL_ROUND_TRIP, MAX_ROUND_TRIP, MIN_REPLY_TIMEOUT};

pub(crate) use check::{Check, Hint};
use check::{Inputs, Step};
use notify::Notifications;

/// The maximum number of checks per round that find no closed port.
///
/// Each may need a handshake, and any peer can trigger them.
const CHECKS_PER_ROUND: usize = 8;

/// Returns whether all addresses of a member have refused, and nothing has shown since that it is
/// alive.
pub(crate) fn is_refused(member: &Member) -> bool {
    matches!(member.check.as_deref(), Some(Check::Refused(..)))
}

/// The addresses and the latency that checks use for their requests.
pub(crate) struct Paths<'a> {
    /// The advertised addresses of a member to which this node can send.
    pub(crate) usable_addrs: &'a dyn Fn(&Member) -> Vec<SocketAddr>,
    /// The smoothed round-trip time over all peers.
    pub(crate) round_trip: Duration,
}

/// The actions that the node must take after advancing its checks.
#[derive(Debug)]
pub(crate) struct Actions {
    /// Send each of these members a small request, at one of the given addresses.
    pub(crate) ask: Vec<(NodeId, Vec<SocketAddr>)>,
    /// These members have just refused, so their transfers need other sources.
    pub(crate) refused: Vec<NodeId>,
    /// Mark these members dead.
    pub(crate) dead: Vec<NodeId>,
    /// This node's digests have changed. Pass some random peers to [`Liveness::peers_to_notify`].
    pub(crate) has_new_findings: bool,
    /// When to poll again, unless a hint comes first.
    pub(crate) due: Timestamp,
}

/// The checks of one node, and the peers that it notifies of their results.
#[derive(Clone, Debug)]
pub(super) struct Refusals {
    /// The setting `detect_closed_ports`.
    is_enabled: bool,
    interval: Duration,
    /// The members whose checks need polling. Almost always empty. Outdated entries are dropped by
    /// the next poll.
    open: BTreeSet<NodeId>,
    /// How many more checks this round allows.
    checks_left: usize,
    notifications: Notifications,
}

impl Refusals {
    pub(super) fn new(config: &Config) -> Refusals {
        Refusals {
            is_enabled: config.detect_closed_ports,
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
    /// Records a hint about a member, and starts a check if appropriate.
    ///
    /// Returns whether [`Liveness::poll_checks`] is due.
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
        if !refusals.is_enabled || !member.is_live() || is_elsewhere {
            return false;
        }

        if let Some(Check::Ignored { until }) = member.check.as_deref()
            && *until <= now
        {
            member.check = None;
        }

        // If many members are unreachable (`is_restricted`), refusals are normal for those that
        // have not sent a direct message recently (rule P7).
        let may_answer = !is_restricted || member.contact.reach.is_connected(now);
        let begins = member.check.is_none() && may_answer && refusals.checks_left > 0;
        if begins {
            refusals.checks_left -= 1;
            refusals.open.insert(node_id.clone());
            member.check = Some(Box::new(Check::new(now)));
        }

        let Some(check) = member.check.as_deref_mut() else { return false };
        let has_changed = check.record_hint(hint, refusals.interval, now);
        has_changed || begins
    }

    /// Records the accusations and doubts in the digest of a `peer`'s request.
    ///
    /// Returns whether [`Liveness::poll_checks`] is due.
    pub(crate) fn record_cells(
        &mut self,
        peer: &NodeId,
        layout: &Layout,
        digest: &Digest<'_>,
        members: &mut Members,
        is_restricted: bool,
        now: Timestamp,
    ) -> bool {
        // A reply cannot carry this node's own findings, so the peer may need a request in return.
        let mut is_due = self.refusals.notifications.queue(peer, now);

        for (position, cell) in (0_u32..).zip(&digest.heartbeats.cells) {
            let is_hint = *cell == Cell::NotAlive || cell.is_doubted();
            if !is_hint || layout.is_sender(position) {
                continue;
            }
            let Some(place) = layout.place(position) else { continue };
            let Some(index) = members.index_at(layout.set(), place) else { continue };
            let Some((node_id, member)) = members.nth_mut(index) else { continue };
            if !member.is_live() {
                continue;
            }

            // `NotAlive` also covers members that have left. A peer that has more of the member's
            // log, or is fetching more, may have seen a leave that this node has not.
            let listed = digest.versions.listed.iter().find(|log| log.position == position);
            let is_peer_ahead =
                listed.is_some_and(|log| log.version > member.version() || log.progress.is_some());
            let accuses = *cell == Cell::NotAlive && !is_peer_ahead;

            let hint = if accuses { Hint::Accusation } else { Hint::Doubt };
            is_due |= self.record_hint(node_id, member, hint, is_restricted, now);
        }
        is_due
    }

    /// Records a message from a member's validated address, and returns the status to assign to it.
    ///
    /// For a reply, `requested_at` is when its request was sent.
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

    /// Advances all open checks, and returns the resulting actions.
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
            has_new_findings: false,
            due: Timestamp::MAX,
        };
        let is_only_peer = members.live() == 1;
        let interval = self.refusals.interval;

        // Each check is taken out of its member, and put back if it is still needed.
        for node_id in std::mem::take(&mut self.refusals.open) {
            let Some(member) = members.get_mut(&node_id) else { continue };
            let Some(mut check) = member.check.take() else { continue };
            let is_asking = matches!(*check, Check::Asking(..));
            if !member.is_live() || matches!(*check, Check::Ignored { .. }) {
                // Cancel the requests, but keep a result: it governs the member's revival.
                member.check = (!is_asking).then_some(check);
                continue;
            }

            let inputs = self.check_inputs(&node_id, member, paths, is_only_peer, now);
            member.check = loop {
                match check.step(&inputs, interval, now) {
                    Step::Ask(addrs) => actions.ask.push((node_id.clone(), addrs)),
                    Step::Refused => {
                        tracing::debug!(node = ?node_id, "a member's port is closed");
                        // Only checks that find no closed port count towards the limit.
                        self.refusals.checks_left += 1;
                        actions.refused.push(node_id.clone());
                        actions.has_new_findings = true;
                    }
                    Step::Accuse => actions.has_new_findings = true,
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

        if actions.has_new_findings {
            self.refusals.notifications.record_change(interval, now);
        }
        actions
    }

    /// Collects the addresses and timeouts for a member's check.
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

        // If the member's last message came from another address, it has moved or is behind a
        // gateway. Refusals at its advertised addresses alone then prove nothing.
        if let Some(path) = contact.path
            && !addrs.contains(&path.remote)
        {
            addrs.push(path.remote);
        }

        // Prefer the latest round trip if it is lower. The first sample includes a handshake, often
        // during a busy start, and inflates the average for as long as few samples follow.
        let is_connected = contact.reach.is_connected(now);
        let round_trip = contact.round_trip;
        let measured =
            if is_connected { round_trip.smoothed().min(round_trip.latest()) } else { None };

        let slack = MIN_REPLY_TIMEOUT + self.lag.mean_overrun();
        Inputs {
            vitals: &member.vitals,
            heartbeat_interval: contact.interval.unwrap_or(self.refusals.interval),
            addrs,
            pause: slack + measured.unwrap_or(paths.round_trip),
            reply_timeout: slack + measured.unwrap_or(paths.round_trip.max(INITIAL_ROUND_TRIP)),
            accuse_after: is_connected.then(|| slack + measured.unwrap_or(MAX_ROUND_TRIP)),
            is_log_arriving: member.incoming.ends_with_leave() || member.is_relayed(node_id, now),
            is_only_peer,
        }
    }

    /// Returns the peers that should now be sent a request with this node's findings.
    ///
    /// These are the peers that are already queued, and the randomly `drawn` ones that are not
    /// refused themselves.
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
