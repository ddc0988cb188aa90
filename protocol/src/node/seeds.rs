//! Seeds: the addresses at which this node looks for its cluster, and when it has caught up with it
//! after the start (rule P14).
//!
//! A seed replies with what the new node lacks, and says whether it has more. Once it has no more
//! for any range of node ids, everything is on its way. Once all logs that arrive in parts are
//! complete, readers see everything.

mod search;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::digest::{Layout, LogState};
use crate::id::{Incarnation, NodeId};
use crate::log::LogDelta;
use crate::members::Members;
use crate::node::exchange::{Pending, Purpose};
use crate::node::seeds::search::SeedSearch;
use crate::node::{Node, View};
use crate::time::Timestamp;

/// How many intervals to wait for a silent seed, and for logs that may no longer exist.
const PATIENCE: u32 = 10;

/// How often a log may start again while its parts count as progress.
const MAX_STARTS: u32 = 10;

/// The seeds, and what they have replied.
#[derive(Clone, Debug)]
pub(super) struct Seeds {
    /// Ascending.
    pub(super) addrs: Vec<SocketAddr>,
    /// Those that have replied since the start, and which node it was.
    pub(super) replied: BTreeMap<SocketAddr, NodeId>,
    pub(super) search: SeedSearch,
    /// `None` once this node has received the state of its cluster.
    pub(super) catch_up: Option<CatchUp>,
}

impl Seeds {
    pub(super) fn new(gossip_interval: Duration, now: Timestamp) -> Seeds {
        let catch_up = CatchUp {
            patience: gossip_interval * PATIENCE,
            seed: None,
            seed_replied_at: now,
            progressed_at: now,
            starts: BTreeMap::new(),
            complete: BTreeMap::new(),
            awaited: BTreeMap::new(),
            ends: None,
        };
        Seeds {
            addrs: Vec::new(),
            replied: BTreeMap::new(),
            search: SeedSearch::default(),
            catch_up: Some(catch_up),
        }
    }

    pub(super) fn set(&mut self, mut addrs: Vec<SocketAddr>) {
        addrs.sort_unstable();
        addrs.dedup();
        self.replied.retain(|addr, _| addrs.binary_search(addr).is_ok());
        self.search.retain(|addr| addrs.binary_search(addr).is_ok());
        self.addrs = addrs;
    }

    /// A peer has replied to a request that was sent to this address.
    pub(super) fn record_reply(&mut self, addr: SocketAddr, peer: &str) {
        if self.addrs.binary_search(&addr).is_ok() {
            self.replied.insert(addr, NodeId::from(peer));
            self.search.retain(|other| *other != addr);
        }
    }

    /// Whether this peer has replied at a seed address.
    pub(super) fn is_seed(&self, peer: &str) -> bool {
        self.replied.values().any(|seed| **seed == *peer)
    }

    /// Whether a live node has replied at this address, and has not moved. What members say about
    /// their addresses is not enough: a liar could claim those of all seeds, and so keep two halves
    /// of a cluster apart.
    pub(super) fn is_live(&self, addr: &SocketAddr, members: &Members) -> bool {
        let peer = self.replied.get(addr).and_then(|peer| members.get(peer));
        peer.is_some_and(|it| {
            it.is_live() && (it.contact.is_at(addr) || self.search.is_alias(addr))
        })
    }

    /// Ends the catching up if everything that was awaited is there. Called before each
    /// publication.
    pub(super) fn finish_catching_up(&mut self, members: &Members, now: Timestamp) {
        if self.catch_up.as_ref().is_some_and(|it| it.is_over(members, now)) {
            self.catch_up = None;
        }
    }
}

