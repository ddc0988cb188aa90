//! Finds the network on which the cluster is, so that gossip stays there (rule P17).
//!
//! A host may have a private network, a public interface and a bridge for containers. The node asks
//! the host's routes through which interface it reaches each peer that replies. The *cluster's
//! interfaces* are those that the configuration names, and those through which seeds have replied.
//! Without any, they are those through which members reply. The node takes its addresses from these
//! interfaces, and prefers the addresses of peers to which they lead.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::id::NodeId;
use crate::log::canonical;
use crate::members::Member;
use crate::node::Node;

/// An address from which a host reaches other hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostAddr {
    /// The address. For IPv6, a stable one.
    pub ip: IpAddr,
    /// Whether peers may see temporary addresses of the same /64 instead (RFC 8981).
    pub has_temporaries: bool,
    /// Any number that is the same for all addresses of one interface. Default: 0.
    pub interface: u64,
    /// Whether the interface leads only to containers or virtual machines of this host.
    pub is_local_bridge: bool,
}

impl HostAddr {
    /// Creates one on interface 0, which is no bridge.
    pub fn new(ip: IpAddr, has_temporaries: bool) -> HostAddr {
        HostAddr { ip, has_temporaries, interface: 0, is_local_bridge: false }
    }
}

/// The routes of a host, for [`Node::set_routes`]. The methods must not block.
pub trait Routes: fmt::Debug + Send + Sync {
    /// The address from which the host would send to `peer` now; `None` without a route.
    fn source_for(&self, peer: SocketAddr) -> Option<HostAddr>;

    /// Like [`Routes::source_for`], but the result may be a few seconds old. The node calls this
    /// for most messages.
    fn cached_source_for(&self, peer: SocketAddr) -> Option<HostAddr> {
        self.source_for(peer)
    }
}

/// The host's interfaces, and which of them are the cluster's. Without routes, all are.
#[derive(Clone, Debug, Default)]
pub(super) struct HostNetwork {
    routes: Option<Arc<dyn Routes>>,
    /// Preferred ones first.
    host_addrs: Vec<HostAddr>,
    /// The source of the route to each seed address, when that last replied.
    seeds: BTreeMap<SocketAddr, HostAddr>,
    /// The source of the route to each live member. Empty while seeds or the configuration name an
    /// interface.
    members: BTreeMap<NodeId, HostAddr>,
    /// The host's addresses that have led to the cluster. Empty until one has.
    sources: Vec<HostAddr>,
}

impl HostNetwork {
    /// The stable address, if `seen` is a temporary one of this host.
    pub(super) fn stable(&self, seen: IpAddr) -> IpAddr {
        let is_its_subnet = |host: &&HostAddr| match (host.ip, seen) {
            (IpAddr::V6(own), IpAddr::V6(seen)) => own.to_bits() >> 64 == seen.to_bits() >> 64,
            _ => false,
        };
        let all = self.sources.iter().chain(&self.host_addrs);
        all.filter(|host| host.has_temporaries).find(is_its_subnet).map_or(seen, |host| host.ip)
    }

    pub(super) fn host_has(&self, ip: IpAddr) -> bool {
        self.host_addrs.iter().any(|host| host.ip == ip)
    }

    /// Whether this address is on one of the cluster's interfaces.
    pub(super) fn contains(&self, host: &HostAddr) -> bool {
        self.sources.iter().any(|source| source.interface == host.interface)
    }

    /// Whether messages to a peer leave through one of the cluster's interfaces. `None` if there is
    /// no route, or if routes are unknown.
    pub(super) fn leads_to(&self, peer: SocketAddr) -> Option<bool> {
        let routes = self.routes.as_ref()?;
        if self.sources.is_empty() {
            // The first reply will tell. Until then, a private address is the safer guess.
            return Some(is_private(peer.ip()));
        }
        routes.cached_source_for(peer).map(|source| self.contains(&source))
    }

    /// The host's address in a family on the cluster's interfaces. One that has led to the cluster
    /// is preferred, because an interface may have several prefixes.
    pub(super) fn host_addr(&self, ipv4: bool) -> Option<IpAddr> {
        let is_fit = |host: &&HostAddr| {
            host.ip.is_ipv4() == ipv4
                && (self.routes.is_none() || is_routable(host.ip) && self.contains(host))
        };
        let has_not_led = |host: &&HostAddr| self.sources.iter().all(|other| other.ip != host.ip);
        self.host_addrs.iter().filter(is_fit).min_by_key(has_not_led).map(|host| host.ip)
    }

