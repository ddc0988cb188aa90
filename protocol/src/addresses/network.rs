//! Finds the network that the cluster uses, so that gossip stays on it.
//!
//! A host may have a private network, a public interface and a bridge for containers. When a peer
//! replies, the node looks up the route to it. The route names the *local address*, and thus the
//! interface, from which the host sends to that peer.
//!
//! The *cluster's interfaces* are those with an address in the configuration, and those that lead
//! to a seed that has replied. If there are none, the routes to live members decide. The node
//! advertises addresses on these interfaces, and prefers peer addresses that are routed over them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::addresses::{AddressInputs, IpFamily, Reply};
use crate::id::NodeId;
use crate::log::canonical;
use crate::members::Member;

/// An address from which a host reaches other hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostAddr {
    /// The address. For IPv6, a stable one.
    pub ip: IpAddr,
    /// Whether peers may see temporary addresses of the same /64 instead (RFC 8981).
    pub has_temporaries: bool,
    /// Identifies the interface: all its addresses have the same number. Default: 0.
    pub interface: u64,
    /// Whether the interface leads only to containers or virtual machines of this host.
    pub is_local_bridge: bool,
}

impl HostAddr {
    /// Creates an address on interface 0 that is not on a local bridge.
    pub fn new(ip: IpAddr, has_temporaries: bool) -> HostAddr {
        HostAddr { ip, has_temporaries, interface: 0, is_local_bridge: false }
    }
}

/// Access to a host's routing table, for [`Node::set_routes`](crate::Node::set_routes).
///
/// The node calls these methods while it handles its inputs, so they must not block.
pub trait Routes: fmt::Debug + Send + Sync {
    /// Returns the address from which the host would send to `peer`, or `None` without a route.
    fn source_for(&self, peer: SocketAddr) -> Option<HostAddr>;

    /// Like [`Routes::source_for`], but the result may be a few seconds old. The node calls this
    /// for most messages.
    fn cached_source_for(&self, peer: SocketAddr) -> Option<HostAddr> {
        self.source_for(peer)
    }
}

/// The host's interfaces, and which of them lead to the cluster. Without `routes`, the node may use
/// any of them.
#[derive(Clone, Debug, Default)]
pub(super) struct HostNetwork {
    routes: Option<Arc<dyn Routes>>,
    /// The host's current addresses, preferred ones first.
    host_addrs: Vec<HostAddr>,
    /// The local address of the route to each seed address, as of the seed's last reply.
    seeds: BTreeMap<SocketAddr, HostAddr>,
    /// The local address of the route to each live member. This is the fallback: it is cleared if
    /// the seeds or the configuration select an interface other than a local bridge.
    members: BTreeMap<NodeId, HostAddr>,
    /// The local addresses that lead to the cluster; their interfaces are the cluster's. Empty
    /// until the first is known.
    cluster_addrs: Vec<HostAddr>,
}

impl HostNetwork {
    pub(super) fn set_routes(&mut self, routes: Arc<dyn Routes>) {
        self.routes = Some(routes);
    }

    /// Replaces the host's addresses, and drops the routes to seeds over interfaces that are gone.
    pub(super) fn set_host_addrs(&mut self, addrs: &[HostAddr]) {
        self.host_addrs = addrs.to_vec();
        self.seeds.retain(|_, local| addrs.iter().any(|host| host.interface == local.interface));
    }

    /// Returns the local address of the route to a peer, unless the peer is on loopback.
    pub(super) fn local_addr_for(&self, peer: SocketAddr) -> Option<HostAddr> {
        if canonical(peer).ip().is_loopback() {
            return None;
        }
        self.routes.as_ref()?.source_for(peer)
    }

    /// Records the `local` address of the route to a peer that has replied, and returns whether the
    /// interfaces have to be [chosen](Self::choose) again.
    ///
    /// Only a reply proves a route: while a VPN is down, its addresses take the default route.
    pub(super) fn record_route(
        &mut self,
        reply: Reply<'_>,
        local: HostAddr,
        seeds: &[SocketAddr],
    ) -> bool {
        // Routes are more recent than the list of addresses.
        if !self.host_addrs.contains(&local) {
            self.host_addrs.push(local);
        }

        let has_replied = |seed: &&SocketAddr| {
            Some(**seed) == reply.sent_to || canonical(**seed) == canonical(reply.from)
        };
        let seed = seeds.iter().find(has_replied);

        // For a seed, record the route to its seed address: the reply may have used an older
        // connection on another network.
        if let Some(seed) = seed
            && let Some(local) = self.local_addr_for(*seed)
        {
            let previous = self.seeds.insert(*seed, local);
            return previous != Some(local);
        }

        let previous = self.members.insert(reply.peer.into(), local);
        previous != Some(local)
    }

