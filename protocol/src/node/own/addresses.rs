//! The addresses that this node advertises, and those that lead back to itself.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::config::Config;
use crate::event::Notice;
use crate::id::NodeId;
use crate::log::{
    KEY_ADDRS, MAX_ADDRS, canonical, decode_addrs, encode_addrs, encode_candidates, is_link_local,
};
use crate::members::Member;
use crate::node::Node;
use crate::node::own::families::Family;
use crate::node::own::network::{HostAddr, HostNetwork, is_routable};
use crate::time::Timestamp;
use crate::tuning::{LOOP_LIFETIME, VOTE_LIFETIME};

/// Number of votes that are remembered per address family. With few, a handful of peers could
/// outvote the rest. With many, a new address would take longer to win.
const MAX_VOTES: usize = 16;
/// Number of addresses that are remembered as leading back here. A replayed request can add one, so
/// the list needs a bound.
const MAX_LOOPS: usize = 32;

/// What this node knows of its own addresses.
#[derive(Clone, Debug)]
pub(crate) struct OwnAddresses {
    /// Configured addresses, which are never changed.
    configured: Vec<SocketAddr>,
    bound: Vec<SocketAddr>,
    /// Newest last.
    votes: VecDeque<Vote>,
    /// Addresses at which our own messages came back, and when.
    loops: VecDeque<(SocketAddr, Timestamp)>,
    advertised: Vec<SocketAddr>,
    pub(super) network: HostNetwork,
    ipv4: Family,
    ipv6: Family,
    /// A peer has replied from another address than loopback.
    pub(super) has_remote_peers: bool,
}

/// A vote: a peer has seen us at an address.
#[derive(Clone, Debug)]
struct Vote {
    voter: NodeId,
    addr: SocketAddr,
    at: Timestamp,
    /// The host's address from which it reached the voter, if routes are known.
    source: Option<HostAddr>,
}

impl Vote {
    fn is_of_family(&self, addr: SocketAddr) -> bool {
        self.addr.is_ipv4() == addr.is_ipv4()
    }
}

impl OwnAddresses {
    pub(crate) fn new(config: &Config) -> OwnAddresses {
        let mut addresses = OwnAddresses {
            configured: config.advertise_addrs.iter().copied().map(canonical).collect(),
            bound: config.bound_addrs.iter().copied().map(canonical).collect(),
            votes: VecDeque::new(),
            loops: VecDeque::new(),
            advertised: Vec::new(),
            network: HostNetwork::default(),
            ipv4: Family::default(),
            ipv6: Family::default(),
            has_remote_peers: false,
        };
        addresses.advertised = addresses.derive();
        addresses
    }

    /// The addresses to advertise.
    pub(crate) fn advertised(&self) -> &[SocketAddr] {
        &self.advertised
    }

    pub(super) fn family(&self, ipv4: bool) -> &Family {
        if ipv4 { &self.ipv4 } else { &self.ipv6 }
    }

    pub(super) fn family_mut(&mut self, ipv4: bool) -> &mut Family {
        if ipv4 { &mut self.ipv4 } else { &mut self.ipv6 }
    }

    /// The socket on the unspecified address of a family, whose advertised address peers vote on.
    /// `None` if addresses are configured.
    fn wildcard(&self, ipv4: bool) -> Option<&SocketAddr> {
        let is_wildcard =
            |bound: &&SocketAddr| bound.ip().is_unspecified() && bound.is_ipv4() == ipv4;
        self.bound.iter().find(is_wildcard).filter(|_| self.configured.is_empty())
    }

    /// The addresses that peers should test (rule P15).
    fn candidates(&self, interval: Duration, now: Timestamp) -> Vec<SocketAddr> {
        let candidate = |ipv4| {
            let ip = self.family(ipv4).candidate(interval, now)?;
            Some(SocketAddr::new(ip, self.wildcard(ipv4)?.port()))
        };
        let candidates = [true, false].into_iter().filter_map(candidate);
        candidates.filter(|addr| !self.advertised.contains(addr)).collect()
    }

    /// Gives each family the host's address on the cluster's network, or that of its socket.
    pub(super) fn follow_host(&mut self) {
        for ipv4 in [true, false] {
            let sockets =
                || self.bound.iter().map(SocketAddr::ip).filter(|ip| ip.is_ipv4() == ipv4);
            let host = if self.bound.is_empty() || sockets().any(|ip| ip.is_unspecified()) {
                self.network.host_addr(ipv4)
            } else {
                sockets().find(|ip| is_routable(*ip) && self.network.host_has(*ip))
            };
            // The host no longer sends from the former address, so the next vote for another wins.
            let former = self.family_mut(ipv4).set_host(host);
            for vote in self.votes.iter_mut().filter(|vote| Some(vote.addr.ip()) == former) {
                vote.at = Timestamp::MIN;
            }
        }
    }

