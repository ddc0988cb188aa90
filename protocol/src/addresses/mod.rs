//! Addresses: which to advertise, and which of a member's to use (rule P9 in docs/algorithm.md).
//!
//! - **The seeds choose the network** (`network.rs`): the interfaces through which they reply.
//! - **The route to the cluster names the address** (`votes.rs`). Peers overrule it only if they
//!   see an address that the host does not have, as behind NAT.
//! - **Paths follow the network** (`paths.rs`), and **a second family is tested** before it is used
//!   (`families.rs`). A *test* is a request to a single address.
//!
//! [`Addresses`] takes replies, the host's routes and the time. It returns what to advertise and
//! what to test. It sends nothing, and writes nothing to the log.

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
use crate::tuning::VOTE_LIFETIME;

pub(crate) use backoff::Backoff;
use families::Family;
pub use families::FamilyStatus;
pub use network::{HostAddr, Routes};
use network::{HostNetwork, is_private};
pub(crate) use paths::assign_zone;
use votes::{Vote, Votes};

/// Number of addresses that are remembered as leading back here. A replayed request can add one, so
/// the list needs a bound.
const MAX_LOOPS: usize = 32;

/// What this node knows of its own addresses, and of the routes to its peers.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    interval: Duration,
    /// The setting `advertise`, which overrules everything else.
    configured: Vec<SocketAddr>,
    /// The addresses of the sockets.
    bound: Vec<SocketAddr>,
    advertised: Vec<SocketAddr>,
    network: HostNetwork,
    votes: Votes,
    /// Addresses at which our own messages came back, and when to forget that.
    loops: VecDeque<(SocketAddr, Timestamp)>,
    ipv4: Family,
    ipv6: Family,
    /// A peer has replied from another address than loopback.
    has_remote_peers: bool,
    /// Addresses on the cluster's network, of members whose messages take another one.
    untested: BTreeSet<SocketAddr>,
}

/// What the machine reads of its node.
#[derive(Clone, Copy)]
pub(crate) struct AddressInputs<'a> {
    /// Ascending.
    pub(crate) seeds: &'a [SocketAddr],
    pub(crate) members: &'a Members,
    pub(crate) now: Timestamp,
}