    /// Drops the routes to former seeds and to members that are not alive, and returns whether
    /// there were any.
    pub(super) fn forget_routes(&mut self, inputs: AddressInputs<'_>) -> bool {
        let before = self.seeds.len() + self.members.len();
        self.seeds.retain(|addr, _| inputs.seeds.binary_search(addr).is_ok());
        self.members.retain(|peer, _| inputs.members.get(peer).is_some_and(Member::is_live));
        self.seeds.len() + self.members.len() < before
    }

    /// Returns the host's address that a peer has `seen`.
    ///
    /// A temporary IPv6 address counts as the stable one in the same /64.
    pub(super) fn find(&self, seen: IpAddr) -> Option<HostAddr> {
        let is_seen = |host: &&HostAddr| match (host.ip, seen) {
            (IpAddr::V6(own), IpAddr::V6(seen)) if host.has_temporaries => {
                own.to_bits() >> 64 == seen.to_bits() >> 64
            }
            _ => host.ip == seen,
        };
        self.host_addrs.iter().find(is_seen).copied()
    }

    pub(super) fn host_has(&self, ip: IpAddr) -> bool {
        self.host_addrs.iter().any(|host| host.ip == ip)
    }

    /// Returns whether this address is on one of the cluster's interfaces.
    pub(super) fn contains(&self, host: &HostAddr) -> bool {
        self.routes.is_none()
            || self.cluster_addrs.iter().any(|local| local.interface == host.interface)
    }

    /// Returns whether any interface is known to lead to the cluster.
    pub(super) fn is_known(&self) -> bool {
        !self.cluster_addrs.is_empty()
    }

    /// Returns whether messages to a peer leave through one of the cluster's interfaces, or `None`
    /// if there is no route, or if routes are unknown.
    pub(super) fn leads_to(&self, peer: SocketAddr) -> Option<bool> {
        let routes = self.routes.as_ref()?;
        if !self.is_known() {
            // No interface is known before the first reply. A private address is the safer guess.
            return Some(is_private(peer.ip()));
        }
        routes.cached_source_for(peer).map(|local| self.contains(&local))
    }

    /// Returns the host's IPv4 or IPv6 address on the cluster's interfaces.
    ///
    /// An interface may have several prefixes, so an address that is known to lead to the cluster
    /// is preferred.
    pub(super) fn host_addr(&self, family: IpFamily) -> Option<IpAddr> {
        let is_eligible = |host: &&HostAddr| {
            let is_on_network = is_routable(host.ip) && self.contains(host);
            family.includes(host.ip) && (self.routes.is_none() || is_on_network)
        };
        let is_unconfirmed =
            |host: &&HostAddr| self.cluster_addrs.iter().all(|other| other.ip != host.ip);

        self.host_addrs.iter().filter(is_eligible).min_by_key(is_unconfirmed).map(|host| host.ip)
    }

    /// Chooses the cluster's interfaces. `is_configured` is true for addresses in the
    /// configuration.
    pub(super) fn choose(&mut self, is_configured: impl Fn(IpAddr) -> bool) {
        if self.routes.is_none() {
            return;
        }

        let configured = self.host_addrs.iter().filter(|host| is_configured(host.ip));
        let mut chosen: Vec<HostAddr> = configured.chain(self.seeds.values()).copied().collect();

        // The routes to members are only a fallback.
        let is_external = |local: &HostAddr| !local.is_local_bridge;
        if chosen.iter().any(is_external) {
            self.members.clear();
        }
        for local in self.members.values() {
            if !chosen.contains(local) {
                chosen.push(*local);
            }
        }

        // Other hosts cannot reach a bridge, so it counts only for a cluster within this host.
        if chosen.iter().any(is_external) {
            chosen.retain(is_external);
        }

        // A translator sends its packets over the host's IPv6 interface, so the cluster already
        // uses that one. It is the only way for such hosts to reach each other.
        if chosen.iter().any(|local| is_translator(local.ip)) {
            let is_uplink =
                |host: &&HostAddr| host.ip.is_ipv6() && is_routable(host.ip) && is_external(host);
            chosen.extend(self.host_addrs.iter().find(is_uplink));
        }

        // A node that has lost all its peers keeps its previous interfaces.
        if !chosen.is_empty() {
            self.cluster_addrs = chosen;
        }
    }
}

/// Returns whether the address is private, so that other networks may use it too (RFC 1918, RFC
/// 6598, RFC 4193).
pub(super) fn is_private(ip: IpAddr) -> bool {
    match ip {
        // 0x6440_0000 is 100.64.0.0/10, the range for carrier-grade NAT.
        IpAddr::V4(ip) => ip.is_private() || ip.to_bits() >> 22 == 0x6440_0000 >> 22,
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// Returns whether the address is in 192.0.0.0/29 (RFC 7335). IPv6-only hosts with 464XLAT all use
/// these addresses for their local translator, and never on the wire.
pub(super) fn is_translator(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if matches!(ip.octets(), [192, 0, 0, 0..8]))
}

/// Returns whether hosts on other links could reach this address.
pub(super) fn is_routable(ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !is_link_local && !ip.is_loopback() && !ip.is_unspecified() && !is_translator(ip)
}