    /// Marks as old the votes that came over an address that the host has lost. Otherwise they
    /// would keep out the votes over other interfaces.
    pub(super) fn outdate_lost_sources(&mut self) {
        for vote in &mut self.votes {
            if vote.source.take_if(|source| !self.network.host_has(source.ip)).is_some() {
                vote.at = Timestamp::MIN;
            }
        }
    }

    /// Whether votes over this source count. Those over other interfaces than the cluster's do only
    /// while there is no better one (rule P17).
    fn counts(&self, source: Option<HostAddr>) -> bool {
        let is_on_network = |source: HostAddr| self.network.contains(&source);
        source.is_none_or(is_on_network)
            || !self.votes.iter().filter_map(|vote| vote.source).any(is_on_network)
    }

    /// Whether a message to this address would come back to this node.
    pub(crate) fn is_own(&self, addr: &SocketAddr) -> bool {
        let addr = canonical(*addr);
        self.advertised.contains(&addr) && self.is_confirmed(addr)
            || self.loops.iter().any(|(other, _)| *other == addr)
            || self.bound.contains(&addr) && !addr.ip().is_unspecified()
    }

    /// Whether this seed address probably means this node: it is a loopback address with this
    /// node's port, while the node listens only on other addresses. Some systems resolve the host's
    /// own name to a loopback address, such as 127.0.1.1 on Debian.
    ///
    /// Another process of this host could listen there. So the node goes on to send requests to it.
    pub(crate) fn means_this_host(&self, addr: &SocketAddr) -> bool {
        let is_here = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
        canonical(*addr).ip().is_loopback()
            && self.bound.iter().any(|bound| bound.port() == addr.port())
            && !self.bound.iter().any(|bound| is_here(bound.ip()))
    }

    /// Whether an address is configured, or has two votes. One vote is not enough: a liar could
    /// name another node's address, and this node would then never send to it.
    fn is_confirmed(&self, addr: SocketAddr) -> bool {
        let votes = self.votes.iter().filter(|vote| vote.addr == addr).count();
        votes > 1 || self.configured.contains(&addr)
    }

    /// Whether there is a socket for this address family. If the bound addresses are unknown, every
    /// family counts as reachable.
    pub(crate) fn can_reach(&self, addr: &SocketAddr) -> bool {
        self.has_socket(canonical(*addr).is_ipv4())
    }

    pub(super) fn has_socket(&self, ipv4: bool) -> bool {
        self.bound.is_empty() || self.bound.iter().any(|bound| bound.is_ipv4() == ipv4)
    }

    /// Whether a message to this address can reach another node.
    pub(crate) fn can_use(&self, addr: &SocketAddr) -> bool {
        self.can_reach(addr) && !self.is_own(addr)
    }

    /// The addresses among `addrs` to which this node can send. If the cluster's interfaces lead to
    /// some, those behind other interfaces are left out (rule P17).
    pub(crate) fn usable(&self, addrs: &Arc<[SocketAddr]>) -> Arc<[SocketAddr]> {
        let leads_to = |addr: &SocketAddr| self.network.leads_to(*addr);
        let has_choice = addrs.len() > 1
            && addrs.iter().any(|addr| self.can_use(addr) && leads_to(addr) == Some(true));
        let is_usable = |addr: &SocketAddr| {
            self.can_use(addr) && !(has_choice && leads_to(addr) == Some(false))
        };
        if addrs.iter().all(is_usable) {
            return addrs.clone();
        }
        addrs.iter().copied().filter(is_usable).collect()
    }

    /// One of our own messages came back. If it was sent to a single address, that one leads here.
    /// If there were several, any of them could be the one.
    pub(crate) fn learn_loop(&mut self, addrs: &[SocketAddr], now: Timestamp) {
        if let [addr] = addrs
            && !self.is_own(addr)
        {
            self.loops.push_back((canonical(*addr), now));
        }
        while self.loops.len() > MAX_LOOPS {
            self.loops.pop_front();
        }
    }

    /// Forgets old loops. The message may have been replayed by an attacker, or the address may
    /// lead elsewhere now. A node that ignored its only seed forever would stay alone.
    pub(crate) fn forget_loops(&mut self, gossip_interval: Duration, now: Timestamp) {
        self.loops.retain(|(_, at)| now.since(*at) < LOOP_LIFETIME.of(gossip_interval));
    }

    /// Records a peer's vote. Votes for other addresses are dropped if they are older than
    /// `max_age` or come from members that are not alive: otherwise a new address would not get a
    /// majority for a long time. True if the advertised addresses changed.
    fn record_vote(
        &mut self,
        mut vote: Vote,
        max_age: Duration,
        is_live: impl Fn(&str) -> bool,
    ) -> bool {
        let is_open = self.wildcard(vote.addr.is_ipv4()).is_some();
        if !is_open || vote.addr.ip().is_unspecified() || !self.counts(vote.source) {
            return false;
        }
        vote.addr.set_ip(self.network.stable(vote.addr.ip()));
        let addr = vote.addr;
        self.votes.retain(|earlier| {
            let is_current = vote.at.since(earlier.at) <= max_age && is_live(&earlier.voter);
            let stays = earlier.voter != vote.voter && (earlier.addr == addr || is_current);
            stays || !earlier.is_of_family(addr)
        });
        self.votes.push_back(vote);
        let family = || self.votes.iter().filter(|vote| vote.is_of_family(addr));
        if family().count() > MAX_VOTES
            && let Some(oldest) = self.votes.iter().position(|vote| vote.is_of_family(addr))
        {
            self.votes.remove(oldest);
        }
        self.update()
    }

