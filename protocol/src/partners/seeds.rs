//! Keeps load away from the seeds of a large cluster (rules P8 and D12).
//!
//! A seed performs a handshake for every new node, and is then connected to all of them. It is
//! therefore *spared*: where another member can do the same job, this node uses that member.

use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::partners::peers::Peers;
use crate::partners::{Network, Partners};
use crate::tuning::{INITIAL_REST, tolerated_overrun};

/// The maximum number of seeds that are spared. With more, they share the load anyway.
const MAX_SEEDS: usize = 16;

impl Partners {
    /// Records that a seed has replied while this node is joining.
    pub(crate) fn record_seed(&mut self, peer: &str) {
        if self.seeds.len() < MAX_SEEDS && self.seeds.iter().all(|seed| **seed != *peer) {
            self.seeds.push(peer.into());
        }
    }

    /// Returns whether a peer is a seed, in a cluster that has enough other members.
    pub(super) fn is_spared(&self, members: &Members, peer: &NodeId) -> bool {
        self.capacity(members).is_some() && !self.census.is_restricted && self.seeds.contains(peer)
    }

    /// Returns whether a member is a slow seed that should get no pushes about joins and leaves.
    ///
    /// Every member is connected to it, and most such pushes are about nodes that joined through
    /// it.
    pub(super) fn is_spared_pushes(&self, members: &Members, member: &Member) -> bool {
        let is_member =
            |seed: &&NodeId| members.get(seed).is_some_and(|seed| std::ptr::eq(seed, member));
        self.was_slow(member)
            && self.seeds.iter().find(is_member).is_some_and(|seed| self.is_spared(members, seed))
    }

    /// Returns whether a member's latest reply was slow.
    fn was_slow(&self, member: &Member) -> bool {
        member.contact.round_trip.latest() > Some(tolerated_overrun(self.interval))
    }

    /// Returns whether a peer is a seed that is not drawn for a while, because it replied slowly.
    pub(super) fn is_slow_seed<'a>(
        &self,
        peers: Peers<'a, impl Network<'a>>,
        peer: &NodeId,
    ) -> bool {
        if !self.is_spared(peers.members, peer) {
            return false;
        }

        let Some(seed) = peers.members.get(peer) else { return false };
        let since_request = peers.now.since(seed.contact.reach.asked_at());
        self.was_slow(seed) && since_request < INITIAL_REST.of(self.interval)
    }
}
