//! Derives the one [`JoinStage`] that drivers and applications read (rule P14).

use std::net::SocketAddr;

use super::{Inputs, Join};
use crate::liveness::is_refused;
use crate::members::{Member, Members};
use crate::tuning::BOOTSTRAP_WAIT;

/// How far a node has joined its cluster; see [`Node::join_stage`](crate::Node::join_stage).
///
/// The stages are ordered, and a node may skip some, so compare them with `>=`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum JoinStage {
    /// The node is looking for its cluster, or receiving its state.
    #[default]
    Started,
    /// A peer has replied, but the wait for the states has timed out before any arrived.
    Stalled,
    /// The snapshot has every node and key that a seed had when it replied, except for the nodes in
    /// [`Node::incomplete_at_join`](crate::Node::incomplete_at_join).
    Joined,
    /// The node has all the state of its seeds that fits its limits, or is its own only seed.
    ///
    /// If the seeds have just restarted, the rest of their cluster may still be missing.
    Ready,
    /// Like `Synced`, but the state of a live member exceeds this node's limits.
    CaughtUp,
    /// The node has everything that an already synced peer had, or has bootstrapped a new cluster.
    Synced,
}

impl Join {
    pub(crate) fn stage(&self) -> JoinStage {
        self.stage
    }

    /// Advances the stage. Called before each publication.
    pub(crate) fn update_stage(&mut self, inputs: Inputs<'_>) {
        if self.stage < JoinStage::Synced {
            let reached = self.stage_with_peers(inputs).max(self.stage_without_peers(inputs));
            self.stage = self.stage.max(reached);
        }
    }

    /// Withdraws a stage that this node has only reached because it had no other seed to wait for.
    pub(crate) fn record_new_seeds(&mut self) {
        if !self.catch_up.has_joined() {
            self.stage = JoinStage::Started;
        }
    }

    fn stage_with_peers(&self, inputs: Inputs<'_>) -> JoinStage {
        let stage = self.catch_up.stage();
        let has_stalled = stage == JoinStage::Joined
            && !self.catch_up.incomplete().is_empty()
            && !inputs.members.iter().any(|(_, member)| member.is_visible());
        if has_stalled { JoinStage::Stalled } else { stage }
    }

    /// An only seed may never get a reply, so it cannot depend on one.
    fn stage_without_peers(&self, inputs: Inputs<'_>) -> JoinStage {
        if self.has_other_seeds(inputs) {
            JoinStage::Started
        } else if self.catch_up.has_bootstrapped() {
            JoinStage::Synced
        } else {
            JoinStage::Ready
        }
    }

    /// Returns whether a seed that is still worth waiting for may be another node.
    ///
    /// If not, this node is its own *only seed*.
    pub(crate) fn has_other_seeds(&self, inputs: Inputs<'_>) -> bool {
        let may_be_last_seed = self.catch_up.is_wait_over() && self.would_have_been_found(inputs);
        let is_gone = |addr| self.seeds.is_closed(addr) || self.has_lost_seed(addr, inputs.members);
        let is_given_up = |addr| {
            (may_be_last_seed && is_gone(addr))
                || (self.seeds.is_stored(addr) && self.seeds.have_stored_timed_out(inputs))
        };

        !self.seeds.are_resolved(inputs)
            || self.seeds.has_open_trial()
            || !self.seeds.others(inputs).all(is_given_up)
    }

    /// Returns whether the members of a running cluster would have contacted this node by now.
    ///
    /// They only look for their seeds, and each tries just one of the missing ones per round.
    fn would_have_been_found(&self, inputs: Inputs<'_>) -> bool {
        let others = self.seeds.others(inputs).filter(|addr| !self.seeds.is_stored(addr));
        let rounds_to_wait = u64::from(BOOTSTRAP_WAIT.0) * others.count() as u64;

        self.seeds.is_sought(inputs) && inputs.rounds > rounds_to_wait
    }

    /// Returns whether the member at a seed address has died or left, and took no state with it that
    /// this node is known to be missing.
    fn has_lost_seed(&self, addr: &SocketAddr, members: &Members) -> bool {
        let has_arrived = |member: &Member| member.version() > 0 || is_refused(member);

        self.member_at(addr, members).is_some_and(|(_, seed)| !seed.is_live())
            && members.iter().all(|(_, member)| has_arrived(member))
    }
}