    /// Drops the votes that no longer count, and derives the advertised addresses again. True if
    /// they changed.
    pub(super) fn update(&mut self) -> bool {
        let mut index = 0;
        while let Some(vote) = self.votes.get(index) {
            if self.counts(vote.source) {
                index += 1;
            } else {
                self.votes.remove(index);
            }
        }
        let derived = self.derive();
        let changed = derived != self.advertised;
        self.advertised = derived;
        changed
    }

    /// Configured addresses are used as they are. Otherwise: specific bound addresses, and for each
    /// unspecified one the address that most peers report. Loopback addresses mean nothing to other
    /// hosts, so they are used only if there is nothing else.
    fn derive(&self) -> Vec<SocketAddr> {
        if !self.configured.is_empty() {
            return self.configured.clone();
        }
        let mut addrs: Vec<SocketAddr> =
            self.bound.iter().filter(|addr| !addr.ip().is_unspecified()).copied().collect();
        for ipv4 in [true, false] {
            if self.wildcard(ipv4).is_some() {
                addrs.extend(self.most_voted(ipv4));
            }
        }
        if addrs.iter().any(|addr| !addr.ip().is_loopback()) {
            addrs.retain(|addr| !addr.ip().is_loopback());
        }
        addrs.sort_unstable();
        addrs.dedup();
        addrs.truncate(MAX_ADDRS);
        addrs
    }

    /// The address that most peers report. Others are preferred to link-local and loopback ones, and
    /// the current one wins a tie.
    fn most_voted(&self, ipv4: bool) -> Option<SocketAddr> {
        let voted_addrs = || self.votes.iter().map(|vote| vote.addr);
        let votes = |addr: SocketAddr| voted_addrs().filter(|seen| *seen == addr).count();
        voted_addrs().filter(|addr| addr.is_ipv4() == ipv4).max_by_key(|addr| {
            let scope = (!addr.ip().is_loopback(), !is_link_local(addr));
            (scope, votes(*addr), self.advertised.contains(addr), *addr)
        })
    }
}

impl Node {
    /// A reply `from` a peer has reported this node's address. If others are advertised now,
    /// announces them. The identity stays the same. `sent_to` is the address of the request, if that
    /// went to whichever node is there.
    pub(in crate::node) fn record_own_address(
        &mut self,
        voter: &str,
        from: SocketAddr,
        sent_to: Option<SocketAddr>,
        mut addr: SocketAddr,
    ) {
        let source = self.record_route(voter, from, sent_to);
        let from = canonical(from);
        self.own.addresses.family_mut(from.is_ipv4()).record_reply(from, self.now);
        self.own.addresses.has_remote_peers |= !from.ip().is_loopback();
        let same_family = |bound: &&SocketAddr| bound.is_ipv4() == canonical(addr).is_ipv4();
        if let Some(bound) = self.own.addresses.bound.iter().find(same_family)
            && bound.port() != addr.port()
            && self.may_see_temporary_port(voter)
        {
            addr.set_port(bound.port());
        }
        let max_age = VOTE_LIFETIME.of(self.config.gossip_interval);
        let is_live = |peer: &str| self.members.get(peer).is_some_and(Member::is_live);
        let vote = Vote { voter: voter.into(), addr: canonical(addr), at: self.now, source };
        if self.own.addresses.record_vote(vote, max_age, is_live) {
            self.report_addrs(format!("{voter} sees this node at {}", canonical(addr)));
        }
    }

    /// Announces advertised addresses that have changed, and tells the operator why.
    pub(super) fn report_addrs(&mut self, reason: String) {
        let announced = self.own.log.state().get(KEY_ADDRS).and_then(|entry| entry.value());
        let from = announced.map(decode_addrs).unwrap_or_default();
        let to = self.own.addresses.advertised().to_vec();
        self.out.notify(Notice::AdvertisedAddrsChanged { from, to, reason });
        self.announce_addrs();
    }

    /// Writes the advertised addresses and the candidates to the log, if they have changed.
    pub(super) fn announce_addrs(&mut self) {
        let candidates = self.own.addresses.candidates(self.config.gossip_interval, self.now);
        let mut text = encode_addrs(self.own.addresses.advertised());
        encode_candidates(&mut text, &candidates);
        if self.own.log.state().get(KEY_ADDRS).and_then(|entry| entry.value()) == Some(&text) {
            return;
        }
        let before = self.own.log.version();
        self.own.log.set_reserved(KEY_ADDRS, &text, self.now);
        self.out.dirty.insert(self.config.node_id.clone());
        self.push_own(before);
    }
}
