//! Seeds: the addresses at which this node looks for its cluster.

mod loops;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::id::NodeId;
use crate::members::Members;
use crate::node::round::seeds::loops::Trials;
use crate::node::round::seeds::search::SeedSearch;
use crate::node::{Node, View};

/// The seeds, and what they have replied.
#[derive(Clone, Debug, Default)]
pub(in crate::node) struct Seeds {
    /// Ascending.
    pub(in crate::node) addrs: Vec<SocketAddr>,
    /// The seed addresses that have replied since the start, and the node that last replied at
    /// each.
    pub(in crate::node) replied: BTreeMap<SocketAddr, NodeId>,
    /// The addresses for which the catch-up does not wait.
    pub(in crate::node) optional: BTreeSet<SocketAddr>,
    pub(in crate::node) search: SeedSearch,
    trials: Trials,
}

impl Seeds {
    pub(in crate::node) fn set(&mut self, mut addrs: Vec<SocketAddr>) {
        addrs.sort_unstable();
        addrs.dedup();
        self.replied.retain(|addr, _| addrs.binary_search(addr).is_ok());
        self.search.retain(|addr| addrs.binary_search(addr).is_ok());
        self.trials.retain(|addr| addrs.binary_search(addr).is_ok());
        self.addrs = addrs;
    }

    /// A peer has replied to a request that was sent to this address.
    pub(in crate::node) fn record_reply(&mut self, addr: SocketAddr, peer: &str) {
        if self.addrs.binary_search(&addr).is_ok() {
            self.replied.insert(addr, NodeId::from(peer));
            self.search.retain(|other| *other != addr);
        }
    }

    /// Whether an address has led back to this node, but may still turn out to lead to others.
    pub(in crate::node) fn has_open_trial(&self) -> bool {
        self.trials.open().next().is_some()
    }

    pub(in crate::node) fn was_asked(&self, addr: &SocketAddr) -> bool {
        self.replied.contains_key(addr) || self.search.is_unanswered(addr)
    }

    /// Whether this peer has replied at a seed address.
    pub(in crate::node) fn is_seed(&self, peer: &str) -> bool {
        self.replied.values().any(|seed| **seed == *peer)
    }

    /// Whether a live node has replied at this address, and has not moved. What members say about
    /// their addresses is not enough: a liar could claim those of all seeds, and so keep two halves
    /// of a cluster apart.
    pub(in crate::node) fn is_live(&self, addr: &SocketAddr, members: &Members) -> bool {
        let peer = self.replied.get(addr).and_then(|peer| members.get(peer));
        peer.is_some_and(|member| {
            member.is_live() && (member.contact.is_at(addr) || self.search.is_alias(addr))
        })
    }
}

impl View<'_> {
    /// The seed addresses to which this node can send.
    pub(in crate::node) fn usable_seeds(self, seeds: &Seeds) -> impl Iterator<Item = SocketAddr> {
        seeds.addrs.iter().copied().filter(move |seed| self.own.addresses.can_use(seed))
    }

    /// The seed addresses at which another node may be.
    pub(in crate::node) fn other_seeds(self, seeds: &Seeds) -> impl Iterator<Item = &SocketAddr> {
        let own = &self.own.addresses;
        seeds.addrs.iter().filter(move |addr| {
            // A load balancer leads both to this node and to others.
            let is_shared =
                seeds.replied.get(addr).is_some_and(|peer| *peer != self.config.node_id);
            (is_shared || !own.is_own(addr)) && !own.means_this_host(addr)
        })
    }
}

impl Node {
    /// Whether all seed addresses are this node's own. If an address of another host leads back to
    /// this node, it may be a load balancer, so it counts only after further requests.
    pub fn is_its_only_seed(&self) -> bool {
        self.view().other_seeds(&self.seeds).next().is_none() && !self.seeds.has_open_trial()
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
