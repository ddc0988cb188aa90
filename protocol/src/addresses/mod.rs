//! Decides which addresses to advertise, and which of a member's addresses to use (rule P9 in
//! docs/internals/algorithm.md).
//!
//! A node that listens on `0.0.0.0` or `[::]` has to find out which of its host's addresses its
//! peers can reach:
//!
//! - The interfaces through which the seeds reply form *the cluster's network* (`network.rs`).
//! - Each reply is a *vote* for the source address of the route to that peer (`votes.rs`). The peer
//!   overrules the route only if it observes an address that the host does not have, as behind NAT.
//! - A *test* is a request to a single address. Tests move traffic onto the cluster's network
//!   (`paths.rs`), and check a second address family before it is used (`families.rs`).
//!
//! [`Addresses`] takes replies, the host's routes and the time, and returns what to advertise and
//! what to test. It neither sends messages nor writes to the log.

mod backoff;
mod families;
mod network;
mod paths;
#[cfg(test)]
mod tests;
mod votes;

use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;

use crate::config::Config;
use crate::log::{MAX_ADDRS, canonical};
use crate::members::Members;
use crate::time::Timestamp;
use crate::tuning::Intervals;

pub(crate) use backoff::Backoff;
use families::FamilyState;
pub use families::FamilyStatus;
pub use network::{HostAddr, Routes};
use network::{HostNetwork, is_private, is_translator};
pub(crate) use paths::assign_zone;
use votes::{Vote, Votes};

/// A vote on this node's address is dropped if it is older than this and a newer one differs.
/// Otherwise stale votes would hide a move (rule P9).
const VOTE_LIFETIME: Intervals = Intervals(20);

/// The maximum number of looping addresses that are stored. A replayed request can add one.
const MAX_LOOPS: usize = 32;

/// An address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IpFamily {
    V4,
    V6,
}

impl IpFamily {
    pub(crate) const ALL: [IpFamily; 2] = [IpFamily::V4, IpFamily::V6];

    fn of(ip: IpAddr) -> IpFamily {
        if ip.is_ipv4() { IpFamily::V4 } else { IpFamily::V6 }
    }

    fn includes(self, ip: IpAddr) -> bool {
        IpFamily::of(ip) == self
    }
}

/// This node's own addresses, and the routes to its peers.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    interval: Duration,
    /// The setting `advertise`, which overrules everything else.
    configured: Vec<SocketAddr>,
    /// The addresses of the sockets.
    bound: Vec<SocketAddr>,
    /// The latest result of [`Addresses::derive`].
    advertised: Vec<SocketAddr>,
    network: HostNetwork,
    votes: Votes,
    /// The addresses that have looped this node's requests back to it, each with its expiry.
    loops: VecDeque<(SocketAddr, Timestamp)>,
    ipv4: FamilyState,
    ipv6: FamilyState,
    /// A peer has replied from an address other than loopback.
    has_remote_peers: bool,
    /// Addresses on the cluster's network that are due for a test, because their members' messages
    /// arrive over another network.
    untested: BTreeSet<SocketAddr>,
}

/// The inputs from the rest of the node.
#[derive(Clone, Copy)]
pub(crate) struct AddressInputs<'a> {
    /// The seed addresses, sorted.
    pub(crate) seeds: &'a [SocketAddr],
    pub(crate) members: &'a Members,
    pub(crate) now: Timestamp,
}

/// The addresses involved in a reply to this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reply<'a> {
    pub(crate) peer: &'a str,
    /// The reply's source address.
    pub(crate) from: SocketAddr,
    /// The request's destination, if that was a single address rather than a member.
    pub(crate) sent_to: Option<SocketAddr>,
    /// The address at which the peer sees this node.
    pub(crate) seen: SocketAddr,
    /// The request has left from a port at which this node does not listen.
    pub(crate) has_temporary_port: bool,
    /// `seen` is a seed address that leads to another node.
    pub(crate) sees_foreign_seed: bool,
    /// `seen` is a seed address that has returned this node's request with its source unchanged.
    pub(crate) sees_looping_seed: bool,
}

