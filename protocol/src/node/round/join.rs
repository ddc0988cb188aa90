//! Connects [`Join`] to the node: passes on what the driver reports about the seeds, sends the
//! requests that it chooses, and reports its progress (rules P2 and P14).

use std::net::SocketAddr;

use rand::rngs::StdRng;

use crate::event::Notice;
use crate::id::NodeId;
use crate::join::{
    Inputs, Join, JoinStage, RangeReply, Requests, SeedFacts, SyncObstacle, has_just_started,
};
use crate::message::Header;
use crate::node::exchange::Purpose;
use crate::node::inspector::Inspector;
use crate::node::timers::Timer;
use crate::node::transfers::has_stalled;
use crate::node::{Node, Target, View};
use crate::time::Timestamp;

impl Node {
    /// Sets the addresses at which the node looks for its cluster, replacing any earlier ones.
    ///
    /// The node does not resolve the names in [`Config::seeds`](crate::Config::seeds), so call
    /// this at startup and whenever their addresses change. The list may include the node's own
    /// address. If the node has no live peer, it contacts the seeds in the next
    /// [`handle_timeout`](Self::handle_timeout), which becomes due immediately.
    pub fn set_seed_addrs(&mut self, addrs: Vec<SocketAddr>) {
        let has_changed = self.join.seeds.set(addrs);
        // With names, a new address is only another way to the same seed.
        if has_changed && self.config.seeds.is_empty() {
            self.join.record_new_seeds();
        }

        if self.members.live() == 0 {
            self.timers.lower(Timer::Join, self.now);
        }
    }

    /// Returns those of the current seed addresses that have replied at least once.
    pub fn responding_seeds(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.join.seeds.replied.keys().copied()
    }

    /// Replaces the seed names in [`Node::config`] and [`Node::snapshot`].
    ///
    /// The node does not resolve names, so also pass their addresses to [`Node::set_seed_addrs`].
    pub fn set_seed_names(&mut self, seeds: Vec<String>) {
        if seeds != self.config.seeds {
            self.join.record_new_seeds();
        }

        self.published.seeds = seeds.as_slice().into();
        self.config.seeds = seeds;
    }

    /// Sets the [seed addresses](Node::set_seed_addrs) that [`Node::is_synced`] does not wait for.
    ///
    /// A seed that does not reply delays syncing by up to six gossip intervals. Use this for
    /// addresses that refuse connections, have no route, or are only guesses. They are still
    /// contacted. Each call replaces the previous list, which is empty by default.
    pub fn set_optional_seed_addrs(&mut self, addrs: Vec<SocketAddr>) {
        self.update_seeds(|join| join.seeds.optional = addrs.into_iter().collect());
    }

    /// Reports what only the driver can find out about the seeds, replacing any earlier facts.
    ///
    /// Call this if a name may be unresolved, if some seeds are stored peers, or if the transport
    /// can detect closed ports.
    pub fn set_seed_facts(&mut self, facts: SeedFacts) {
        self.update_seeds(|join| join.seeds.facts = facts);
    }

    /// Applies a change that may end the wait for a seed.
    fn update_seeds(&mut self, change: impl FnOnce(&mut Join)) {
        let was_waiting = self.join.awaits_seed();
        change(&mut self.join);
        if was_waiting && !self.join.awaits_seed() {
            self.timers.lower(Timer::Join, self.now);
        }
    }

    /// Returns whether all seed addresses lead to this node, so that it has no cluster to join.
    ///
    /// This is also the case if no [seed addresses](Node::set_seed_addrs) are set. An address of
    /// another host that loops back to this node may be a load balancer, so it only counts after
    /// further requests have found no other node there.
    pub fn is_its_only_seed(&self) -> bool {
        self.join.seeds.lead_only_here(self.join_inputs())
    }

    /// Returns whether a message to `target` should use a new connection, even if one is open.
    ///
    /// On a connection-oriented transport, check this for each [`Transmit`](crate::Transmit). It is
    /// `true` for seeds that may be load balancers, and for some retries of unresponsive seeds. If
    /// a driver ignores it, parts of a cluster that share only such a seed may not find each other.
    pub fn wants_fresh_dial(&self, target: &Target) -> bool {
        self.join.seeds.wants_fresh_dial(target, self.join_inputs())
    }

