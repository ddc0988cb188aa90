//! The host's addresses on macOS and Windows.

use netdev::Interface;

use super::{Addresses, Ipv6Flags};

pub(crate) fn list_addresses() -> Addresses {
    addresses_of(&netdev::interfaces().collect::<Vec<_>>())
}

fn addresses_of(listed: &[Interface]) -> Addresses {
    let mut interfaces = Vec::new();
    let mut ipv6 = Vec::new();
    for interface in listed {
        interfaces.extend(interface.ip_addrs().into_iter().map(|ip| (ip, interface.name.clone())));
        for (network, flags) in interface.ipv6.iter().zip(&interface.ipv6_addr_flags) {
            let flags = Ipv6Flags {
                temporary: flags.temporary,
                deprecated: flags.deprecated,
                tentative: flags.tentative,
                duplicate: flags.duplicated,
            };
            ipv6.push((network.addr(), flags));
        }
    }

    // netdev reports a failure as an empty list.
    Addresses { interfaces: (!interfaces.is_empty()).then_some(interfaces), ipv6 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_address_is_told_from_a_stable_one() {
        let mut interface = Interface::dummy();
        interface.ipv6 = vec!["fd00::1/64".parse().unwrap(), "fd00::2/64".parse().unwrap()];
        interface.ipv6_addr_flags = vec![Default::default(); 2];
        interface.ipv6_addr_flags[1].temporary = true;
        let stable = Ipv6Flags::default();
        let expected = [
            ("fd00::1".parse().unwrap(), stable),
            ("fd00::2".parse().unwrap(), Ipv6Flags { temporary: true, ..stable }),
        ];
        assert_eq!(addresses_of(&[interface]).ipv6, expected);
    }

    #[test]
    fn an_empty_list_is_a_failure() {
        assert_eq!(addresses_of(&[]).interfaces, None);
    }
}
