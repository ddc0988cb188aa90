//! Says over which address families a node is reached, and chooses among those of a peer.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chitchat::transport::AddressFamily;
use chitchat::{FamilyStatus, Stats};

use crate::output::brief;

/// The age of a reply is shown from here on. A family that carries no traffic has old ones.
const OLD_REPLY: Duration = Duration::from_secs(10);

/// The families for which the node has a socket.
pub(crate) fn with_names(stats: &Stats) -> impl Iterator<Item = (AddressFamily, FamilyStatus)> {
    let all = [(AddressFamily::V4, stats.ipv4), (AddressFamily::V6, stats.ipv6)];
    all.into_iter().filter_map(|(family, status)| Some((family, status?)))
}

/// Such as `reached over IPv4 and IPv6 (4 min ago)`; `None` before the first reply of a peer.
pub(crate) fn reached_over(stats: &Stats) -> Option<String> {
    let describe = |(family, status): (AddressFamily, FamilyStatus)| {
        Some(match status.since_reply? {
            age if age < OLD_REPLY => family.to_string(),
            age => format!("{family} ({} ago)", brief(age)),
        })
    };
    let families: Vec<String> = with_names(stats).filter_map(describe).collect();
    (!families.is_empty()).then(|| format!("reached over {}", families.join(" and ")))
}

/// The private addresses of a stored peer, or all if it has none. Gossip uses the networks of a
/// node's seeds, so a public address among them would move it off the private network.
pub(crate) fn private_or_all(addrs: &[SocketAddr]) -> impl Iterator<Item = &SocketAddr> {
    let is_private = |addr: &SocketAddr| match addr.ip() {
        // Some VPNs use 100.64.0.0/10.
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..128, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    };
    let has_private = addrs.iter().any(is_private);
    addrs.iter().filter(move |addr| is_private(addr) || !has_private)
}