    /// Starts one exchange with the node at `addr`, without making it a seed.
    ///
    /// A lost request is not retried, so repeat the call until [`Node::responder_at`] reports a
    /// reply. Nothing is sent to an address of this node, or of a family that it cannot use.
    pub fn contact(&mut self, addr: SocketAddr, now: Timestamp) {
        self.advance(now);
        self.join.contacts.record_request(addr, self.config.gossip_interval, now);

        if self.own.addresses.can_use(&addr) {
            self.gossip_with(Target::addr(addr), Purpose::Round);
        }
    }

    /// Returns the node that replied to [`Node::contact`] at `addr`, at or after `since`.
    ///
    /// Replies are kept for at least ten gossip intervals after the last call to `contact`. For an
    /// address of this node, this returns its own id.
    pub fn responder_at(&self, addr: SocketAddr, since: Timestamp) -> Option<&NodeId> {
        if self.own.addresses.is_own(&addr) {
            return Some(&self.config.node_id);
        }
        self.join.contacts.responder_at(addr, since)
    }

    /// Returns how far this node has joined its cluster, as of the last [`Node::publish`].
    ///
    /// The stage never decreases, with one exception: if the node has only reached it as its own
    /// only seed, and has received no cluster's state, replacing its seeds starts the wait again.
    pub fn join_stage(&self) -> JoinStage {
        self.join.stage()
    }

    /// Returns whether the [stage](Node::join_stage) is beyond [`JoinStage::Started`].
    ///
    /// The snapshot then contains every node and key that a seed had when it replied, except for
    /// the nodes in [`Node::incomplete_at_join`]. If no seed replies for ten gossip intervals, or
    /// all seeds have just started, any other peer takes their place.
    pub fn has_caught_up(&self) -> bool {
        self.join_stage() > JoinStage::Started
    }

    /// Returns whether the [stage](Node::join_stage) is at least [`JoinStage::Ready`].
    pub fn is_ready(&self) -> bool {
        self.join_stage() >= JoinStage::Ready
    }

    /// Returns whether the [stage](Node::join_stage) is [`JoinStage::Synced`].
    ///
    /// Unlike [`Node::has_caught_up`], this never gives up on a state, except that of a dead node
    /// which exceeds this node's limits.
    pub fn is_synced(&self) -> bool {
        self.join_stage() >= JoinStage::Synced
    }

    /// Returns whether this node has waited in vain for a running cluster, and started a new one.
    ///
    /// That takes at least six gossip intervals.
    pub fn has_bootstrapped(&self) -> bool {
        self.join.catch_up.has_bootstrapped()
    }

    /// Returns the nodes whose state was missing when this node [caught up](Node::has_caught_up).
    ///
    /// A state is listed if it exceeded the limits or its transfer had stalled. The list is usually
    /// empty, and is not updated when the states arrive later.
    pub fn incomplete_at_join(&self) -> &[NodeId] {
        self.join.catch_up.incomplete()
    }

    /// Contacts seeds between rounds, while this node has no live peer or is waiting to be synced.
    pub(in crate::node) fn continue_join(&mut self) {
        if let Some(voucher) = self.join.voucher_to_ask(&self.members) {
            self.ask(&voucher, Purpose::Round);
        }

        let (join, inputs, rng) = self.split_join();
        let requests = join.poll(inputs, rng);
        self.send_join_requests(requests, Timer::Join);
    }

    /// Sends the next request to each seed address that may be a load balancer.
    pub(in crate::node) fn continue_trials(&mut self) {
        let (join, inputs, _) = self.split_join();
        let requests = join.poll_trials(inputs);
        self.send_join_requests(requests, Timer::Trial);
    }

    fn send_join_requests(&mut self, requests: Requests, timer: Timer) {
        if let Some(member) = requests.member {
            self.ask(&member, Purpose::Round);
        }
        for addr in requests.addrs {
            self.gossip_with(Target::addr(addr), Purpose::Round);
        }
        if let Some(due) = requests.due {
            self.timers.set(timer, due);
        }
    }

