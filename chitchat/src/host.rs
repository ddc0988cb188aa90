//! What the operating system knows about this host's addresses. Nothing here sends a packet.

mod routes;

use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use chitchat_protocol::HostAddr;
use futures_core::future::BoxFuture;
use tokio::time::{Instant, sleep};

pub(crate) use routes::follow;

/// How long to wait for a tentative address. Duplicate address detection takes only a second or
/// two, but does not start until the link is up.
const TENTATIVE_TIMEOUT: Duration = Duration::from_secs(30);
const TENTATIVE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Flags of an IPv6 address, from `linux/if_addr.h`.
const TEMPORARY: u32 = 0x01;
const DUPLICATE: u32 = 0x08;
const DEPRECATED: u32 = 0x20;
const TENTATIVE: u32 = 0x40;

/// The host's IPv6 addresses with their flags. Empty on other systems than Linux.
#[derive(Debug, Default)]
struct Ipv6Table(Vec<(Ipv6Addr, u32)>);

impl Ipv6Table {
    fn read() -> Ipv6Table {
        // `/proc/net` is hidden from services with systemd's `ProcSubset=pid`.
        Ipv6Table::parse(&std::fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default())
    }

    fn parse(text: &str) -> Ipv6Table {
        let entry = |line: &str| {
            let mut fields = line.split_whitespace();
            let ip = u128::from_str_radix(fields.next()?, 16).ok()?;
            Some((ip.into(), u32::from_str_radix(fields.nth(3)?, 16).ok()?))
        };
        Ipv6Table(text.lines().filter_map(entry).collect())
    }

    fn has(&self, ip: Ipv6Addr, flag: u32) -> bool {
        self.0.iter().any(|(other, flags)| *other == ip && flags & flag != 0)
    }

    /// The address to advertise if connections leave from `source`. If that is a temporary privacy
    /// address, prefers a stable one of the same /64.
    fn host_addr(&self, source: Ipv6Addr) -> HostAddr {
        let subnet =
            || self.0.iter().filter(|(ip, _)| ip.to_bits() >> 64 == source.to_bits() >> 64);
        let stable = if self.has(source, TEMPORARY) {
            let unfit = TEMPORARY | DEPRECATED | TENTATIVE;
            subnet().find(|(_, flags)| flags & unfit == 0).map(|(ip, _)| *ip)
        } else {
            Some(source)
        };
        let has_temporaries = subnet().any(|(_, flags)| flags & TEMPORARY != 0);
        HostAddr::new(stable.unwrap_or(source).into(), has_temporaries && stable.is_some())
    }

    fn is_tentative(&self, addr: &SocketAddr) -> bool {
        let IpAddr::V6(ip) = addr.ip() else { return false };
        self.has(ip, TENTATIVE) && !self.has(ip, DUPLICATE)
    }
}

/// Waits while the kernel checks that no other host has one of these addresses, as it does at boot.
/// Until then, they cannot be bound.
pub(crate) fn wait_until_usable(listen: &[SocketAddr]) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let deadline = Instant::now() + TENTATIVE_TIMEOUT;
        let is_specific = |addr: &&SocketAddr| addr.is_ipv6() && !addr.ip().is_unspecified();
        for addr in listen.iter().filter(is_specific) {
            let is_tentative = || Ipv6Table::read().is_tentative(addr);
            if is_tentative() {
                tracing::info!(%addr, "listen address is tentative: waiting for up to {TENTATIVE_TIMEOUT:?}");
            }
            while is_tentative() && Instant::now() < deadline {
                sleep(TENTATIVE_POLL_INTERVAL).await;
            }
        }
    })
}

/// A link-local address whose zone is the name of an interface: `[fe80::1%eth0]:7280`.
pub(crate) struct NamedZone<'a> {
    host: &'a str,
    pub(crate) port: u16,
}

impl<'a> NamedZone<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<NamedZone<'a>> {
        let (host, port) = text.strip_prefix('[')?.rsplit_once("]:")?;
        let (ip, zone) = host.split_once('%')?;
        let is_valid = ip.parse::<Ipv6Addr>().ok()?.is_unicast_link_local() && !zone.is_empty();
        Some(NamedZone { host, port: port.parse().ok()? }).filter(|_| is_valid)
    }

    /// Resolves the interface's name to its number. The system's resolver sends no DNS query for
    /// this.
    pub(crate) fn resolve(&self) -> Option<SocketAddr> {
        (self.host, self.port).to_socket_addrs().ok()?.next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "\
        fd000001000000001111222233334444 02 40 00 01     eth0
        fd000001000000000000000000000009 02 40 00 a0     eth0
        fd000001000000000000000000000002 02 40 00 80     eth0
        fd000002000000000000000000000002 03 40 00 c0     eth1
        fd000003000000000000000000000002 03 40 00 c8     eth1
        fd000004000000001111222233334444 04 40 00 01     eth2";

    #[test]
    fn a_temporary_address_gives_way_to_the_stable_one_of_its_subnet() {
        for (source, advertised, has_temporaries) in [
            ("fd00:1::1111:2222:3333:4444", "fd00:1::2", true),
            ("fd00:1::2", "fd00:1::2", true),
            ("fd00:4::1111:2222:3333:4444", "fd00:4::1111:2222:3333:4444", false),
            ("fd00:5::2", "fd00:5::2", false),
        ] {
            let found = Ipv6Table::parse(TABLE).host_addr(source.parse().unwrap());
            assert_eq!(found, HostAddr::new(advertised.parse().unwrap(), has_temporaries));
        }
    }

    #[test]
    fn an_address_that_another_host_has_is_not_waited_for() {
        let is_tentative =
            |text: &str| Ipv6Table::parse(TABLE).is_tentative(&text.parse().unwrap());
        assert!(is_tentative("[fd00:2::2]:1"));
        assert!(!is_tentative("[fd00:3::2]:1") && !is_tentative("[fd00:1::2]:1"));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_zone_is_the_name_of_an_interface() {
        let resolve = |text| NamedZone::parse(text).map(|zone| zone.resolve());
        assert_eq!(resolve("[fe80::1%lo]:7280"), Some("[fe80::1%1]:7280".parse().ok()));
        assert_eq!(resolve("[fe80::1%missing0]:7280"), Some(None));
        for other in ["[fe80::1%]:1", "[fe80::1%lo]", "[fd00::1%lo]:1", "[name%lo]:1"] {
            assert_eq!(resolve(other), None, "{other}");
        }
    }
}