/// What a node that has started knows about what it lacks.
#[derive(Clone, Debug)]
pub(super) struct CatchUp {
    /// How long to wait for a silent seed, and for logs that may no longer exist.
    patience: Duration,
    /// The last seed that replied.
    pub(super) seed: Option<NodeId>,
    seed_replied_at: Timestamp,
    /// When the seed last sent something of a log that had not arrived, and this node accepted it.
    progressed_at: Timestamp,
    /// When each log began to arrive the last time, and how often it did. Its owner can make it start
    /// again without end, by dropping deleted keys or by restarting.
    starts: BTreeMap<NodeId, (Timestamp, u32)>,
    /// Ranges of node ids for which a seed had no more to send: start and end. Without an end, a
    /// range includes the last member.
    complete: BTreeMap<String, Option<String>>,
    /// Versions of logs that exist elsewhere, and that this node does not have yet.
    awaited: BTreeMap<NodeId, (Incarnation, u64)>,
    /// Set when all ranges are complete: how long to wait for `awaited`.
    ends: Option<Timestamp>,
}

impl CatchUp {
    /// Whether the complete ranges cover all node ids.
    fn covers_all(&self) -> bool {
        let mut covered = "";
        for (start, end) in &self.complete {
            if **start > *covered {
                return false;
            }
            let Some(end) = end else { return true };
            covered = covered.max(end);
        }
        false
    }

    /// Records that a seed replied.
    pub(super) fn record_seed(&mut self, peer: &str, now: Timestamp) {
        if self.seed.is_none() {
            self.progressed_at = now;
        }
        self.seed = Some(NodeId::from(peer));
        self.seed_replied_at = now;
    }

    /// Whether a seed has replied, or still may. After ten intervals alone, a node counts as the
    /// first one of its cluster.
    fn awaits_seed(&self, now: Timestamp) -> bool {
        self.seed.is_some() || now.since(self.seed_replied_at) <= self.patience
    }

    /// Whether this peer can tell what this node lacks. Others may have just started too. After ten
    /// intervals without a seed they have received enough.
    fn counts(&self, peer: &str, now: Timestamp) -> bool {
        self.seed.as_deref() == Some(peer) || now.since(self.seed_replied_at) > self.patience
    }

    /// Called after each part of a log. It is progress if it came from the seed and this node has it
    /// now, perhaps from another peer. What only others send does not count: a member could go on
    /// with its own log for ever. At most `max_nodes` logs are counted.
    pub(super) fn record_part(
        &mut self,
        delta: &LogDelta<'_>,
        peer: &str,
        members: &Members,
        max_nodes: usize,
        now: Timestamp,
    ) {
        let member = members.get(&delta.node_id).filter(|it| it.incarnation == delta.incarnation);
        let Some(member) = member.filter(|_| self.counts(peer, now)) else { return };
        let (version, fetch) = (member.copy.version(), member.fetch.as_ref());
        let has_part = delta.to <= fetch.map_or(version, |fetch| fetch.to().max(version));
        let has_room = self.starts.len() < max_nodes || self.starts.contains_key(&*delta.node_id);
        if !has_part || !has_room {
            return;
        }
        let begun_at = fetch.map_or(now, |fetch| fetch.begun_at());
        let (last, count) = self.starts.entry(delta.owner()).or_insert((begun_at, 1));
        if *last != begun_at {
            (*last, *count) = (begun_at, *count + 1);
        }
        if *count <= MAX_STARTS {
            self.progressed_at = now;
        }
        if version >= delta.head.version {
            // It has arrived, so the next start does not count. Its owner can write for ever.
            *count = MAX_STARTS;
        }
    }

    /// Records the log versions that a peer has listed.
    pub(super) fn await_logs(&mut self, layout: &Layout, theirs: &[LogState]) {
        if self.ends.is_some() {
            return;
        }
        for state in theirs {
            if let Some(it) = layout.member(state.position) {
                self.await_log(&it.node_id, it.incarnation, state.version);
            }
        }
    }

    fn await_log(&mut self, node_id: &NodeId, incarnation: Incarnation, version: u64) {
        let awaited = self.awaited.entry(node_id.clone()).or_insert((incarnation, version));
        *awaited = (*awaited).max((incarnation, version));
    }

