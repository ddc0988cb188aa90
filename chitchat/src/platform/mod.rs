//! All that differs between operating systems: the clock, and the list of the host's addresses.

#[cfg_attr(any(target_os = "macos", windows), path = "addresses_netdev.rs")]
#[cfg_attr(not(any(target_os = "macos", windows)), path = "addresses_linux.rs")]
mod addresses;

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

pub(crate) use addresses::list_addresses;

/// What the operating system says about the host's addresses.
#[derive(Debug)]
pub(crate) struct Addresses {
    /// Each address with the name of its interface. `None` if they cannot be listed.
    pub(crate) interfaces: Option<Vec<(IpAddr, String)>>,
    pub(crate) ipv6: Vec<(Ipv6Addr, Ipv6Flags)>,
}

/// The state of an IPv6 address (RFC 4862, RFC 8981).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ipv6Flags {
    pub(crate) temporary: bool,
    pub(crate) deprecated: bool,
    pub(crate) tentative: bool,
    pub(crate) duplicate: bool,
}

/// Time since a fixed moment, including the time that the machine has slept. `Instant` leaves that
/// out on these systems, so that keys would outlast their time to live.
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
pub(crate) fn continuous_time() -> Duration {
    use rustix::time::{ClockId, clock_gettime};

    // Unlike Linux's clock of this name, Apple's runs during sleep.
    #[cfg(target_vendor = "apple")]
    let clock = ClockId::Monotonic;
    #[cfg(not(target_vendor = "apple"))]
    let clock = ClockId::Boottime;
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

/// Time since a fixed moment. On Windows, it includes the time that the machine has slept.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
pub(crate) fn continuous_time() -> Duration {
    use std::sync::LazyLock;
    use std::time::Instant;

    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed()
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
