//! Seeds: the addresses at which this node looks for its cluster.
//!
//! A seed address does not always belong to one other node. It may be stale, be a load balancer
//! (`search.rs`), or loop back to this node (`loops.rs`).

mod facts;
mod loops;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::Inputs;
use crate::id::NodeId;
use crate::members::Members;

pub use facts::SeedFacts;
use loops::Trials;
use search::SeedSearch;

/// The seed addresses, and the nodes that they have led to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seeds {
    /// Sorted, and without duplicates.
    pub(crate) addrs: Vec<SocketAddr>,
    /// The node that last replied at each address. Every key is in `addrs`.
    pub(crate) replied: BTreeMap<SocketAddr, NodeId>,
    /// The addresses for which the catch-up does not wait.
    pub(crate) optional: BTreeSet<SocketAddr>,
    pub(crate) facts: SeedFacts,
    pub(super) search: SeedSearch,
    trials: Trials,
    /// The addresses that have returned this node's request with its source address unchanged.
    proxies: BTreeSet<SocketAddr>,
}

impl Seeds {
    /// Replaces the addresses, and drops the results for those that are no longer seeds.
    ///
    /// Returns whether they have changed.
    pub(crate) fn set(&mut self, mut addrs: Vec<SocketAddr>) -> bool {
        addrs.sort_unstable();
        addrs.dedup();

        let is_seed = |addr: &SocketAddr| addrs.binary_search(addr).is_ok();
        self.replied.retain(|addr, _| is_seed(addr));
        self.search.retain(is_seed);
        self.trials.retain(is_seed);
        self.proxies.retain(is_seed);

        let has_changed = self.addrs != addrs;
        self.addrs = addrs;
        has_changed
    }

    /// Records a peer's reply to a request that was sent to `addr`, if that is a seed address.
    pub(crate) fn record_reply(&mut self, addr: SocketAddr, peer: &str) {
        if self.addrs.binary_search(&addr).is_ok() {
            self.replied.insert(addr, NodeId::from(peer));
            self.search.retain(|other| *other != addr);
        }
    }

    /// Returns whether an address has led back to this node, but may still turn out to lead to
    /// others.
    pub(crate) fn has_open_trial(&self) -> bool {
        self.trials.open().next().is_some()
    }

    pub(crate) fn was_asked(&self, addr: &SocketAddr) -> bool {
        self.replied.contains_key(addr) || self.search.is_unanswered(addr)
    }

    /// Returns whether a seed address has returned this node's request with its source unchanged.
    pub(crate) fn seems_proxy(&self, addr: &SocketAddr) -> bool {
        self.proxies.contains(addr)
    }

    /// Returns whether a seed address still leads to another node.
    pub(crate) fn is_foreign(&self, addr: &SocketAddr, own_id: &NodeId, members: &Members) -> bool {
        // A node's address can pass to its replacement, whereas a balancer outlives its backends.
        let is_vacated = !self.search.is_alias(addr) && !self.is_live(addr, members);
        self.leads_to_other(addr, own_id) && !is_vacated
    }

    /// Returns whether a node with another id than `own_id` has replied at this address.
    fn leads_to_other(&self, addr: &SocketAddr, own_id: &NodeId) -> bool {
        self.replied.get(addr).is_some_and(|peer| peer != own_id)
    }

    /// Returns whether this peer has replied at a seed address.
    pub(crate) fn is_seed(&self, peer: &str) -> bool {
        self.replied.values().any(|seed| **seed == *peer)
    }

    /// Returns whether a live member has replied at this address, and has not moved since.
    ///
    /// Advertising the address is not enough: a malicious member could advertise those of all
    /// seeds, and so keep a partition from healing.
    pub(crate) fn is_live(&self, addr: &SocketAddr, members: &Members) -> bool {
        let peer = self.replied.get(addr).and_then(|peer| members.get(peer));
        peer.is_some_and(|member| {
            member.is_live() && (member.contact.is_at(addr) || self.search.is_alias(addr))
        })
    }

    pub(super) fn is_optional(&self, addr: &SocketAddr) -> bool {
        self.optional.contains(addr) || self.is_stored(addr)
    }

    /// Returns the seed addresses to which this node can send.
    pub(crate) fn usable(&self, inputs: Inputs<'_>) -> impl Iterator<Item = SocketAddr> {
        self.addrs.iter().copied().filter(move |seed| inputs.addresses.can_use(seed))
    }

    /// Returns the seed addresses at which another node may be.
    pub(crate) fn others(&self, inputs: Inputs<'_>) -> impl Iterator<Item = &SocketAddr> {
        let own = inputs.addresses;
        self.addrs.iter().filter(move |addr| {
            // A load balancer leads both to this node and to others.
            let is_shared = self.leads_to_other(addr, &inputs.config.node_id);
            (is_shared || !own.is_own(addr)) && !own.means_this_host(addr)
        })
    }

    /// Returns whether a seed address leads to this node, and to no other.
    pub(super) fn include_this_node(&self, inputs: Inputs<'_>) -> bool {
        let own = inputs.addresses;
        self.addrs.iter().any(|addr| {
            let is_own =
                own.is_own(addr) || own.means_this_host(addr) || self.search.has_looped(addr);
            is_own && !self.leads_to_other(addr, &inputs.config.node_id)
        })
    }

    /// Returns whether all seed addresses lead to this node.
    pub(crate) fn lead_only_here(&self, inputs: Inputs<'_>) -> bool {
        self.others(inputs).next().is_none() && !self.has_open_trial()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_is_no_longer_a_seed_has_not_replied() {
        let [first, second] = [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        let mut seeds = Seeds::default();
        seeds.set(vec![second, first, second]);
        seeds.record_reply(first, "a");
        seeds.record_reply(second, "b");
        seeds.record_reply(SocketAddr::from(([10, 0, 0, 9], 1)), "c");
        assert!(seeds.is_seed("a") && seeds.is_seed("b") && !seeds.is_seed("c"));
        seeds.set(vec![second]);
        assert_eq!(seeds.replied.keys().collect::<Vec<_>>(), [&second]);
    }
}
