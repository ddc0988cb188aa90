//! Platform-specific code: the monotonic clock, and the list of the host's addresses.

cfg_select! {
    any(target_os = "macos", windows) => {
        #[path = "addresses_netdev.rs"]
        mod addresses;
    }
    _ => {
        #[path = "addresses_linux.rs"]
        mod addresses;
    }
}

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

pub(crate) use addresses::list_addresses;

/// The host's addresses, as reported by the operating system.
#[derive(Debug)]
pub(crate) struct Addresses {
    /// Each address with the name of its interface. `None` if they cannot be listed.
    pub(crate) interfaces: Option<Vec<(IpAddr, String)>>,
    pub(crate) ipv6: Vec<(Ipv6Addr, Ipv6Flags)>,
}

/// The state of an IPv6 address (RFC 4862, RFC 8981).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ipv6Flags {
    /// It is a privacy address, which is replaced regularly.
    pub(crate) temporary: bool,
    /// Its preferred lifetime is over, so new connections should not use it.
    pub(crate) deprecated: bool,
    /// It has not passed duplicate address detection, so it cannot be bound.
    pub(crate) tentative: bool,
    /// Another host on the link has the same address.
    pub(crate) duplicate: bool,
}

/// Returns the time since a fixed moment, including any time that the machine was suspended.
///
/// `Instant` includes that time only on Windows, so elsewhere keys would outlive their time to live.
pub(crate) fn continuous_time() -> Duration {
    cfg_select! {
        any(target_os = "linux", target_os = "android", target_vendor = "apple") => {
            use rustix::time::{ClockId, clock_gettime};

            let clock = cfg_select! {
                // Unlike Linux's clock of this name, Apple's runs during sleep.
                target_vendor = "apple" => ClockId::Monotonic,
                _ => ClockId::Boottime,
            };
            Duration::try_from(clock_gettime(clock)).unwrap_or_default()
        }
        _ => {
            use std::sync::LazyLock;
            use std::time::Instant;

            static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
            ORIGIN.elapsed()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(
        not(any(target_os = "linux", target_os = "macos", windows)),
        ignore = "needs Linux, macOS or Windows"
    )]
    fn the_host_lists_its_addresses_and_the_state_of_each_ipv6_address() {
        let addresses = list_addresses();
        let interfaces = addresses.interfaces.expect("a list");
        assert!(interfaces.iter().any(|(ip, _)| ip.is_loopback()), "{interfaces:?}");
        for (ip, _) in interfaces.iter().filter(|(ip, _)| ip.is_ipv6()) {
            assert!(addresses.ipv6.iter().any(|(known, _)| known == ip), "{ip}");
        }
    }
}
