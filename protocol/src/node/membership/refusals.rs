//! Passes refusals and the cells of peers to the [checks](crate::liveness::Check), and sends what
//! they return (rules R1 to R3).

use std::net::SocketAddr;

use crate::digest::{Digest, Layout};
use crate::id::NodeId;
use crate::liveness::{Hint, Paths, is_refused};
use crate::members::Member;
use crate::message::Header;
use crate::node::exchange::Purpose;
use crate::node::timers::Timer;
use crate::node::view::Machines;
use crate::node::{Node, Target};
use crate::time::Timestamp;
use crate::tuning::NOTIFIED_AT_ONCE;

impl Node {
    /// Handles a host's answer that nobody listens at `addr`, where a message for the member
    /// `node_id` was sent: an ICMP "port unreachable", or a refused connection. Do not call it for
    /// the same answer from a router, or for any other failure. The answer may be forged, so the node
    /// checks it.
    pub fn handle_refusal(&mut self, node_id: &str, addr: SocketAddr, now: Timestamp) {
        self.advance(now);
        self.record_hint(node_id, Hint::Refusal(addr));
    }

    /// Handles a broken connection to the member `node_id`. That proves nothing, but this node
    /// checks the member at once.
    pub fn handle_connection_loss(&mut self, node_id: &str, now: Timestamp) {
        self.advance(now);
        self.record_hint(node_id, Hint::Doubt);
    }

    fn record_hint(&mut self, node_id: &str, hint: Hint) {
        // A member that has left needs no check: its end is expected.
        if self.members.get(node_id).is_some_and(Member::has_left) {
            return self.replace_source(&NodeId::from(node_id));
        }
        let Node { members, liveness, partners, now, .. } = self;
        if let Some((node_id, member)) =
            members.index(node_id).and_then(|index| members.nth_mut(index))
            && liveness.record_hint(node_id, member, hint, partners.is_restricted(), *now)
        {
            self.timers.lower(Timer::Refusals, self.now);
        }
    }

    /// Takes the hints from the cells of a member's request.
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
        if liveness.record_cells(&peer, layout, digest, members, is_restricted, *now) {
            self.timers.lower(Timer::Refusals, self.now);
        }
    }

    /// Passes a message from a proved address to the check of its sender, if there is one.
    pub(in crate::node) fn record_answer(&mut self, header: &Header<'_>, is_reply: bool) {
        let node_id = &*header.sender.node_id;
        let Some(member) = self.members.get_mut(node_id) else { return };
        if member.check.is_none() || member.incarnation != header.sender.incarnation {
            return;
        }
        let request = self.exchanges.get(header.echo).filter(|_| is_reply);
        let requested_at = request.map(|request| request.reply.started);
        if is_refused(member) {
            self.timers.lower(Timer::Refusals, self.now);
        }
        let status = self.liveness.record_answer(member, requested_at, self.now);
        if self.members.set_status(node_id, status) {
            self.out.dirty.insert(NodeId::from(node_id));
        }
    }

    /// Advances all open checks, and tells peers what they have found.
    pub(in crate::node) fn check_refusals(&mut self) {
        let usable_addrs =
            |member: &Member| self.own.addresses.usable(member.contact.addrs()).to_vec();
        let paths =
            Paths { usable_addrs: &usable_addrs, round_trip: self.exchanges.round_trip_to(None) };
        let actions = self.liveness.poll_checks(&mut self.members, &paths, self.now);
        self.timers.lower(Timer::Refusals, actions.due);
        actions.ask.iter().for_each(|(node_id, addrs)| self.ask_briefly(node_id, addrs));
        actions.refused.iter().for_each(|node_id| self.replace_source(node_id));
        actions.dead.into_iter().for_each(|node_id| self.mark_dead(node_id));
        let (view, Machines { liveness, partners, rng, .. }) = self.split();
        let drawn = actions.has_news.then(|| partners.between_rounds(view, NOTIFIED_AT_ONCE, rng));
        for peer in liveness.peers_to_notify(&drawn.unwrap_or_default(), view.members, view.now) {
            self.ask(&peer, Purpose::Round);
        }
    }

    /// Sends a member the shortest request, for its own log, at one of these addresses.
    fn ask_briefly(&mut self, node_id: &str, addrs: &[SocketAddr]) {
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