/// What a reply says about addresses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reply<'a> {
    pub(crate) peer: &'a str,
    pub(crate) from: SocketAddr,
    /// The request's destination, if that was a single address rather than a member.
    pub(crate) sent_to: Option<SocketAddr>,
    /// The address at which the peer sees this node.
    pub(crate) seen: SocketAddr,
    /// The request may have left from a port at which this node does not listen.
    pub(crate) has_temporary_port: bool,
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
            ipv4: Family::default(),
            ipv6: Family::default(),
            has_remote_peers: false,
            untested: BTreeSet::new(),
        };
        addresses.advertised = addresses.derive();
        addresses
    }

    /// The addresses to advertise.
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
        let (peer, from, seen) = (reply.peer, canonical(reply.from), canonical(reply.seen));
        let route = self.network.local_addr_for(reply.from);
        if route.is_some_and(|local| self.network.record_route(reply, local, inputs.seeds)) {
            self.choose_interfaces(inputs.seeds);
        }
        self.family_mut(from.is_ipv4()).record_reply(from, inputs.now);
        self.has_remote_peers |= !from.ip().is_loopback();

        let seen_here = self.network.find(seen.ip());
        // Behind a proxy on this host, a reply comes from loopback and shows no route.
        let local = route.or(seen_here);
        let own_port = self.wildcard(seen.is_ipv4()).map(SocketAddr::port);
        let port = own_port.filter(|_| reply.has_temporary_port).unwrap_or(seen.port());
        // A peer sees its own proxy if it reports the address at which this node reaches that peer,
        // or if it reports loopback from another host.
        let sees_proxy = (seen.ip(), port) == (from.ip(), from.port())
            || seen.ip().is_loopback() && !from.ip().is_loopback();
        // Behind NAT64, a peer sees the translator's address, which belongs to the other family.
        // The reply has confirmed the family that was dialled, so the vote must go to that one.
        let sees_translator = route.is_some() && seen.is_ipv4() != from.is_ipv4();
        let peer_overrules =
            seen_here.is_none() && !sees_proxy && !sees_translator && !seen.ip().is_unspecified();
        let ip = if peer_overrules { seen.ip() } else { local?.ip };
        let mut addr = SocketAddr::new(ip, self.wildcard(ip.is_ipv4())?.port());
        if peer_overrules {
            addr.set_port(port);
        }
        let is_masqueraded = peer_overrules && route.is_some() && is_private(from.ip());
        let vote = Vote { voter: peer.into(), addr, local, is_masqueraded, at: inputs.now };
        self.votes.record(vote, VOTE_LIFETIME.of(self.interval), &self.network, inputs.members);
        self.update().then(|| {
            if let Some(HostAddr { ip: source, .. }) = route.filter(|_| is_masqueraded) {
                format!(
                    "{peer} sees this node at {addr}, which this host does not have; if peers can \
                     dial the host directly, set `listen` to {source}"
                )
            } else if peer_overrules {
                format!("{peer} sees this node at {addr}")
            } else {
                format!("the host reaches {peer} from {ip}")
            }
        })
    }

    /// Forgets the routes to former seeds and to members that are not alive. True if the advertised
    /// addresses have changed.
    pub(crate) fn review(&mut self, inputs: AddressInputs<'_>) -> bool {
        if self.network.forget_routes(inputs) {
            self.choose_interfaces(inputs.seeds);
        }
        self.update()
    }

    /// The addresses to test now. The first call also starts to offer candidates.
    pub(crate) fn take_tests(
        &mut self,
        inputs: AddressInputs<'_>,
        rng: &mut impl RngExt,
    ) -> BTreeSet<SocketAddr> {
        let mut tests = std::mem::take(&mut self.untested);
        for ipv4 in [true, false] {
            tests.extend(if self.has_remote_peers {
                self.test_family(ipv4, inputs, rng)
            } else {
                self.test_beyond_loopback(ipv4, inputs, rng)
            });
        }
        tests
    }

    fn choose_interfaces(&mut self, seeds: &[SocketAddr]) {
        let named = [&*self.configured, &*self.bound, seeds];
        self.network
            .choose(|ip| named.into_iter().flatten().any(|addr| canonical(*addr).ip() == ip));
        self.follow_host();
    }

    /// Derives the advertised addresses again. True if they have changed.
    fn update(&mut self) -> bool {
        self.votes.keep_best(&self.network);
        let derived = self.derive();
        let has_changed = derived != self.advertised;
        self.advertised = derived;
        has_changed
    }

    /// Configured addresses are used as they are. Otherwise: specific bound addresses, and for each
    /// unspecified one the address with the most votes. Loopback addresses mean nothing to other
    /// hosts, so they are used only if there is nothing else.
    fn derive(&self) -> Vec<SocketAddr> {
        if !self.configured.is_empty() {
            return self.configured.clone();
        }
        let specific = self.bound.iter().filter(|addr| !addr.ip().is_unspecified()).copied();
        let voted = [true, false].map(|ipv4| self.votes.winner(ipv4, &self.advertised));
        let mut addrs: Vec<SocketAddr> = specific.chain(voted.into_iter().flatten()).collect();
        if addrs.iter().any(|addr| !addr.ip().is_loopback()) {
            addrs.retain(|addr| !addr.ip().is_loopback());
        }
        addrs.sort_unstable();
        addrs.dedup();
        addrs.truncate(MAX_ADDRS);
        addrs
    }

    /// The socket on the unspecified address of a family, for which an address has to be found.
    /// `None` if addresses are configured.
    fn wildcard(&self, ipv4: bool) -> Option<&SocketAddr> {
        let is_wildcard =
            |bound: &&SocketAddr| bound.ip().is_unspecified() && bound.is_ipv4() == ipv4;
        self.bound.iter().find(is_wildcard).filter(|_| self.configured.is_empty())
    }

    /// Whether a message to this address would come back to this node.
    pub(crate) fn is_own(&self, addr: &SocketAddr) -> bool {
        let addr = canonical(*addr);
        // One vote is not enough: a liar could name another node's address, and this node would
        // then never send to it.
        let is_confirmed = || self.configured.contains(&addr) || self.votes.count(addr) > 1;
        self.advertised.contains(&addr) && is_confirmed()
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

    /// Whether this is an address of this host, with a port at which this node listens on all
    /// addresses.
    pub(crate) fn is_own_socket(&self, addr: SocketAddr) -> bool {
        let ip = canonical(addr).ip();
        let listens =
            |bound: &SocketAddr| bound.ip().is_unspecified() && bound.port() == addr.port();
        (ip.is_loopback() || ip.is_unspecified() || self.network.host_has(ip))
            && self.bound.iter().any(listens)
    }

    /// A message to this address has come back, so it counts as this node's own `until` a time.
    pub(crate) fn learn_loop(&mut self, addr: SocketAddr, until: Timestamp) {
        if !self.is_own(&addr) {
            self.loops.push_back((canonical(addr), until));
        }
        while self.loops.len() > MAX_LOOPS {
            self.loops.pop_front();
        }
    }

    /// Forgets old loops. The message may have been replayed by an attacker, or the address may
    /// lead elsewhere now. A node that ignored its only seed forever would stay alone.
    pub(crate) fn forget_loops(&mut self, now: Timestamp) {
        self.loops.retain(|(_, until)| now < *until);
    }
}
