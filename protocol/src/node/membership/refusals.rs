//! Feeds [`Refusals`](crate::liveness::Refusals) with what transports and peers say, and carries out
//! its steps (rules R1 to R5).

use std::net::SocketAddr;

use rand::RngExt;

use crate::digest::{Digest, Layout};
use crate::id::NodeId;
use crate::liveness::{CheckInputs, Hint, Step, is_refused};
use crate::members::Member;
use crate::message::Header;
use crate::node::exchange::Purpose;
use crate::node::timers::Timer;
use crate::node::view::Machines;
use crate::node::{Node, Target};
use crate::snapshot::NodeStatus;
use crate::time::Timestamp;
use crate::tuning::{LEAST_PATIENCE, NOTIFIED_AT_ONCE};

impl Node {
    /// Handles the network's answer that nobody listens at `addr`, where a message for the member
    /// `node_id` was sent: an ICMP "port unreachable", or a refused connection. Do not call it for
    /// any other failure. The answer may be forged, so the node checks it.
    pub fn handle_refusal(&mut self, node_id: &str, addr: SocketAddr, now: Timestamp) {
        self.advance(now);
        self.record_hint(self.members.index(node_id), Hint::Refusal(addr));
    }

    /// Handles a broken connection to the member `node_id`. That proves nothing, but this node
    /// checks the member at once.
    pub fn handle_connection_loss(&mut self, node_id: &str, now: Timestamp) {
        self.advance(now);
        self.record_hint(self.members.index(node_id), Hint::Doubt);
    }

    /// Records a hint about the member at this index.
    fn record_hint(&mut self, index: Option<usize>, hint: Hint) {
        let Some((node_id, member)) = index.and_then(|index| self.members.nth_mut(index)) else {
            return;
        };
        // Where many members cannot be reached, a refusal from one that was not recently heard
        // directly is no surprise (rule P7).
        let may_answer =
            || !self.partners.is_restricted() || member.contact.reach.is_connected(self.now);
        if member.is_live()
            && (member.check.is_some() || may_answer())
            && self.liveness.refusals.record_hint(node_id, member, hint, self.now)
        {
            self.timers.lower(Timer::Refusals, self.now);
        }
    }

    /// Takes the hints from the cells of a member's request, and notifies the member of any recent
    /// refusal.
    pub(in crate::node) fn record_hints(
        &mut self,
        layout: &Layout,
        digest: &Digest<'_>,
        header: &Header<'_>,
    ) {
        let cells = &digest.heartbeats.cells;
        let Some((peer, sender)) = self.members.get_key_value(&header.sender.node_id) else {
            return;
        };
        if cells.is_empty() || sender.incarnation != header.sender.incarnation {
            return;
        }
        if self.liveness.refusals.notify(peer, self.now) {
            self.timers.lower(Timer::Refusals, self.now);
        }
        for (position, cell) in (0_u32..).zip(cells) {
            if let Some(hint) = Hint::of(*cell)
                && !layout.is_sender(position)
                && let Some(place) = layout.place(position)
            {
                self.record_hint(self.members.index_at(layout.set(), place), hint);
            }
        }
    }

    /// A message from a proved address shows that its sender lives, whatever has refused.
    pub(in crate::node) fn disprove_refusal(&mut self, header: &Header<'_>, is_reply: bool) {
        let node_id = &*header.sender.node_id;
        let Some(member) = self.members.get_mut(node_id) else { return };
        if member.check.is_none() || member.incarnation != header.sender.incarnation {
            return;
        }
        let was_closed = member.status == NodeStatus::Dead && is_refused(member);
        let request = self.exchanges.get(header.echo).filter(|_| is_reply);
        let requested_at = request.map(|request| request.reply.started);
        self.liveness.refusals.record_message(member, requested_at, self.now);
        if was_closed && self.liveness.is_recent(member, self.now) {
            self.members.set_status(node_id, NodeStatus::Alive);
            self.out.dirty.insert(NodeId::from(node_id));
        }
    }

    /// Advances all open checks, and tells peers what they have found.
    pub(in crate::node) fn check_refusals(&mut self) {
        let open = self.liveness.refusals.take_open();
        let members = open.iter().filter_map(|node_id| self.members.get(node_id));
        let refused = members.filter(|member| member.is_live() && is_refused(member)).count();
        let is_alone = refused == self.members.live();
        for node_id in open {
            self.advance_check(node_id, is_alone);
        }
        let (view, Machines { liveness, partners, rng, .. }) = self.split();
        if liveness.refusals.take_unsent_change(view.now) {
            for peer in partners.for_push(view, NOTIFIED_AT_ONCE, rng) {
                if !view.members.get(peer).is_some_and(is_refused) {
                    liveness.refusals.notify(peer, view.now);
                }
            }
        }
        for peer in self.liveness.refusals.take_to_notify() {
            self.ask(&peer, Purpose::Round);
        }
    }

    fn advance_check(&mut self, node_id: NodeId, is_alone: bool) {
        let Some(inputs) =
            self.members.get(&node_id).map(|member| self.check_inputs(member, is_alone))
        else {
            return;
        };
        let Some(member) = self.members.get_mut(&node_id) else { return };
        match self.liveness.refusals.step(&node_id, member, &inputs, self.now) {
            Step::Wait(due) => self.timers.lower(Timer::Refusals, due),
            Step::Ask(addrs) => {
                self.ask_briefly(&node_id, &addrs);
                self.timers.lower(Timer::Refusals, self.now + inputs.patience);
            }
            Step::Dead => self.mark_dead(node_id),
        }
    }

    fn check_inputs(&self, member: &Member, is_alone: bool) -> CheckInputs {
        let contact = &member.contact;
        let mut addrs = self.own.addresses.usable(contact.addrs()).to_vec();
        // A member that was last heard from elsewhere is behind a gateway, or has moved. Refusals
        // at its announced addresses then say nothing.
        let heard_at = contact.path.map(|path| path.remote).filter(|addr| !addrs.contains(addr));
        addrs.extend(heard_at);
        // A member's first sample has a handshake in it, often at a busy start. It would stay in the
        // smoothed time for long, and for good if the two no longer gossip.
        let recent = contact.round_trip.min(contact.last_round_trip);
        let recent = recent.filter(|_| contact.reach.is_connected(self.now));
        let round_trip = self.exchanges.round_trip_to(recent);
        let patience = LEAST_PATIENCE + round_trip + self.liveness.health.lateness();
        CheckInputs { addrs, patience, is_alone }
    }

    /// Sends a member the shortest request, for its own log, at one of these addresses.
    fn ask_briefly(&mut self, node_id: &str, addrs: &[SocketAddr]) {
        let Some(usual) = self.view().target(node_id) else { return };
        let target = Target {
            addrs: usual.addrs.iter().copied().filter(|addr| addrs.contains(addr)).collect(),
            last_path: usual.last_path.filter(|path| addrs.contains(&path.remote)),
            node_id: usual.node_id,
        };
        let (set, nonce) = (self.member_set(), self.rng.random());
        if (target.last_path.is_some() || !target.addrs.is_empty())
            && let Some(log) = self.view().requested_log(&set, node_id, nonce)
        {
            let options = self.request_options(Some(node_id), self.view().token_of(&target));
            self.request_logs(&target, &set, nonce, &[log], options, usize::MAX);
        }
    }
}
