//! Lists the host's addresses on Linux.
//!
//! This is also the fallback for systems without their own implementation, where it finds none.

use std::net::{IpAddr, Ipv6Addr};

use super::{Addresses, Ipv6Flags};

/// Flags of an IPv6 address, from `linux/if_addr.h`.
const TEMPORARY: u32 = 0x01;
const DUPLICATE: u32 = 0x08;
const DEPRECATED: u32 = 0x20;
const TENTATIVE: u32 = 0x40;

pub(crate) fn list_addresses() -> Addresses {
    // `/proc/net` is hidden from services with systemd's `ProcSubset=pid`.
    let table = std::fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default();
    Addresses {
        interfaces: list_interfaces(),
        ipv6: table.lines().filter_map(parse_line).collect(),
    }
}

/// Parses a line of `if_inet6`: address, interface index, prefix length, scope, flags and name.
fn parse_line(line: &str) -> Option<(Ipv6Addr, Ipv6Flags)> {
    let mut fields = line.split_whitespace();
    let ip = u128::from_str_radix(fields.next()?, 16).ok()?;
    let bits = u32::from_str_radix(fields.nth(3)?, 16).ok()?;
    let flags = Ipv6Flags {
        temporary: bits & TEMPORARY != 0,
        deprecated: bits & DEPRECATED != 0,
        tentative: bits & TENTATIVE != 0,
        duplicate: bits & DUPLICATE != 0,
    };
    Some((ip.into(), flags))
}

#[cfg(target_os = "linux")]
fn list_interfaces() -> Option<Vec<(IpAddr, String)>> {
    let entries = nix::ifaddrs::getifaddrs().ok()?.filter_map(|entry| {
        let address = entry.address?;
        let ipv4 = address.as_sockaddr_in().map(|addr| IpAddr::from(addr.ip()));
        let ip = ipv4.or_else(|| address.as_sockaddr_in6().map(|addr| addr.ip().into()))?;
        // `eth0:1` is a label for an address of `eth0`.
        Some((ip, entry.interface_name.split(':').next()?.to_owned()))
    });
    Some(entries.collect())
}

#[cfg(not(target_os = "linux"))]
fn list_interfaces() -> Option<Vec<(IpAddr, String)>> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flag_of_the_kernel_is_read() {
        let stable = Ipv6Flags::default();
        for (bits, flags) in [
            ("80", stable),
            ("01", Ipv6Flags { temporary: true, ..stable }),
            ("a0", Ipv6Flags { deprecated: true, ..stable }),
            ("c0", Ipv6Flags { tentative: true, ..stable }),
            ("c8", Ipv6Flags { tentative: true, duplicate: true, ..stable }),
        ] {
            let line = format!("fd000001000000000000000000000002 02 40 00 {bits}     eth0");
            assert_eq!(parse_line(&line), Some(("fd00:1::2".parse().unwrap(), flags)));
        }
    }
}
