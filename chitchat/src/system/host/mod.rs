//! Queries the operating system for this host's addresses. Nothing here sends a packet.
//!
//! IPv6 needs extra care. A *tentative* address cannot be bound until duplicate address detection
//! has finished, and a *temporary* (privacy) address changes too often to be worth advertising.

pub(crate) mod routes;

use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::OnceLock;
use std::time::Duration;

use chitchat_protocol::{HostAddr, Timestamp};
use futures_core::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::system::platform::{Ipv6Flags, list_addresses};

/// How long to wait for a tentative address. Duplicate address detection takes only a second or
/// two, but does not start until the link is up.
const TENTATIVE_TIMEOUT: Duration = Duration::from_secs(30);
const TENTATIVE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The host's IP addresses, which are only listed when they are needed.
#[derive(Debug, Default)]
pub(crate) struct HostIps {
    interfaces: OnceLock<Option<Vec<(IpAddr, String)>>>,
    expires_at: Timestamp,
}

impl HostIps {
    /// Returns whether the host has this address, or `true` if its addresses cannot be listed.
    pub(crate) fn contains(&self, ip: IpAddr) -> bool {
        let interfaces = self.interfaces.get_or_init(|| list_addresses().interfaces);
        interfaces.as_ref().is_none_or(|all| all.iter().any(|(own, _)| *own == ip))
    }

    /// Drops the list if it may be outdated.
    pub(crate) fn expire(&mut self, now: Timestamp) {
        if now >= self.expires_at {
            self.interfaces.take();
            self.expires_at = now + routes::REFRESH_INTERVAL;
        }
    }
}

/// The host's IPv6 addresses with their flags.
#[derive(Debug, Default)]
struct Ipv6Table(Vec<(Ipv6Addr, Ipv6Flags)>);

impl Ipv6Table {
    fn has(&self, ip: Ipv6Addr, flag: impl Fn(&Ipv6Flags) -> bool) -> bool {
        self.0.iter().any(|(other, flags)| *other == ip && flag(flags))
    }

    /// Returns the address to advertise if outgoing connections use `source`.
    ///
    /// If that is a temporary address, a stable one in the same /64 is preferred.
    fn host_addr(&self, source: Ipv6Addr) -> HostAddr {
        let subnet =
            || self.0.iter().filter(|(ip, _)| ip.to_bits() >> 64 == source.to_bits() >> 64);
        let stable = if self.has(source, |flags| flags.temporary) {
            let is_unfit = |flags: &Ipv6Flags| {
                flags.temporary || flags.deprecated || flags.tentative || flags.duplicate
            };
            subnet().find(|(_, flags)| !is_unfit(flags)).map(|(ip, _)| *ip)
        } else {
            Some(source)
        };

        let has_temporaries = subnet().any(|(_, flags)| flags.temporary);
        HostAddr::new(stable.unwrap_or(source).into(), has_temporaries && stable.is_some())
    }

    /// Returns whether duplicate address detection is still running, and has not failed.
    fn is_tentative(&self, addr: &SocketAddr) -> bool {
        let IpAddr::V6(ip) = addr.ip() else { return false };
        self.has(ip, |flags| flags.tentative) && !self.has(ip, |flags| flags.duplicate)
    }
}

/// Waits until none of the listen addresses is tentative, or until [`TENTATIVE_TIMEOUT`].
///
/// Addresses are typically tentative just after boot, and cannot be bound during that time.
pub(crate) fn wait_until_usable(listen: &[SocketAddr]) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let deadline = Instant::now() + TENTATIVE_TIMEOUT;
        let is_specific = |addr: &&SocketAddr| addr.is_ipv6() && !addr.ip().is_unspecified();

        for addr in listen.iter().filter(is_specific) {
            let is_tentative = || Ipv6Table(list_addresses().ipv6).is_tentative(addr);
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
        if !is_valid {
            return None;
        }

        Some(NamedZone { host, port: port.parse().ok()? })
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

    fn table() -> Ipv6Table {
        let stable = Ipv6Flags::default();
        let entries = [
            ("fd00:1::1111:2222:3333:4444", Ipv6Flags { temporary: true, ..stable }),
            ("fd00:1::9", Ipv6Flags { deprecated: true, ..stable }),
            ("fd00:1::8", Ipv6Flags { duplicate: true, ..stable }),
            ("fd00:1::2", stable),
            ("fd00:2::2", Ipv6Flags { tentative: true, ..stable }),
            ("fd00:3::2", Ipv6Flags { tentative: true, duplicate: true, ..stable }),
            ("fd00:4::1111:2222:3333:4444", Ipv6Flags { temporary: true, ..stable }),
        ];
        Ipv6Table(entries.map(|(ip, flags)| (ip.parse().unwrap(), flags)).into())
    }

    #[test]
    fn a_temporary_address_gives_way_to_the_stable_one_of_its_subnet() {
        for (source, advertised, has_temporaries) in [
            ("fd00:1::1111:2222:3333:4444", "fd00:1::2", true),
            ("fd00:1::2", "fd00:1::2", true),
            ("fd00:4::1111:2222:3333:4444", "fd00:4::1111:2222:3333:4444", false),
            ("fd00:5::2", "fd00:5::2", false),
        ] {
            let found = table().host_addr(source.parse().unwrap());
            assert_eq!(found, HostAddr::new(advertised.parse().unwrap(), has_temporaries));
        }
    }

    #[test]
    fn an_address_that_another_host_has_is_not_waited_for() {
        let is_tentative = |text: &str| table().is_tentative(&text.parse().unwrap());
        assert!(is_tentative("[fd00:2::2]:1"));
        assert!(!is_tentative("[fd00:3::2]:1") && !is_tentative("[fd00:1::2]:1"));
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn a_zone_is_the_name_of_an_interface() {
        let resolve = |text| NamedZone::parse(text).map(|zone| zone.resolve());
        assert_eq!(resolve("[fe80::1%lo]:7280"), Some("[fe80::1%1]:7280".parse().ok()));
        assert_eq!(resolve("[fe80::1%missing0]:7280"), Some(None));
        for other in ["[fe80::1%]:1", "[fe80::1%lo]", "[fd00::1%lo]:1", "[name%lo]:1"] {
            assert_eq!(resolve(other), None, "{other}");
        }
    }
}
