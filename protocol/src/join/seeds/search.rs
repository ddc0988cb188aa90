//! Finds the cluster through seeds that are not simply the address of one running node (rule P2).
//!
//! - A DNS name may have many **stale** addresses. A node without peers sweeps through all of them
//!   in random order, and speeds up while none replies.
//! - An **alias** is a seed address that the node found there does not advertise. It may be a load
//!   balancer, behind which other nodes have formed a separate cluster. It is therefore contacted
//!   again occasionally, over a new connection.
//! - In a small group, a node that was only ever reached through a balancer may advertise the
//!   balancer's address. Such groups form at startup, so a new node treats all seeds as aliases.
//! - A seed may be **silent** only for this node's port. A gateway that saw datagrams while the
//!   seed was down keeps dropping that flow, for as long as retries keep it alive. Half of the
//!   retries therefore use a new connection, from a new port.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::Seeds;
use crate::join::Inputs;
use crate::path::Target;
use crate::time::Timestamp;

/// A search that gets no reply speeds up until it covers all addresses in about this many steps.
/// There are four steps per interval.
const STEPS_PER_SWEEP: usize = 8;

/// A search speeds up to at most this many addresses per step, because they may all be running, and
/// only slow.
const MAX_PER_STEP: usize = 16;

/// The minimum and maximum time between the whole cluster's requests to an alias, in intervals. It
/// is short at startup, when separate groups form, and then grows, because each request costs a
/// handshake.
const MIN_ALIAS_PERIOD: u64 = 2;
const MAX_ALIAS_PERIOD: u64 = 20;

/// That time grows by one interval per this many rounds.
const ROUNDS_PER_GROWTH: u64 = 30;

/// Smaller clusters count as having this many nodes, which limits each node's requests to aliases.
const MIN_NODES: u64 = 6;

/// For this many rounds after its start, a node treats all seeds as aliases. Separate groups form
/// early, and without an end, ordinary seeds would get new connections forever.
const YOUNG_ROUNDS: u64 = 240;

/// A seed is silent after this long without a reply. The transports give up a dial after that time.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// The results of this node's requests to its seeds.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeedSearch {
    /// The addresses that the current sweep has already contacted.
    asked: BTreeSet<SocketAddr>,
    /// The number of requests since this node last had a live peer.
    unanswered: usize,
    /// The addresses that are not aliases, because the node that replied there advertises them.
    advertised: BTreeSet<SocketAddr>,
    /// Addresses that last led back to this node.
    looped: BTreeSet<SocketAddr>,
    /// When the oldest unanswered request to each address was sent.
    unanswered_since: BTreeMap<SocketAddr, Timestamp>,
    /// The requests to each address since this node last had a live peer.
    asked_alone: BTreeMap<SocketAddr, Attempts>,
}

/// The times of a series of requests to one address.
#[derive(Clone, Copy, Debug)]
struct Attempts {
    first_at: Timestamp,
    last_at: Timestamp,
}

impl SeedSearch {
    /// Resets the search for the addresses for which `keep` returns `false`.
    pub(crate) fn retain(&mut self, keep: impl Fn(&SocketAddr) -> bool) {
        for addrs in [&mut self.asked, &mut self.advertised, &mut self.looped] {
            addrs.retain(&keep);
        }
        self.unanswered_since.retain(|addr, _| keep(addr));
    }

    /// Records a request by a node without peers, or returns `false` if it has to back off.
    ///
    /// The backoff doubles with each request, up to one interval.
    fn try_attempt(&mut self, addr: SocketAddr, interval: Duration, now: Timestamp) -> bool {
        let attempts = self
            .asked_alone
            .entry(addr)
            .or_insert(Attempts { first_at: now, last_at: Timestamp::MIN });
        let backoff = attempts.last_at.since(attempts.first_at).min(interval);

        // Allow a slightly early request, because timers are not exact.
        let is_due = now.since(attempts.last_at) >= backoff * 7 / 8;
        if is_due {
            attempts.last_at = now;
        }
        is_due
    }

    /// Records that an address has led back to this node.
    pub(super) fn record_loop(&mut self, addr: SocketAddr) {
        self.looped.insert(addr);
    }

    pub(super) fn has_looped(&self, addr: &SocketAddr) -> bool {
        self.looped.contains(addr)
    }

    pub(super) fn is_unanswered(&self, addr: &SocketAddr) -> bool {
        self.unanswered_since.contains_key(addr)
    }

    fn is_silent(&self, addr: &SocketAddr, now: Timestamp) -> bool {
        self.unanswered_since.get(addr).is_some_and(|since| now.since(*since) >= SILENT_AFTER)
    }

    /// Returns whether the node that replied at this address is not known to advertise it.
    ///
    /// Each reply resets this to `true`, until the next round checks again.
    pub(crate) fn is_alias(&self, addr: &SocketAddr) -> bool {
        !self.advertised.contains(addr)
    }

