//! Finds the cluster through seeds that are not simply the address of one running node.
//!
//! - A name may have many **stale** addresses. A node without peers goes through all of them in
//!   random order, and speeds up while none replies.
//! - An **alias** is a seed address that the node found there does not advertise. It may belong to
//!   a load balancer, behind which other nodes have formed a cluster of their own. So it is asked
//!   again now and then, over a new connection.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::node::exchange::Purpose;
use crate::node::{Node, Target};

/// A search goes through all addresses in this many steps, of which an interval has four ...
const STEPS_PER_PASS: usize = 8;
/// ... but asks at most this many in one step, because they may all be running, and only slow.
const MAX_PER_STEP: usize = 16;
/// A whole cluster asks an alias once in this many intervals: often at the start, when parts form,
/// and rarely later, because each time costs a handshake.
const FIRST_PAUSE: u64 = 2;
const LAST_PAUSE: u64 = 20;
/// The pause grows by an interval in this many rounds.
const ROUNDS_PER_GROWTH: u64 = 30;
/// The nodes of a smaller cluster do not ask more often than those of a cluster of this size.
const LEAST_NODES: u64 = 6;

/// What this node has learned by asking its seeds.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeedSearch {
    /// The addresses that this pass has asked.
    asked: BTreeSet<SocketAddr>,
    /// Requests since this node last had a peer.
    unanswered: usize,
    /// Addresses that the node which replied there has advertised since.
    advertised: BTreeSet<SocketAddr>,
    /// Addresses that last led back to this node.
    looped: BTreeSet<SocketAddr>,
}

impl SeedSearch {
    /// Forgets what is known about the addresses for which `keep` is false.
    pub(crate) fn retain(&mut self, keep: impl Fn(&SocketAddr) -> bool) {
        for addrs in [&mut self.asked, &mut self.advertised, &mut self.looped] {
            addrs.retain(&keep);
        }
    }

    /// Whether the node that replied at this address has never advertised it.
    pub(crate) fn is_alias(&self, addr: &SocketAddr) -> bool {
        !self.advertised.contains(addr)
    }

    /// The addresses that a node without peers asks next.
    pub(crate) fn step(
        &mut self,
        mut seeds: Vec<SocketAddr>,
        fanout: usize,
        rng: &mut impl RngExt,
    ) -> Vec<SocketAddr> {
        let most = (seeds.len() / STEPS_PER_PASS).min(MAX_PER_STEP);
        let count = (self.unanswered / 2).min(most).max(fanout);
        if seeds.iter().all(|seed| self.asked.contains(seed)) {
            self.asked.clear();
        }
        seeds.retain(|seed| !self.asked.contains(seed));
        let chosen: Vec<_> = (0..count.min(seeds.len()))
            .map(|_| seeds.swap_remove(rng.random_range(0..seeds.len())))
            .collect();
        self.asked.extend(&chosen);
        self.unanswered = self.unanswered.saturating_add(chosen.len());
        chosen
    }
}

impl Node {
    /// Whether a message to this target should take a new connection, even if there is one to its
    /// address. True for seeds that may be load balancers. A driver may ignore this; then parts of
    /// a cluster that share only such a seed may not find each other.
    pub fn wants_fresh_dial(&self, target: &Target) -> bool {
        let (None, None, [addr]) = (&target.node_id, target.last_path, &*target.addrs) else {
            return false;
        };
        let search = &self.seeds.search;
        search.looped.contains(addr) && !self.own.addresses.advertised().contains(addr)
            || search.is_alias(addr) && self.seeds.is_live(addr, &self.members)
    }

    /// Called in each round. Notes which seeds are aliases, and sometimes asks one.
    pub(crate) fn revisit_aliases(&mut self) {
        let (search, own) = (&mut self.seeds.search, &self.own.addresses);
        search.looped.extend(self.seeds.addrs.iter().filter(|addr| own.is_own(addr)));
        if self.members.live() > 0 {
            search.unanswered = 0;
        }
        let mut aliases = Vec::new();
        for (addr, peer) in &self.seeds.replied {
            let Some(member) = self.members.get(peer) else { continue };
            let addrs = member.contact.addrs();
            if addrs.contains(addr) {
                search.advertised.insert(*addr);
            }
            // Without addresses, its log is still on its way.
            if member.is_live() && !addrs.is_empty() && search.is_alias(addr) && own.can_use(addr) {
                aliases.push(*addr);
            }
        }
        let Some(&alias) = aliases.choose(&mut self.rng) else { return };
        let pause = (self.out.counters.rounds / ROUNDS_PER_GROWTH).clamp(FIRST_PAUSE, LAST_PAUSE);
        let nodes = (self.members.live() as u64 + 1).max(LEAST_NODES);
        if self.rng.random_range(0..pause * nodes) == 0 {
            self.gossip_with(Target::addr(alias), Purpose::Round);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn a_search_starts_slowly_and_asks_every_seed_before_it_repeats_one() {
        for (count, steps) in [(1, 1), (7, 3), (51, 11), (200, 17)] {
            let seeds: Vec<_> =
                (0..count).map(|port| SocketAddr::from(([192, 0, 2, 1], port))).collect();
            let (mut search, mut rng) = (SeedSearch::default(), StdRng::seed_from_u64(1));
            let mut asked = search.step(seeds.clone(), 3, &mut rng);
            assert!(asked.len() <= 3);
            for _ in 1..steps {
                asked.extend(search.step(seeds.clone(), 3, &mut rng));
            }
            asked.truncate(seeds.len());
            asked.sort();
            assert_eq!(asked, seeds);
            assert!(!search.step(seeds, 3, &mut rng).is_empty(), "it starts again");
        }
    }
}
