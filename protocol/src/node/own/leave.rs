//! Sends the messages of a [departure](crate::departure), and records the replies (rule E2).
//!
//! A node that leaves or stops writes a mark to its log. It then sends the tail of the log to a few
//! peers, its *witnesses*, until enough of them confirm that they have all of it.

use rand::RngExt;

use crate::departure::{Departure, LeaveOutcome, Situation};
use crate::digest::LogState;
use crate::id::NodeId;
use crate::log::{KEY_STATUS, Mark};
use crate::members::Member;
use crate::message::GossipKind;
use crate::node::Node;
use crate::node::exchange::requests::RequestedLog;
use crate::node::exchange::send::{GossipPlan, Role};
use crate::node::exchange::{Pending, Purpose, RequestOptions};
use crate::node::receive::Context;
use crate::node::timers::Timer;
use crate::node::view::Machines;
use crate::time::Timestamp;
use crate::transfers::PeerView;

impl Node {
    /// Starts a graceful leave, so that peers list this node as left rather than dead.
    ///
    /// Keep driving the node until [`Node::leave_outcome`] returns `Some`. That happens when:
    ///
    /// - three peers that stay in the cluster, or all if there are fewer, have all of its writes;
    /// - one has them, or none is alive, and the others have been silent for two gossip intervals
    ///   and a few round trips. A node that has not [caught up](Node::has_caught_up) waits six
    ///   intervals for its seeds; or
    /// - 15 s have passed.
    ///
    /// A leave cannot be undone, and further calls have no effect. Writes now fail with
    /// [`WriteError::Left`](crate::WriteError::Left), but the node still receives the state of the
    /// others for as long as you drive it.
    pub fn leave(&mut self, now: Timestamp) {
        self.advance(now);
        if !self.has_announced_leave() {
            self.depart(Mark::Left);
        }
    }

    /// Returns the result of [`Node::leave`], or `None` if no leave has finished.
    ///
    /// Once there is a result, you can drop the node.
    pub fn leave_outcome(&self) -> Option<LeaveOutcome> {
        self.departure.as_ref().filter(|departure| departure.mark() == Mark::Left)?.outcome()
    }

    pub(in crate::node) fn has_announced_leave(&self) -> bool {
        self.departure.as_ref().is_some_and(|departure| departure.mark() == Mark::Left)
    }

    pub(super) fn depart(&mut self, mark: Mark) {
        let version = self.own.log.version();
        let interval = self.config.gossip_interval;
        self.departure = Some(Departure::new(mark, version, &self.members, interval, self.now));
        self.announce_departure(mark);
    }

    /// If this node is departing, hands over the log of its new incarnation.
    pub(in crate::node) fn restart_departure(&mut self) {
        let Some(departure) = &mut self.departure else { return };
        departure.restart(self.now);

        let mark = departure.mark();
        self.announce_departure(mark);
    }

    fn announce_departure(&mut self, mark: Mark) {
        self.own.log.set_reserved(KEY_STATUS, mark.as_str(), self.now);
        self.out.dirty.insert(self.config.node_id.clone());
        self.continue_departure();

        // These peers could count on this node as a holder of their writes, or mistake its closed
        // port after a leave for a crash (rule R2).
        let now = self.now;
        self.push_mark(|member| member.contact.reach.is_connected(now));
    }

    /// Pushes the log's last entry, the mark, to live members.
    ///
    /// A large write may keep them from receiving the entire log in time.
    fn push_mark(&mut self, is_recipient: impl Fn(&Member) -> bool) {
        let view = self.view();
        let before_mark = PeerView::at(self.own.log.version().saturating_sub(1));
        let push = |peer: &NodeId| {
            let target = view.target(peer)?;
            let tail = view.own_to_send(before_mark)?;
            let version = view.version_for(Some(peer));
            let budget = self.link.preferred_message_len;
            let push = GossipPlan::new(Role::Push, view.header(0, 0), version, vec![tail], budget);
            Some((peer.clone(), target, self.encode(peer, push)))
        };

        let recipients =
            self.members.iter().filter(|(_, member)| member.is_live() && is_recipient(member));
        let pushes: Vec<_> = recipients.filter_map(|(peer, _)| push(peer)).collect();
        for (peer, target, encoded) in pushes {
            self.send(&peer, &target, encoded);
        }
    }