    /// Records that this node received its own request `from` an address, after sending it to
    /// `addr` at `asked_at` (rule P7).
    pub(in crate::node) fn record_loop(
        &mut self,
        addr: SocketAddr,
        from: SocketAddr,
        asked_at: Timestamp,
    ) {
        let (join, inputs, rng) = self.split_join();
        let found = join.record_loop(addr, from, asked_at, inputs, rng);

        self.own.addresses.record_loop(addr, found.until);
        if let Some(due) = found.trial_due {
            self.timers.lower(Timer::Trial, due);
        }
    }

    /// Records the reply to a request about a range of node ids, if all its parts have arrived.
    pub(in crate::node) fn record_range(&mut self, header: &Header<'_>) {
        let Some(request) = self.exchanges.get(header.echo) else { return };
        let is_about_range = !matches!(request.purpose, Purpose::Logs | Purpose::Leave);
        if is_about_range && request.reply.is_complete() {
            let reply = RangeReply {
                start: &request.start,
                end: request.end.as_deref(),
                asked_at: request.reply.started,
                has_more: !request.reply.is_exhaustive(),
                is_provisional: has_just_started(header.sender.heartbeat),
            };
            self.join.catch_up.record_range(&header.sender.node_id, reply, &self.members, self.now);
        }
    }

    /// Ends the current pass if nothing is still arriving. Called before each publication.
    pub(in crate::node) fn review_catch_up(&mut self) {
        // A pass cannot end while it is unclear whether its members are alive (rule D13).
        if self.liveness.may_call_roll() && self.join.catch_up.knows_members() {
            self.timers.lower(Timer::RollCall, self.now);
        }

        let Node { config, link, now, own, members, liveness, .. } = self;
        let view = View { config, link: *link, now: *now, own, members };
        let has_stalled = |transfer: &_| has_stalled(transfer, view.config, liveness, view.now);
        let inputs = view.join_inputs(self.out.counters.rounds);
        let Some(end) = self.join.review_pass(has_stalled, inputs) else { return };

        if !end.given_up.is_empty() {
            self.out.notify(Notice::SeedsSilent { addrs: end.given_up });
        }
        if end.is_poll_due {
            self.timers.lower(Timer::Join, self.now);
        }
    }

    pub(in crate::node) fn join_inputs(&self) -> Inputs<'_> {
        self.view().join_inputs(self.out.counters.rounds)
    }

    /// Borrows [`Join`] together with what it reads, and the random number generator.
    pub(in crate::node) fn split_join(&mut self) -> (&mut Join, Inputs<'_>, &mut StdRng) {
        let Node { config, link, now, own, members, .. } = self;
        let view = View { config, link: *link, now: *now, own, members };
        (&mut self.join, view.join_inputs(self.out.counters.rounds), &mut self.rng)
    }
}

impl<'a> View<'a> {
    fn join_inputs(self, rounds: u64) -> Inputs<'a> {
        let View { config, link, now, own, members } = self;
        let (addresses, heartbeat) = (&own.addresses, own.identity.heartbeat);
        Inputs { config, link, members, addresses, heartbeat, rounds, now }
    }
}

impl Inspector<'_> {
    /// Explains why the node is not synced.
    pub fn sync_obstacle(self) -> SyncObstacle {
        self.node.join.catch_up.obstacle(&self.node.members)
    }

    /// Returns the addresses of the other seeds from which the node is still waiting for a reply.
    pub fn silent_seeds(self) -> Vec<SocketAddr> {
        self.node.join.seeds.silent(self.node.join_inputs()).copied().collect()
    }

    /// Returns whether the node has caught up with peers, and not merely as its own only seed.
    pub fn has_cluster_state(self) -> bool {
        self.node.join.catch_up.stage() >= JoinStage::CaughtUp
    }

    /// Returns whether the node still looks for a member at `addr` that it has removed as untrusted.
    pub fn has_untrusted_member_at(self, addr: &SocketAddr) -> bool {
        self.node.join.contacts.has_untrusted_at(addr)
    }
}
