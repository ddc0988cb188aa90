//! Addresses that a node must not advertise, dial or test.

use super::*;

#[test]
fn an_unspecified_address_that_a_peer_reports_is_not_advertised() {
    assert_eq!(Fixture::new().reply(PUBLIC_SEED, "0.0.0.0:7280"), [addr("192.0.2.1:7280")]);
    assert_eq!(Fixture::without_routes().reply(PUBLIC_SEED, "0.0.0.0:7280"), []);
}

#[test]
fn behind_nat_the_temporary_port_of_a_connection_is_not_advertised() {
    let Fixture { mut addresses, seeds, members, now } = Fixture::new();
    let reply = Reply {
        peer: "seed",
        from: addr(PUBLIC_SEED),
        sent_to: None,
        seen: addr("203.0.113.5:40000"),
        has_temporary_port: true,
        sees_foreign_seed: false,
        sees_looping_seed: false,
    };

    addresses.record_reply(reply, AddressInputs { seeds: &seeds, members: &members, now });
    assert_eq!(addresses.advertised(), [addr("203.0.113.5:7280")]);
}

#[test]
fn one_reply_outvotes_an_address_that_the_host_has_lost() {
    let mut fixture = Fixture::without_routes();
    fixture.addresses.set_host_addrs(&[host_addr("192.0.2.1", 1)], &fixture.seeds);
    for peer in ["192.0.2.2:7280", "192.0.2.3:7280"] {
        fixture.add_member(peer);
        fixture.reply(peer, "192.0.2.1:7280");
    }

    fixture.addresses.set_host_addrs(&[host_addr("192.0.2.7", 1)], &fixture.seeds);
    assert_eq!(fixture.reply(PUBLIC_SEED, "192.0.2.7:7280"), [addr("192.0.2.7:7280")]);
}

#[test]
fn a_member_is_dialled_on_another_network_only_if_it_has_no_address_on_that_of_the_cluster() {
    let [public, vpn] = ["192.0.2.2:7280", "100.64.0.2:7280"].map(addr);
    let addresses = Fixture::moved().addresses;
    assert_eq!(*addresses.usable(&[public, vpn].into()), [vpn]);
    assert_eq!(*addresses.usable(&[public].into()), [public]);
}

/// Returns whether an address is tested by the time that a family without traffic is due again.
fn is_ever_tested(mut fixture: Fixture, at: &str) -> bool {
    (0..1_300).any(|_| fixture.pass_interval().contains(&addr(at)))
}

#[test]
fn a_family_is_tested_only_on_the_network_of_the_cluster() {
    for (member, is_tested) in [("100.64.0.2:7280", true), ("192.0.2.2:7280", false)] {
        let mut fixture = Fixture::moved();
        fixture.add_member(member);
        assert_eq!(is_ever_tested(fixture, member), is_tested, "{member}");
    }
}

#[test]
fn a_host_with_a_public_address_does_not_test_a_private_candidate() {
    for (candidate, is_tested) in [("192.0.2.2:7280", true), ("10.0.0.2:7280", false)] {
        let mut fixture = Fixture::without_routes();
        fixture.addresses.set_host_addrs(&[host_addr("192.0.2.1", 1)], &fixture.seeds);
        fixture.reply(PUBLIC_SEED, "192.0.2.1:7280");

        let member = "[2001:db8::2]:7280";
        fixture.add_member(member);
        fixture.members.get_mut(member).unwrap().contact.candidates = [addr(candidate)].into();
        assert_eq!(is_ever_tested(fixture, candidate), is_tested, "{candidate}");
    }
}

#[test]
fn the_second_family_is_offered_only_if_no_address_is_configured() {
    for (configured, candidates) in [(None, 1), (Some(addr("192.0.2.1:7280")), 0)] {
        let mut config = Config::new("cluster", "node");
        config.bound_addrs = vec![addr("0.0.0.0:7280"), addr("[::]:7280")];
        config.advertise_addrs.extend(configured);
        let mut fixture =
            Fixture { addresses: Addresses::new(&config), ..Fixture::without_routes() };
        let host_addrs = [host_addr("192.0.2.1", 1), host_addr("2001:db8::1", 1)];
        fixture.addresses.set_host_addrs(&host_addrs, &fixture.seeds);

        fixture.reply(PUBLIC_SEED, "192.0.2.1:7280");
        fixture.pass_interval();
        assert_eq!(fixture.addresses.candidates().len(), candidates);
    }
}
