//! Connects the detection of closed ports to the node (rules R1 to R3).
//!
//! A *refusal* is a host's report that a port is closed. Like a broken connection or a peer's
//! report that a member is dead, it is only a [`Hint`]. It starts a
//! [check](crate::liveness::Check), whose requests this module sends, and whose result it applies.

use std::net::SocketAddr;

use crate::digest::{Cell, Digest, Layout};
use crate::id::NodeId;
use crate::liveness::{Hint, Paths, is_refused};
use crate::members::Member;
use crate::message::Header;
use crate::node::exchange::Purpose;
use crate::node::timers::Timer;
use crate::node::view::Machines;
use crate::node::{Node, Target};
use crate::time::Timestamp;
use crate::tuning::NOTIFICATION_FANOUT;

impl Node {
    /// Reports that a message for the member `node_id` found the port at `addr` closed.
    ///
    /// Call this for a refused connection, or an ICMP "port unreachable" from the destination host.
    /// Do not call it for the same error from a router, or for any other failure.
    ///
    /// The report may be forged, so the node verifies it with requests of its own. It can then mark
    /// a crashed member dead without waiting for a timeout, unless
    /// [`detect_closed_ports`](crate::Config::detect_closed_ports) is off.
    pub fn handle_refusal(&mut self, node_id: &str, addr: SocketAddr, now: Timestamp) {
        self.advance(now);
        self.record_hint(node_id, Hint::Refusal(addr));
    }

    /// Reports that a connection to the member `node_id` broke.
    ///
    /// This alone never marks the member dead, but makes the node check immediately whether its
    /// port is closed; see [`Node::handle_refusal`].
    pub fn handle_connection_loss(&mut self, node_id: &str, now: Timestamp) {
        self.advance(now);
        self.record_hint(node_id, Hint::Doubt);
    }

    /// Passes a hint from the transport to the member's check.
    fn record_hint(&mut self, node_id: &str, hint: Hint) {
        // A member that has left is expected to stop, but its transfers need another source.
        if self.members.get(node_id).is_some_and(Member::has_left) {
            self.replace_source(&NodeId::from(node_id));
            return;
        }

        let Node { members, liveness, partners, now, .. } = self;
        let Some(index) = members.index(node_id) else { return };
        let Some((node_id, member)) = members.nth_mut(index) else { return };
        let is_due = liveness.record_hint(node_id, member, hint, partners.is_restricted(), *now);
        if is_due {
            self.timers.lower(Timer::Refusals, self.now);
        }
    }

    /// Records which members a peer's request reports as dead or possibly dead.
    pub(in crate::node) fn record_hints(
        &mut self,
        layout: &Layout,
        digest: &Digest<'_>,
        header: &Header<'_>,
    ) {
        let Node { members, liveness, partners, now, .. } = self;
        let Some((peer, sender)) = members.get_key_value(&header.sender.node_id) else { return };
        if digest.heartbeats.cells.is_empty() || sender.incarnation != header.sender.incarnation {
            return;
        }

        let peer = peer.clone();
        let is_restricted = partners.is_restricted();
        let is_due = liveness.record_cells(&peer, layout, digest, members, is_restricted, *now);
        if is_due {
            self.timers.lower(Timer::Refusals, self.now);
        }
        self.record_accusations(layout, digest);
    }

    /// Stops implying heartbeats for the live members that a digest reports as not alive (rule D14).
    ///
    /// A check cannot do that, because it gives up if its refusals wait in the member's queue.
    fn record_accusations(&mut self, layout: &Layout, digest: &Digest<'_>) {
        let cells = (0_u32..).zip(&digest.heartbeats.cells);
        let accused = cells
            .filter(|(position, cell)| **cell == Cell::NotAlive && !layout.is_sender(*position))
            .filter_map(|(position, _)| layout.place(position));

        // A peer that is returning from an outage accuses everyone, including this node.
        let is_own = |place| {
            layout.set().get(place).is_some_and(|member| member.node_id == self.config.node_id)
        };
        if accused.clone().any(is_own) {
            return;
        }

        for place in accused {
            let Some(index) = self.members.index_at(layout.set(), place) else { continue };
            if let Some((_, member)) = self.members.nth_mut(index)
                && member.is_live()
            {
                member.contact.accused_heartbeat = Some(member.vitals.heartbeat());
            }
        }
    }

    /// Passes a message from a validated address to the check of its sender, if there is one.
    pub(in crate::node) fn record_answer(&mut self, header: &Header<'_>, is_reply: bool) {
        let node_id = &*header.sender.node_id;
        let Some(member) = self.members.get_mut(node_id) else { return };
        if member.check.is_none() || member.incarnation != header.sender.incarnation {
            return;
        }

        let request = if is_reply { self.exchanges.get(header.echo) } else { None };
        let requested_at = request.map(|request| request.reply.started);
        if is_refused(member) {
            self.timers.lower(Timer::Refusals, self.now);
        }

        let status = self.liveness.record_answer(member, requested_at, self.now);
        let has_changed = self.members.set_status(node_id, status);
        if has_changed {
            self.out.dirty.insert(NodeId::from(node_id));
        }
    }

    /// Advances all open checks, and notifies peers of their results.
    pub(in crate::node) fn check_refusals(&mut self) {
        let usable_addrs =
            |member: &Member| self.own.addresses.usable(member.contact.addrs()).to_vec();
        let paths =
            Paths { usable_addrs: &usable_addrs, round_trip: self.exchanges.round_trip_to(None) };
        let actions = self.liveness.poll_checks(&mut self.members, &paths, self.now);
        self.timers.lower(Timer::Refusals, actions.due);

        for (node_id, addrs) in &actions.ask {
            self.send_check_request(node_id, addrs);
        }
        for node_id in &actions.refused {
            self.replace_source(node_id);
        }
        for node_id in actions.dead {
            self.mark_dead(node_id);
        }

        let (view, Machines { liveness, partners, rng, .. }) = self.split();
        let drawn = if actions.has_new_findings {
            partners.between_rounds(view, NOTIFICATION_FANOUT, rng)
        } else {
            Vec::new()
        };
        for peer in liveness.peers_to_notify(&drawn, view.members, view.now) {
            self.ask(&peer, Purpose::Round);
        }
    }

    /// Sends a member the smallest possible request, using only these addresses.
    fn send_check_request(&mut self, node_id: &str, addrs: &[SocketAddr]) {
        let Some(usual) = self.view().target(node_id) else { return };
        let target = Target {
            addrs: usual.addrs.iter().copied().filter(|addr| addrs.contains(addr)).collect(),
            last_path: usual.last_path.filter(|path| addrs.contains(&path.remote)),
            node_id: usual.node_id,
        };

        if target.last_path.is_some() || !target.addrs.is_empty() {
            self.request_own_log(node_id, &target);
        }
    }
}