    /// Ends the departure, or asks the witnesses that are due.
    pub(in crate::node) fn continue_departure(&mut self) {
        let usual_round_trip = self.exchanges.round_trip_to(None);
        // A join that has timed out ends with any reply, even one without room for the seed's log.
        let has_no_members_yet = self.members.len() == 0 && !self.join.catch_up.is_ready();
        let is_joining = (!self.join.catch_up.has_joined() || has_no_members_yet)
            && self.join.has_other_seeds(self.join_inputs());
        let is_observer = self.own.is_observer();
        let situation = Situation { is_joining, is_observer, usual_round_trip };

        let (view, Machines { departure: Some(departure), partners, rng, .. }) = self.split()
        else {
            return;
        };
        let may_answer = |member: &Member| partners.may_answer(member);
        let was_running = departure.outcome().is_none();
        let step = departure.poll(view, may_answer, situation, rng);
        let has_just_ended = was_running && departure.outcome().is_some();
        self.timers.set(Timer::Departure, step.due);

        self.own.seal(&self.config);
        for peer in &step.ask {
            self.ask_witness(peer);
        }

        // Peers that are stopping too would keep waiting for this node if they lacked its mark.
        if has_just_ended {
            self.push_mark(|member| member.incoming.has_sent_mark);
        }
    }

    /// Sends a witness the tail of this node's log, in a request for what it is still missing.
    fn ask_witness(&mut self, peer: &NodeId) {
        let set = self.member_set();
        let nonce = self.rng.random();
        let view = self.view();
        let (Some(target), Some(departure)) = (view.target(peer), &self.departure) else { return };

        // The digest names this node's log, those of its predecessors, and the witness's own, which
        // shows whether it is departing too.
        let own_id = &self.config.node_id;
        let hash = self.members.hash();
        let version = self.own.log.version();
        let own = RequestedLog {
            hash: hash.short(hash.member(own_id, &self.own.identity.incarnation), nonce),
            place: set.place_of(own_id).and_then(|place| u32::try_from(place).ok()),
            log: LogState { position: 0, version, progress: None },
        };
        let others = departure.predecessors().iter().filter(|owner| {
            self.members.get(owner).is_some_and(|member| member.is_marked() && member.is_gossiped())
        });
        let others =
            others.chain([peer]).filter_map(|owner| view.requested_log(&set, owner, nonce));
        let logs: Vec<RequestedLog> = [own].into_iter().chain(others).collect();
        let (have, layout) = RequestedLog::digest(&logs, &set, nonce);

        let token = view.token_of(&target);
        let options = RequestOptions { by_hashes: true, ..self.request_options(Some(peer), token) };
        let since = self.pushes.own_waiting_since().unwrap_or(version.saturating_sub(1));
        let tail = view.own_to_send(PeerView::at(since)).into_iter().collect();
        let budget = self.link.preferred_message_len;
        let role = Role::Request(options.window);
        let header = view.header(nonce, token.echo());
        let request = GossipPlan::new(role, header, options.version, tail, budget);
        let encoded = self.encode(peer, GossipPlan { have: Some(have), ..request });

        let mut pending = Pending::new(
            target.clone(),
            Purpose::Leave,
            options,
            String::new(),
            None,
            layout,
            self.now,
        );
        pending.own_version = self.announced_version();
        self.exchanges.open(nonce, pending);
        self.watch_exchange(nonce);
        self.send(peer, &target, encoded);
    }

    /// During a departure, records whether a message shows that its sender is responsive or complete.
    pub(in crate::node) fn record_witness(&mut self, context: &Context<'_>) {
        let Context { header, gossip, kind, is_validated, .. } = *context;
        let Some(departure) = self.departure.as_mut().filter(|it| it.outcome().is_none()) else {
            return;
        };
        // An observer does not send its log, so a reply that asks for nothing is no confirmation.
        if self.own.is_observer() {
            return;
        }

        let peer = &header.sender;
        let reply = if kind.is_reply() { gossip.have.as_ref() } else { None };
        let is_pulling = is_validated && matches!(kind, GossipKind::Pull { .. });
        if reply.is_some() || is_pulling {
            departure.record_answer(&self.members, &peer.node_id, self.now);
        }

        // A reply lists the logs of which the responder has less.
        let is_up_to_date = reply.is_some_and(|digest| digest.versions.listed.is_empty());
        if is_up_to_date
            && let Some(member) = self.members.get(&peer.node_id)
            && member.incarnation == peer.incarnation
            && let Some(request) = self.exchanges.get(header.echo)
            && request.purpose == Purpose::Leave
        {
            departure.record_complete(&peer.node_id, peer.version, request.reply.started);
        }

        self.continue_departure();
    }
}
