//! Connects the [catch-up](super::catch_up) to the seeds (rule P14).
//!
//! A new node fetches its cluster's state in *passes*. It is synced when a pass ends in which a
//! synced peer has *vouched* that there is no more to fetch. If the node finds no *elder*, a member
//! that started long before it, it bootstraps a new cluster instead.

use std::net::SocketAddr;

use rand::rngs::StdRng;

use super::catch_up::{Seed, SeedsFound, StateAtPeer, has_just_started};
use super::{Inputs, Join, JoinStage, Requests, next_poll};
use crate::digest::{Digest, Layout};
use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::message::Header;
use crate::transfers::Transfer;

/// What the node has to do after a pass.
pub(crate) struct PassEnd {
    /// The seed addresses that it has just stopped waiting for without a reply.
    pub(crate) given_up: Vec<SocketAddr>,
    /// Whether to [poll](Join::poll) immediately.
    pub(crate) is_poll_due: bool,
}

impl Join {
    /// Returns whether this node's replies may tell a peer that it is up to date.
    pub(crate) fn vouches(&self, inputs: Inputs<'_>) -> bool {
        self.catch_up.is_synced()
            || self.catch_up.vouches(
                inputs.members,
                !self.has_other_seeds(inputs),
                inputs.heartbeat,
            )
    }

    /// Tells the catch-up what the seeds have led to, so that it can decide whether to bootstrap a
    /// cluster. Called in each round.
    pub(crate) fn look_for_elders(&mut self, inputs: Inputs<'_>) {
        if self.catch_up.is_synced() {
            return;
        }

        let is_new = |seed| {
            let members = inputs.members.iter().map(|(_, member)| member);
            let mut at_seed = members.filter(|member| member.contact.is_at(seed)).peekable();
            at_seed.peek().is_some() && at_seed.all(|member| !self.catch_up.is_elder(member))
        };
        let is_seed = self.seeds.is_sought(inputs);
        let has_no_elder = |seed| is_new(seed) || (is_seed && self.seeds.is_closed(seed));
        let are_new =
            self.seeds.are_resolved(inputs) && self.seeds.others(inputs).all(has_no_elder);

        let seeds = if self.have_trials_found_no_elder(inputs) {
            SeedsFound::Itself
        } else if are_new && !self.seeds.has_open_trial() {
            SeedsFound::NewNodes
        } else {
            SeedsFound::Other
        };
        self.catch_up.start_round(inputs.members, seeds, is_seed, inputs.heartbeat, inputs.now);
    }

    /// Records the log versions in a reply: those that its digest lists, and the sender's own.
    pub(crate) fn record_listed_states(
        &mut self,
        header: &Header<'_>,
        layout: &Layout,
        digest: &Digest<'_>,
        inputs: Inputs<'_>,
    ) {
        if self.catch_up.is_synced() {
            return;
        }

        let sender = &header.sender;
        let listed = digest.versions.listed.iter().filter_map(|state| {
            let member = layout.member(state.position)?;
            Some(StateAtPeer {
                owner: &member.node_id,
                incarnation: member.incarnation,
                version: state.version,
            })
        });
        let of_sender = StateAtPeer {
            owner: &sender.node_id,
            incarnation: sender.incarnation,
            version: sender.version,
        };
        // An observer never sends its log, so there is nothing to wait for.
        let of_sender = (!header.observer).then_some(of_sender);

        for state in listed.chain(of_sender) {
            self.catch_up.record_state(&sender.node_id, state, inputs.members, inputs.now);
        }
    }

    /// Ends the current pass, unless something is still arriving.
    pub(crate) fn review_pass(
        &mut self,
        has_stalled: impl Fn(&Transfer) -> bool,
        inputs: Inputs<'_>,
    ) -> Option<PassEnd> {
        let Inputs { members, now, .. } = inputs;
        let end = self.catch_up.end_pass(members, has_stalled, now)?;

        let usable = self.seeds.others(inputs).filter(|addr| inputs.addresses.can_use(addr));
        let seeds: Vec<_> = usable.map(|addr| self.seed_at(*addr, members)).collect();

        let was_waiting = !self.catch_up.silent_seeds().is_empty();
        let was_ready = self.catch_up.is_ready();
        let given_up = self.catch_up.conclude(end, &seeds, members, now);

        let awaits_seeds = !was_waiting && !self.catch_up.silent_seeds().is_empty();
        let awaits_voucher = !was_ready && self.voucher_to_ask(members).is_some();
        Some(PassEnd { given_up, is_poll_due: awaits_seeds || awaits_voucher })
    }

    /// Returns a member that can confirm what a seed has only vouched for provisionally.
    pub(crate) fn voucher_to_ask(&self, members: &Members) -> Option<NodeId> {
        if self.catch_up.stage() != JoinStage::Ready {
            return None;
        }

        let mut live = members.iter().filter(|(_, member)| member.is_live());
        let (node_id, _) = live.find(|(_, member)| !has_just_started(member.vitals.heartbeat()))?;
        Some(node_id.clone())
    }

    /// Returns the member that has replied at a seed address, or else one that advertises it.
    pub(super) fn member_at<'a>(
        &self,
        addr: &SocketAddr,
        members: &'a Members,
    ) -> Option<(&'a NodeId, &'a Member)> {
        match self.seeds.replied.get(addr) {
            Some(peer) => members.get_key_value(peer),
            None => members.iter().find(|(_, member)| member.contact.is_at(addr)),
        }
    }

    /// Describes a seed address for the catch-up.
    fn seed_at(&self, addr: SocketAddr, members: &Members) -> Seed {
        Seed {
            addr,
            member: self.member_at(&addr, members).map(|(node_id, _)| node_id.clone()),
            is_optional: self.seeds.is_optional(&addr),
        }
    }

    /// Returns whether the catch-up is waiting for a seed that has not become optional since.
    pub(crate) fn awaits_seed(&self) -> bool {
        self.catch_up.silent_seeds().iter().any(|addr| !self.seeds.is_optional(addr))
    }

    /// Chooses some of the seeds that the catch-up is waiting for, and that have not been asked yet.
    pub(super) fn poll_awaited_seeds(&mut self, inputs: Inputs<'_>, rng: &mut StdRng) -> Requests {
        let mut seeds = self.catch_up.silent_seeds().to_vec();
        if seeds.is_empty() {
            return Requests::default();
        }

        seeds.retain(|addr| !self.seeds.is_optional(addr));
        // The wait is over, but only a reply ends a pass.
        let member = self.catch_up.last_seed().filter(|_| seeds.is_empty()).cloned();

        seeds.retain(|addr| !self.seeds.was_asked(addr));
        let mut addrs = self.seeds.search.step(seeds, inputs.config.fanout, rng);
        let due = (!addrs.is_empty()).then(|| next_poll(inputs));
        addrs.retain(|addr| self.seeds.try_request(*addr, inputs));
        Requests { member, addrs, due }
    }
}
