//! Tells the node which addresses and interfaces its host has, and which of them lead to a peer.
//!
//! A node that listens on `0.0.0.0` or `[::]` needs this to choose the addresses that it
//! advertises.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat_protocol::{HostAddr, Routes};

use super::Ipv6Table;
use crate::system::platform::list_addresses;

/// How often the host's addresses are read again, and cached routes are dropped.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Members choose their addresses, so the cache needs a limit. This holds 8,000 dual-stack members.
const MAX_CACHED: usize = 16_384;
/// Addresses for documentation (RFC 5737, RFC 3849), to which only a default route leads.
const DEFAULT_ROUTE_TARGETS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];
/// Name prefixes of the guest bridges of Docker, Podman, CNI plugins, libvirt, LXC, LXD and Incus.
const LOCAL_BRIDGES: [&str; 7] = ["docker", "podman", "cni", "virbr", "lxcbr", "lxdbr", "incusbr"];

/// Answers the node's route lookups by asking the operating system.
#[derive(Debug, Default)]
pub(crate) struct HostRoutes(Mutex<Tables>);

/// The host's network configuration as of the last refresh.
#[derive(Debug, Default)]
struct Tables {
    /// Each address with the name of its interface. Those of the default routes come first.
    interfaces: Vec<(IpAddr, String)>,
    ipv6: Ipv6Table,
    /// The source address for each peer, or `None` if there is no usable route.
    cache: HashMap<SocketAddr, Option<HostAddr>>,
}

impl Tables {
    /// Reads the host's current configuration.
    ///
    /// `sources` are known source addresses of the host. They are the fallback on systems whose
    /// interfaces cannot be listed.
    fn read(sources: Vec<IpAddr>) -> Tables {
        // The port is arbitrary, because nothing is sent.
        let defaults = DEFAULT_ROUTE_TARGETS.map(|ip| route_source((ip, 9).into()));
        let defaults: Vec<IpAddr> = defaults.into_iter().flatten().collect();

        let addresses = list_addresses();
        let mut interfaces = addresses.interfaces.unwrap_or_else(|| {
            let is_present = |ip: &IpAddr| UdpSocket::bind((*ip, 0)).is_ok();
            guess_interfaces(&defaults, sources.into_iter().filter(is_present))
        });

        interfaces.retain(|(ip, _)| !ip.is_loopback());
        interfaces.sort_by_key(|(ip, _)| !defaults.contains(ip));
        Tables { interfaces, ipv6: Ipv6Table(addresses.ipv6), cache: HashMap::new() }
    }

    fn ips(&self) -> Vec<IpAddr> {
        self.interfaces.iter().map(|(ip, _)| *ip).collect()
    }

    /// Converts an interface's address to the protocol's type.
    fn describe(&self, ip: IpAddr, interface: &str) -> HostAddr {
        let mut addr = match ip {
            IpAddr::V6(ip) => self.ipv6.host_addr(ip),
            IpAddr::V4(_) => HostAddr::new(ip, false),
        };

        // Identify the interface by name, because a VPN's gets a new index each time that it comes
        // up.
        let mut hasher = DefaultHasher::new();
        interface.hash(&mut hasher);
        addr.interface = hasher.finish();
        addr.is_local_bridge = is_local_bridge(interface);
        addr
    }

    fn find(&self, ip: IpAddr) -> Option<HostAddr> {
        let (_, interface) = self.interfaces.iter().find(|(other, _)| *other == ip)?;
        Some(self.describe(ip, interface))
    }
}

impl HostRoutes {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the host's addresses again, and returns them.
    pub(crate) fn refresh(&self) -> Vec<HostAddr> {
        let known = self.tables().ips();
        let tables = Tables::read(known);
        let addrs = tables.interfaces.iter().map(|(ip, name)| tables.describe(*ip, name)).collect();
        *self.tables() = tables;
        addrs
    }
}

impl Routes for HostRoutes {
    fn source_for(&self, peer: SocketAddr) -> Option<HostAddr> {
        let source = route_source(peer)?;
        let mut tables = self.tables();
        if let Some(addr) = tables.find(source) {
            return Some(addr);
        }

        // The address has appeared since the last refresh.
        *tables = Tables::read([tables.ips(), vec![source]].concat());
        tables.find(source)
    }

    fn cached_source_for(&self, peer: SocketAddr) -> Option<HostAddr> {
        if let Some(cached) = self.tables().cache.get(&peer) {
            return *cached;
        }

        let source = self.source_for(peer);
        let cache = &mut self.tables().cache;
        if cache.len() < MAX_CACHED {
            cache.insert(peer, source);
        }
        source
    }
}

/// Returns the source address of the route to `peer`, unless it is loopback.
///
/// Connecting a UDP socket only looks up the route, and sends nothing.
fn route_source(peer: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match peer {
        _ if peer.ip().is_loopback() => return None,
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };

    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    let source = socket.local_addr().ok()?.ip().to_canonical();
    Some(source).filter(|ip| !ip.is_loopback() && !ip.is_unspecified())
}

/// Assigns addresses to interfaces on systems where those cannot be listed.
///
/// This assumes that the default routes share one interface, and that each other source address has
/// its own.
fn guess_interfaces(
    defaults: &[IpAddr],
    sources: impl Iterator<Item = IpAddr>,
) -> Vec<(IpAddr, String)> {
    let others = sources.filter(|ip| !defaults.contains(ip)).map(|ip| (ip, ip.to_string()));
    defaults.iter().map(|ip| (*ip, "default".to_owned())).chain(others).collect()
}

/// Returns whether an interface's name suggests a bridge to local containers or virtual machines.
fn is_local_bridge(interface: &str) -> bool {
    // Docker names the bridge of a custom network after the first 12 digits of its id.
    let is_network_id =
        |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    LOCAL_BRIDGES.iter().any(|prefix| interface.starts_with(prefix))
        || interface.strip_prefix("br-").is_some_and(is_network_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_no_address_of_the_host() {
        let routes = HostRoutes::default();
        assert!(routes.refresh().iter().all(|addr| !addr.ip.is_loopback()));
        assert_eq!(routes.source_for("127.0.0.1:1".parse().unwrap()), None);
    }

    #[test]
    fn a_bridge_to_the_local_network_is_not_taken_for_one_to_containers() {
        assert!(["docker0", "br-3f2a9c01b7de", "virbr0"].into_iter().all(is_local_bridge));
        assert!(!["br0", "br-lan", "vmbr0", "wg0"].into_iter().any(is_local_bridge));
    }

    #[test]
    fn without_a_list_of_interfaces_only_the_default_routes_share_one() {
        let [ipv4, ipv6, vpn] =
            ["192.0.2.1", "2001:db8::1", "10.9.0.1"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let interfaces = guess_interfaces(&[ipv4, ipv6], [ipv4, vpn].into_iter());
        let tables = Tables { interfaces, ..Tables::default() };
        let interface = |ip| tables.find(ip).unwrap().interface;
        assert!(interface(ipv4) == interface(ipv6) && interface(ipv4) != interface(vpn));
    }
}