/// The evidence on which a vote is based.
#[derive(Clone, Copy)]
enum VoteBasis {
    /// The host's own address on the path to the peer.
    Local,
    /// An address that the peer observes, and that the host does not have.
    Observed,
    /// The same within a private network, where peers can probably dial the route's `source`.
    Masqueraded { source: IpAddr },
}

impl VoteBasis {
    /// Explains to the operator why a `peer`'s reply made this node advertise `addr`.
    fn explain(self, peer: &str, addr: SocketAddr) -> String {
        match self {
            VoteBasis::Local => format!("the host reaches {peer} from {}", addr.ip()),
            VoteBasis::Observed => format!("{peer} sees this node at {addr}"),
            VoteBasis::Masqueraded { source } => format!(
                "{peer} sees this node at {addr}, which this host does not have; if peers can \
                 dial the host directly, set `listen` to {source}"
            ),
        }
    }
}

/// Returns whether a peer whose reply came `from` an address has `seen` a proxy, not this node.
fn is_proxy(seen: SocketAddr, from: SocketAddr, route: Option<HostAddr>) -> bool {
    if seen.ip() != from.ip() {
        // Another host sees loopback only if the proxy runs there.
        return seen.ip().is_loopback() && !from.ip().is_loopback();
    }

    // Both nodes see each other at the same IP address. That is a proxy between them, unless it is
    // the public address of a gateway that forwards one port to each.
    let may_be_gateway = route.is_none_or(|local| is_private(local.ip) && !is_private(seen.ip()));
    seen.port() == from.port() || !may_be_gateway
}

impl Addresses {
    pub(crate) fn new(config: &Config) -> Addresses {
        let mut addresses = Addresses {
            interval: config.gossip_interval,
            configured: config.advertise_addrs.iter().copied().map(canonical).collect(),
            bound: config.bound_addrs.iter().copied().map(canonical).collect(),
            advertised: Vec::new(),
            network: HostNetwork::default(),
            votes: Votes::default(),
            loops: VecDeque::new(),
            ipv4: FamilyState::default(),
            ipv6: FamilyState::default(),
            has_remote_peers: false,
            untested: BTreeSet::new(),
        };
        addresses.advertised = addresses.derive();
        addresses
    }

    /// Returns the addresses to advertise.
    pub(crate) fn advertised(&self) -> &[SocketAddr] {
        &self.advertised
    }

    pub(crate) fn set_routes(&mut self, routes: Arc<dyn Routes>) {
        self.network.set_routes(routes);
    }

    pub(crate) fn set_host_addrs(&mut self, addrs: &[HostAddr], seeds: &[SocketAddr]) {
        self.network.set_host_addrs(addrs);
        self.choose_interfaces(seeds);
    }

    /// Records a reply. If that changes the advertised addresses, returns the reason.
    pub(crate) fn record_reply(
        &mut self,
        reply: Reply<'_>,
        inputs: AddressInputs<'_>,
    ) -> Option<String> {
        let route = self.network.local_addr_for(reply.from);
        if let Some(local) = route {
            let has_changed = self.network.record_route(reply, local, inputs.seeds);
            if has_changed {
                self.choose_interfaces(inputs.seeds);
            }
        }

        let from = canonical(reply.from);
        self.state_mut(IpFamily::of(from.ip())).record_reply(from, inputs.now);
        self.has_remote_peers |= !from.ip().is_loopback();

        let (vote, basis) = self.vote_of(reply, route, inputs.now)?;
        let addr = vote.addr;
        self.votes.record(vote, VOTE_LIFETIME.of(self.interval), &self.network, inputs.members);

        let has_changed = self.update();
        has_changed.then(|| basis.explain(reply.peer, addr))
    }