    /// Chooses the cluster's interfaces. `is_named` is true for addresses in the configuration.
    fn choose(&mut self, is_named: impl Fn(IpAddr) -> bool) {
        let named = self.host_addrs.iter().filter(|host| is_named(host.ip));
        let mut sources: Vec<HostAddr> = named.chain(self.seeds.values()).copied().collect();
        let leaves_the_host = |source: &HostAddr| !source.is_local_bridge;
        if sources.iter().any(leaves_the_host) {
            self.members.clear();
        }
        for source in self.members.values() {
            if !sources.contains(source) {
                sources.push(*source);
            }
        }
        // Other hosts cannot reach a bridge, so it counts only for a cluster within this host.
        if sources.iter().any(leaves_the_host) {
            sources.retain(leaves_the_host);
        }
        // A node that has lost its peers stays where they were.
        if !sources.is_empty() {
            self.sources = sources;
        }
    }
}

/// Whether other networks may use the same address (RFC 1918, RFC 6598, RFC 4193).
pub(super) fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || ip.to_bits() >> 22 == 0x6440_0000 >> 22,
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// Whether hosts on other links could reach this address.
pub(super) fn is_routable(ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !is_link_local && !ip.is_loopback() && !ip.is_unspecified()
}

impl Node {
    /// Sets the host's current addresses, the preferred one of each family first. With them, a node
    /// on `0.0.0.0` and `[::]` comes to advertise both families, even if its seeds have one. Without
    /// them, it advertises only those over which peers happen to reply.
    pub fn set_host_addrs(&mut self, addrs: &[HostAddr]) {
        let network = &mut self.own.addresses.network;
        network.host_addrs = addrs.to_vec();
        let has_interface =
            |source: &HostAddr| addrs.iter().any(|host| host.interface == source.interface);
        network.seeds.retain(|_, source| has_interface(source));
        self.own.addresses.outdate_lost_sources();
        self.choose_interfaces();
    }

    /// Lets the node ask for the host's routes. It then keeps to the interfaces that reach its
    /// cluster, and [`Node::set_host_addrs`] must name all addresses that the routes can return.
    pub fn set_routes(&mut self, routes: Arc<dyn Routes>) {
        self.own.addresses.network.routes = Some(routes);
    }

    /// Looks up the route to a peer that has replied `from` an address, to a request that was
    /// `sent_to` a single address or to the peer as a member. Returns the route's source.
    ///
    /// Only a reply proves a route: while a VPN is down, its addresses take the default route.
    pub(super) fn record_route(
        &mut self,
        peer: &str,
        from: SocketAddr,
        sent_to: Option<SocketAddr>,
    ) -> Option<HostAddr> {
        let network = &mut self.own.addresses.network;
        let routes = network.routes.as_ref().filter(|_| !canonical(from).ip().is_loopback())?;
        let source = routes.source_for(from)?;
        let is_replier =
            |seed: &&SocketAddr| Some(**seed) == sent_to || canonical(**seed) == canonical(from);
        let seed = self.seeds.addrs.iter().find(is_replier);
        // The reply may have come over an older connection, on another network than the seed's.
        let former = match seed.and_then(|seed| Some((*seed, routes.source_for(*seed)?))) {
            Some((seed, source)) => network.seeds.insert(seed, source).filter(|old| *old == source),
            None => network.members.insert(peer.into(), source).filter(|old| *old == source),
        };
        if former.is_none() {
            self.choose_interfaces();
        }
        Some(source)
    }

    /// Forgets the routes to former seeds and to members that are not alive.
    pub(super) fn forget_routes(&mut self) {
        let network = &mut self.own.addresses.network;
        let before = network.seeds.len() + network.members.len();
        network.seeds.retain(|addr, _| self.seeds.addrs.binary_search(addr).is_ok());
        network.members.retain(|peer, _| self.members.get(peer).is_some_and(Member::is_live));
        if network.seeds.len() + network.members.len() < before {
            self.choose_interfaces();
        }
    }

    fn choose_interfaces(&mut self) {
        let named = [&self.config.advertise_addrs, &self.config.bound_addrs, &self.seeds.addrs];
        let is_named = |ip| named.iter().copied().flatten().any(|addr| canonical(*addr).ip() == ip);
        let addresses = &mut self.own.addresses;
        if addresses.network.routes.is_some() {
            addresses.network.choose(is_named);
        }
        addresses.follow_host();
    }
}