    /// Advances the sweep through `seeds`, and returns the addresses to contact now.
    pub(crate) fn step(
        &mut self,
        mut seeds: Vec<SocketAddr>,
        fanout: usize,
        rng: &mut impl RngExt,
    ) -> Vec<SocketAddr> {
        // Speed up with each unanswered request, to get through many stale addresses quickly.
        let max_count = (seeds.len() / STEPS_PER_SWEEP).min(MAX_PER_STEP);
        let count = (self.unanswered / 2).min(max_count).max(fanout);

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

impl Seeds {
    /// Records a request to a seed address, or returns `false` if it must not be sent yet.
    pub(crate) fn try_request(&mut self, addr: SocketAddr, inputs: Inputs<'_>) -> bool {
        let search = &mut self.search;
        // A connection-oriented transport queues a request until its dial ends, so further ones
        // would pile up. One per interval keeps it dialling as often as its backoff allows.
        if inputs.link.max_peers.is_some() && inputs.members.live() == 0 {
            let is_allowed = search.try_attempt(addr, inputs.config.gossip_interval, inputs.now);
            if !is_allowed {
                return false;
            }
        }

        search.unanswered_since.entry(addr).or_insert(inputs.now);
        true
    }

    /// Returns whether the open requests to a seed will get no reply: they have come back to this
    /// node, or the transport has dropped them because it could not connect.
    pub(crate) fn are_requests_lost(&self, target: &Target, inputs: Inputs<'_>) -> bool {
        let search = &self.search;
        let has_connections = inputs.link.max_peers.is_some();
        let is_lost = |addr| {
            search.looped.contains(addr) || (has_connections && search.is_silent(addr, inputs.now))
        };
        target.node_id.is_none() && target.addrs.iter().all(is_lost)
    }

    /// Returns whether a message to `target` should use a new connection, even if one is open.
    pub(crate) fn wants_fresh_dial(&self, target: &Target, inputs: Inputs<'_>) -> bool {
        // Only requests to a bare address go to seeds.
        let (None, None, [addr]) = (&target.node_id, target.last_path, &*target.addrs) else {
            return false;
        };

        // This request may be meant to move a member to a better path (rule P9). That would fail,
        // because a transport drops a fresh connection to a node to which it is already connected.
        let member = self.replied.get(addr).and_then(|peer| inputs.members.get(peer));
        if member.is_some_and(|member| inputs.addresses.avoids_detour(&member.contact, *addr)) {
            return false;
        }

        let search = &self.search;
        let has_looped =
            search.looped.contains(addr) && !inputs.addresses.advertised().contains(addr);
        let may_be_balancer =
            has_looped || self.trials.is_open(addr) || self.may_hide_others(addr, inputs);
        // Only in every second round, because a firewall may allow nothing but the listening port.
        let tries_new_port = search.is_silent(addr, inputs.now) && inputs.rounds % 2 == 1;
        may_be_balancer || tries_new_port
    }

    /// Returns whether a live member has replied at this seed address, and other nodes may be there
    /// too.
    fn may_hide_others(&self, addr: &SocketAddr, inputs: Inputs<'_>) -> bool {
        let member = self.replied.get(addr).and_then(|peer| inputs.members.get(peer));
        let Some(addrs) = member.map(|member| member.contact.addrs()) else { return false };

        // Without addresses, its log is still on its way.
        let is_alias = !addrs.is_empty() && !addrs.contains(addr);
        let may_advertise_balancer = inputs.rounds < YOUNG_ROUNDS
            && inputs.link.max_peers.is_some_and(|max_peers| inputs.members.live() <= max_peers)
            && !addr.ip().is_loopback();
        (is_alias || may_advertise_balancer) && self.is_live(addr, inputs.members)
    }

    /// Drops outdated results, and records where each seed address has led.
    fn observe(&mut self, inputs: Inputs<'_>) {
        let search = &mut self.search;
        if inputs.members.live() > 0 {
            search.unanswered = 0;
            search.asked_alone.clear();
        }

        search.asked_alone.retain(|addr, _| self.addrs.binary_search(addr).is_ok());

        for addr in self.addrs.iter().filter(|addr| inputs.addresses.is_own(addr)) {
            search.record_loop(*addr);
        }
        for (addr, peer) in &self.replied {
            if inputs.members.get(peer).is_some_and(|member| member.contact.addrs().contains(addr))
            {
                search.advertised.insert(*addr);
            }
        }
    }

    /// Occasionally returns an alias, to look for other nodes behind it. Called in each round.
    pub(crate) fn poll_aliases(
        &mut self,
        inputs: Inputs<'_>,
        rng: &mut StdRng,
    ) -> Option<SocketAddr> {
        self.observe(inputs);
        let aliases: Vec<_> = (self.replied.keys().copied())
            .filter(|addr| self.may_hide_others(addr, inputs) && inputs.addresses.can_use(addr))
            .collect();
        let alias = *aliases.choose(rng)?;

        // The nodes share the work, so that the cluster sends about one request per `period`
        // rounds.
        let period = (inputs.rounds / ROUNDS_PER_GROWTH).clamp(MIN_ALIAS_PERIOD, MAX_ALIAS_PERIOD);
        let nodes = (inputs.members.live() as u64 + 1).max(MIN_NODES);
        (rng.random_range(0..period * nodes) == 0).then_some(alias)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;
    use crate::salt::salted;

    #[test]
    fn a_search_starts_slowly_and_asks_every_seed_before_it_repeats_one() {
        for (count, steps) in [(1, 1), (7, 3), (51, 11), (200, 17)] {
            let seeds: Vec<_> =
                (0..count).map(|port| SocketAddr::from(([192, 0, 2, 1], port))).collect();
            let mut search = SeedSearch::default();
            let mut rng = StdRng::seed_from_u64(salted(1));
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