    /// Called for each part of a reply from `peer`. After the last part, if the seed has no more,
    /// the range of the request is complete.
    pub(super) fn record_range(
        &mut self,
        request: &Pending,
        peer: &str,
        members: &Members,
        now: Timestamp,
    ) {
        let has_range = !matches!(request.purpose, Purpose::Logs | Purpose::Leave);
        // A seed may have logs that this node refuses, for example because they are revoked here.
        let is_refused = request.is_complete() && now.since(self.progressed_at) > self.patience;
        let is_over = request.is_exhaustive() || is_refused;
        if self.ends.is_some() || !self.counts(peer, now) || !has_range || !is_over {
            return;
        }
        self.complete.insert(request.start.clone(), request.end.clone());
        if !self.covers_all() {
            return;
        }
        self.ends = Some(now + self.patience);
        // Parts may have come from several peers, and belong to a later state than the seed's.
        for (node_id, member) in members.iter() {
            let version = member.fetch.as_ref().map_or(1, |fetch| fetch.head().version.max(1));
            if version > member.version() {
                self.await_log(node_id, member.incarnation, version);
            }
        }
    }

    fn is_over(&self, members: &Members, now: Timestamp) -> bool {
        let is_missing = |(node_id, (incarnation, version)): (&NodeId, &(Incarnation, u64))| {
            members.get(node_id).filter(|member| member.is_gossiped()).is_some_and(|member| {
                // Of a later incarnation, any state will do.
                let least = if member.incarnation == *incarnation { *version } else { 1 };
                member.version() < least
            })
        };
        self.ends.is_some_and(|ends| now >= ends || !self.awaited.iter().any(is_missing))
    }
}

impl View<'_> {
    /// The seed addresses at which another node may be.
    fn other_seeds(self, seeds: &Seeds) -> impl Iterator<Item = &SocketAddr> {
        let own = &self.own.addresses;
        seeds.addrs.iter().filter(|addr| !own.is_own(addr) && !own.means_this_host(addr))
    }

    /// Whether a member is known at this address, and all that are have just started.
    fn is_new(self, seed: &SocketAddr) -> bool {
        let at_seed = self.members.iter().filter(|(_, member)| member.contact.is_at(seed));
        let mut heartbeats = at_seed.map(|(_, member)| member.vitals.heartbeat()).peekable();
        heartbeats.peek().is_some() && heartbeats.all(|it| it < u64::from(PATIENCE))
    }
}

impl Node {
    /// Whether all seed addresses are this node's own.
    pub fn is_its_only_seed(&self) -> bool {
        self.view().other_seeds(&self.seeds).next().is_none()
    }

    /// Whether the cluster may have a state that this node lacks, because it has just started. In a
    /// new cluster, nobody has an older one: then all seeds are as new.
    pub(super) fn may_lack_state(&self) -> bool {
        let Some(catch_up) = &self.seeds.catch_up else { return false };
        let view = self.view();
        let unresolved = self.seeds.addrs.is_empty() && !self.config.seeds.is_empty();
        catch_up.awaits_seed(self.now)
            && (unresolved || !view.other_seeds(&self.seeds).all(|seed| view.is_new(seed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_caught_up_only_when_the_ranges_leave_no_gap() {
        let seeds = Seeds::new(Duration::from_millis(500), Timestamp::ZERO);
        let Some(mut catch_up) = seeds.catch_up else { panic!("it has just started") };
        let mut covers_all = |start: &str, end: Option<&str>| {
            catch_up.complete.insert(start.to_owned(), end.map(str::to_owned));
            catch_up.covers_all()
        };
        assert!(!covers_all("m", None), "nothing is known of a to m");
        assert!(!covers_all("", Some("f")));
        assert!(!covers_all("g", Some("n")), "f is missing");
        assert!(covers_all("c", Some("g")));
    }

    #[test]
    fn an_address_that_is_no_longer_a_seed_has_not_replied() {
        let [first, second] = [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        let mut seeds = Seeds::new(Duration::from_millis(500), Timestamp::ZERO);
        seeds.set(vec![second, first, second]);
        seeds.record_reply(first, "a");
        seeds.record_reply(second, "b");
        seeds.record_reply(SocketAddr::from(([10, 0, 0, 9], 1)), "c");
        assert!(seeds.is_seed("a") && seeds.is_seed("b") && !seeds.is_seed("c"));
        seeds.set(vec![second]);
        assert_eq!(seeds.replied.keys().collect::<Vec<_>>(), [&second]);
    }
}