    /// Returns a reply's vote, given the local address of the `route` to its sender.
    ///
    /// Returns `None` if the reply yields no address, or no socket needs one of that family.
    fn vote_of(
        &self,
        reply: Reply<'_>,
        route: Option<HostAddr>,
        now: Timestamp,
    ) -> Option<(Vote, VoteBasis)> {
        let from = canonical(reply.from);
        let seen = canonical(reply.seen);
        let seen_here = self.network.find(seen.ip());
        let seen_port = match self.wildcard(IpFamily::of(seen.ip())) {
            Some(socket) if reply.has_temporary_port => socket.port(),
            _ => seen.port(),
        };

        let sees_balancer = reply.sees_foreign_seed
            || (reply.sees_looping_seed && !self.is_one_to_one_nat(seen, from, route));
        let sees_proxy =
            sees_balancer || is_proxy(SocketAddr::new(seen.ip(), seen_port), from, route);
        // Behind NAT64, a peer sees the translator's address, which belongs to the other family.
        // The reply has confirmed the family that was dialled, so the vote must go to that one.
        let sees_translator = route.is_some() && seen.is_ipv4() != from.is_ipv4();
        let peer_overrules =
            seen_here.is_none() && !sees_proxy && !sees_translator && !seen.ip().is_unspecified();

        // Behind a proxy on this host, a reply comes from loopback and shows no route.
        let local = route.or(seen_here);
        let ip = if peer_overrules { seen.ip() } else { local?.ip };
        let socket = self.wildcard(IpFamily::of(ip))?;
        let port = if peer_overrules { seen_port } else { socket.port() };
        let addr = SocketAddr::new(ip, port);

        let basis = match route {
            _ if !peer_overrules => VoteBasis::Local,
            Some(source) if is_private(from.ip()) && !is_translator(source.ip) => {
                VoteBasis::Masqueraded { source: source.ip }
            }
            _ => VoteBasis::Observed,
        };
        let is_masqueraded = matches!(basis, VoteBasis::Masqueraded { .. });
        Some((Vote { voter: reply.peer.into(), addr, local, is_masqueraded, at: now }, basis))
    }

    /// Returns whether a peer on the public network sees this node's own port at a public address,
    /// although the `route` to it starts at a private one, which that peer could not dial.
    fn is_one_to_one_nat(
        &self,
        seen: SocketAddr,
        from: SocketAddr,
        route: Option<HostAddr>,
    ) -> bool {
        let socket = self.wildcard(IpFamily::of(seen.ip()));
        let keeps_port = socket.is_some_and(|socket| socket.port() == seen.port());
        let is_public = !is_private(seen.ip()) && !is_private(from.ip());
        keeps_port && is_public && route.is_some_and(|local| is_private(local.ip))
    }

    /// Drops outdated routes, and returns whether the advertised addresses changed.
    pub(crate) fn review(&mut self, inputs: AddressInputs<'_>) -> bool {
        let has_dropped_routes = self.network.forget_routes(inputs);
        if has_dropped_routes {
            self.choose_interfaces(inputs.seeds);
        }
        self.update()
    }

    /// Returns the addresses that are due for a test, and records them as tested.
    ///
    /// This also starts offering the host's unconfirmed addresses for peers to test.
    pub(crate) fn take_tests(
        &mut self,
        inputs: AddressInputs<'_>,
        rng: &mut impl RngExt,
    ) -> BTreeSet<SocketAddr> {
        let mut tests = std::mem::take(&mut self.untested);
        for family in IpFamily::ALL {
            let test = if self.has_remote_peers {
                self.test_family(family, inputs, rng)
            } else {
                self.test_beyond_loopback(family, inputs, rng)
            };
            tests.extend(test);
        }
        tests
    }

    /// Determines the cluster's network again, and the host's addresses on it.
    fn choose_interfaces(&mut self, seeds: &[SocketAddr]) {
        let named = [&*self.configured, &*self.bound, seeds];
        self.network
            .choose(|ip| named.into_iter().flatten().any(|addr| canonical(*addr).ip() == ip));
        self.update_host_addrs();
    }

    /// Recomputes the advertised addresses, and returns whether they changed.
    fn update(&mut self) -> bool {
        self.votes.keep_best(&self.network);
        let derived = self.derive();
        let has_changed = derived != self.advertised;
        self.advertised = derived;
        has_changed
    }

