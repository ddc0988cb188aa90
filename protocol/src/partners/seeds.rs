//! Spares the seeds (rule P8). All new nodes are connected to them, and pay them a handshake. So in a
//! large cluster, a node leaves to other members whatever they can do as well.

use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::partners::peers::Peers;
use crate::partners::{Network, Partners};
use crate::tuning::{FIRST_REST, tolerated_lateness};

/// Bounds the list of seeds. Further ones are not spared, but then they share the load anyway.
const MAX_SEEDS: usize = 16;

impl Partners {
    /// A seed has replied to this node, which is joining.
    pub(crate) fn record_seed(&mut self, peer: &str) {
        if self.seeds.len() < MAX_SEEDS && self.seeds.iter().all(|seed| **seed != *peer) {
            self.seeds.push(peer.into());
        }
    }

    /// Whether a peer is a seed, in a cluster that has enough other members.
    pub(super) fn is_spared(&self, members: &Members, peer: &NodeId) -> bool {
        self.capacity(members).is_some() && !self.census.is_restricted && self.seeds.contains(peer)
    }

    /// Whether a member is a slow seed, which gets no push that is not worth a handshake. Most are
    /// about nodes that have just joined through it, and each member is connected to it.
    pub(super) fn is_spared_pushes(&self, members: &Members, member: &Member) -> bool {
        let is_member =
            |seed: &&NodeId| members.get(seed).is_some_and(|seed| std::ptr::eq(seed, member));
        self.was_slow(member)
            && self.seeds.iter().find(is_member).is_some_and(|seed| self.is_spared(members, seed))
    }

    fn was_slow(&self, member: &Member) -> bool {
        member.contact.round_trip.latest() > Some(tolerated_lateness(self.interval))
    }

    /// Whether a peer is a seed whose last reply was slow. It is then not drawn for a while.
    pub(super) fn is_slow_seed<'a>(
        &self,
        peers: Peers<'a, impl Network<'a>>,
        peer: &NodeId,
    ) -> bool {
        self.is_spared(peers.members, peer)
            && peers.members.get(peer).is_some_and(|seed| {
                self.was_slow(seed)
                    && peers.now.since(seed.contact.reach.asked_at()) < FIRST_REST.of(self.interval)
            })
    }
}