    /// Computes the addresses to advertise.
    ///
    /// Unless they are configured, each socket contributes the address to which it is bound or, if
    /// that is a wildcard, the one with the most votes.
    fn derive(&self) -> Vec<SocketAddr> {
        if !self.configured.is_empty() {
            return self.configured.clone();
        }

        let specific = self.bound.iter().filter(|addr| !addr.ip().is_unspecified()).copied();
        let voted = IpFamily::ALL.map(|family| self.votes.winner(family, &self.advertised));
        let mut addrs: Vec<SocketAddr> = specific.chain(voted.into_iter().flatten()).collect();

        // Loopback addresses are useless to other hosts, so they are only a last resort.
        if addrs.iter().any(|addr| !addr.ip().is_loopback()) {
            addrs.retain(|addr| !addr.ip().is_loopback());
        }

        addrs.sort_unstable();
        addrs.dedup();
        addrs.truncate(MAX_ADDRS);
        addrs
    }

    /// Returns the socket on `0.0.0.0` or `[::]`, if an address has to be discovered for it.
    fn wildcard(&self, family: IpFamily) -> Option<&SocketAddr> {
        if !self.configured.is_empty() {
            return None;
        }
        self.bound.iter().find(|bound| bound.ip().is_unspecified() && family.includes(bound.ip()))
    }

    /// Returns whether a message to this address would come back to this node.
    pub(crate) fn is_own(&self, addr: &SocketAddr) -> bool {
        let addr = canonical(*addr);
        // One vote is not enough: a malicious peer could report another node's address, to which
        // this node would then never send.
        let is_confirmed = self.advertised.contains(&addr)
            && (self.configured.contains(&addr) || self.votes.count(addr) > 1);
        let has_looped = self.loops.iter().any(|(other, _)| *other == addr);
        let is_bound = self.bound.contains(&addr) && !addr.ip().is_unspecified();
        is_confirmed || has_looped || is_bound
    }

    /// Returns whether a seed address was probably meant to be this node, but does not reach it.
    ///
    /// That is a loopback address with this node's port, while the node only listens elsewhere.
    /// Some systems resolve the host's own name to one, such as 127.0.1.1 on Debian. Another
    /// process could be listening there, so the node still sends requests to it.
    pub(crate) fn means_this_host(&self, addr: &SocketAddr) -> bool {
        let is_here = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
        canonical(*addr).ip().is_loopback()
            && self.bound.iter().any(|bound| bound.port() == addr.port())
            && !self.bound.iter().any(|bound| is_here(bound.ip()))
    }

    /// Returns whether this is an address of this host, with a port at which this node listens on
    /// all addresses.
    pub(crate) fn is_own_socket(&self, addr: SocketAddr) -> bool {
        let ip = canonical(addr).ip();
        let listens =
            |bound: &SocketAddr| bound.ip().is_unspecified() && bound.port() == addr.port();
        let is_this_host = ip.is_loopback() || ip.is_unspecified() || self.network.host_has(ip);
        is_this_host && self.bound.iter().any(listens)
    }

    /// Returns whether the host has this IP address on an interface other than loopback.
    pub(crate) fn host_has(&self, addr: SocketAddr) -> bool {
        self.network.host_has(canonical(addr).ip())
    }

    /// Records that a request to `addr` looped back, so that the address is avoided `until` then.
    pub(crate) fn record_loop(&mut self, addr: SocketAddr, until: Timestamp) {
        if !self.is_own(&addr) {
            self.loops.push_back((canonical(addr), until));
        }
        while self.loops.len() > MAX_LOOPS {
            self.loops.pop_front();
        }
    }

    /// Drops the loops that have expired.
    ///
    /// The request may have been replayed by an attacker, or the address may lead elsewhere now. A
    /// node that ignored its only seed forever would never join.
    pub(crate) fn forget_loops(&mut self, now: Timestamp) {
        self.loops.retain(|(_, until)| now < *until);
    }
}
