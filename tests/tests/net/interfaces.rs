//! Real processes on hosts with several interfaces or prefixes. Gossip stays on the cluster's network.
//!
//! Skipped where network namespaces are not permitted.

use chitchat_test_support::size::skips_in_quick_run;

use crate::namespaces::{BOTH, V4, V6, expect_agreement, expect_at, pass_rounds};
use crate::netns::{Host, Network};
use crate::node_process::{Process, Starter, until};

const SEED: [&str; 2] = ["--seed", "10.77.0.1:7280"];
/// Enough rounds to offer and test a second family several times (rule P9).
const SETTLED: u64 = 24;

/// Checks that the node has never seen another address of `node_id`.
#[track_caller]
fn expect_only_ever(node: &Process, node_id: &str, addr: &str) {
    let seen = node.all(&format!("addrs {node_id} "));
    assert!(seen.iter().all(|addrs| addrs.is_empty() || addrs == addr), "{}", node.transcript());
}

/// Four hosts with a private IPv4 network on `eth0`, and public IPv6 with the default route on `wan`.
/// Host `d` advertises both addresses.
fn gossip_stays_on_the_private_network(transport: &'static str, seeds_of_first: &[&str]) {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new(transport);
    let both = ["--advertise", "10.77.0.4:7280", "--advertise", "[2001:db8::4]:7280"];
    let nodes = [(1, "a"), (2, "b"), (3, "c"), (4, "d")].map(|(number, name)| {
        let host = network.host(name, &[&format!("10.77.0.{number}")]);
        network.add_interface(&host, &format!("{name}2"), "wan", &format!("2001:db8::{number}/64"));
        host.ip("-6 route add default dev wan");
        let seeds = if name == "a" { seeds_of_first } else { &SEED };
        let advertise = if name == "d" { &both[..] } else { &[] };
        starter.start(&host, name, &[&BOTH[..], seeds, advertise].concat())
    });
    let all = nodes.each_ref();
    expect_agreement(&all, "private");
    pass_rounds(&all, SETTLED);
    for (number, node) in (1..).zip(&nodes[..3]) {
        expect_only_ever(&nodes[3], &node.node_id, &format!("10.77.0.{number}:7280"));
    }
    for node in all {
        assert!(node.stats()["ipv6"]["since_reply"].is_null(), "{}", node.transcript());
    }
}

#[test]
fn gossip_stays_on_the_private_network_of_its_seed() {
    gossip_stays_on_the_private_network("quic", &SEED);
}

#[test]
fn gossip_stays_on_the_private_network_if_the_first_node_has_no_seed() {
    gossip_stays_on_the_private_network("tcp", &[]);
}

#[test]
fn seeds_on_two_interfaces_bring_both_into_use() {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new("udp");
    let args = [&BOTH[..], &SEED, &["--seed", "[2001:db8::1]:7280"]].concat();
    let [a, b] = [(1, "a"), (2, "b")].map(|(number, name)| {
        let host = network.host(name, &[&format!("10.77.0.{number}")]);
        network.add_interface(&host, &format!("{name}2"), "wan", &format!("2001:db8::{number}/64"));
        starter.start(&host, name, &args)
    });
    expect_at(&[&a, &b], "a", &["10.77.0.1:7280", "[2001:db8::1]:7280"]);
    expect_at(&[&a, &b], "b", &["10.77.0.2:7280", "[2001:db8::2]:7280"]);
}

#[test]
fn the_ipv6_address_of_a_container_bridge_is_not_tested() {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new("udp");
    let nodes = [(1, "a"), (2, "b")].map(|(number, name)| {
        let host = network.host(name, &[&format!("10.77.0.{number}")]);
        network.add_interface(&host, &format!("{name}2"), "docker0", &format!("fd0{number}::1/64"));
        starter.start(&host, name, &[&BOTH[..], &SEED].concat())
    });
    expect_agreement(&nodes.each_ref(), "ipv4");
    pass_rounds(&nodes.each_ref(), SETTLED);
    for node in &nodes {
        // `doctor` warns of unanswered tests.
        assert_eq!(node.stats()["ipv6"]["unanswered_tests"], 0, "{}", node.transcript());
    }
}

#[test]
fn no_temporary_address_is_advertised_on_a_link_with_two_prefixes() {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new("udp");
    let args = [&V6[..], &["--seed", "[fd00::1]:7280"]].concat();
    let [a, b] = [(1, "a"), (2, "b")].map(|(number, name)| {
        let host = network.host(name, &[&format!("fd77::{number}")]);
        host.set("net/ipv6/conf/eth0/use_tempaddr", "2");
        host.set("net/ipv6/conf/eth0/accept_dad", "0");
        for prefix in ["fd00", "2001:db8:1"] {
            host.ip(&format!("addr add {prefix}::{number}/64 dev eth0 nodad mngtmpaddr"));
        }
        host.ip("-6 route add default dev eth0");
        starter.start(&host, name, &args)
    });
    expect_agreement(&[&a, &b], "stable");
    pass_rounds(&[&a, &b], 8);
    expect_only_ever(&a, "b", "[fd00::2]:7280");
    expect_at(&[&a], "b", &["[fd00::2]:7280"]);
}

/// One host has a bridge with three containers, and one other host as a peer.
fn containers_do_not_outvote_a_host(bridge: &str, seeds: &[&str], containers_first: bool) {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new("udp");
    let (host, other) = (network.host("a", &["10.77.0.1"]), network.host("b", &["10.77.0.2"]));
    network.add_interface(&host, "a2", bridge, "172.17.0.1/16");
    let a = starter.start(&host, "a", &[&V4[..], seeds].concat());
    let start_b = || {
        let b = starter.start(&other, "b", &[&V4[..], &SEED].concat());
        expect_at(&[&a, &b], "a", &["10.77.0.1:7280"]);
        b
    };
    let early = (!containers_first).then(start_b);
    let _containers = [(2, "c"), (3, "d"), (4, "e")].map(|(number, name)| {
        let container = network.host(name, &[&format!("172.17.0.{number}")]);
        starter.start(&container, name, &[&V4[..], &["--seed", "172.17.0.1:7280"]].concat())
    });
    pass_rounds(&[&a], SETTLED);
    match early {
        Some(b) => expect_only_ever(&b, "a", "10.77.0.1:7280"),
        None => {
            assert_eq!(a.addrs_of("a"), ["172.17.0.1:7280"]);
            let _b = start_b();
            pass_rounds(&[&a], 1);
            let parts =
                ["advertises", "172.17.0.1:7280", "10.77.0.1:7280", "the host reaches b from"];
            let explains = |line: &String| parts.iter().all(|part| line.contains(part));
            assert!(a.log().iter().any(explains), "{}", a.transcript());
        }
    }
}

#[test]
fn peers_on_another_interface_than_the_seed_do_not_move_a_node() {
    containers_do_not_outvote_a_host("guests", &SEED, false);
}

#[test]
fn containers_do_not_move_a_node_without_seeds() {
    containers_do_not_outvote_a_host("docker0", &[], false);
}

#[test]
fn a_node_that_only_containers_knew_moves_for_the_first_other_host_and_logs_why() {
    containers_do_not_outvote_a_host("docker0", &[], true);
}

/// Hosts with these names, at `10.77.0.1` and the following addresses.
fn hosts<const N: usize>(
    network: &mut Network,
    names: [&'static str; N],
) -> [(&'static str, Host); N] {
    std::array::from_fn(|at| {
        (names[at], network.host(names[at], &[&format!("10.77.0.{}", at + 1)]))
    })
}

#[test]
fn nodes_behind_the_proxies_of_a_mesh_advertise_their_hosts_and_outlive_their_seed() {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new("tcp-tls");
    let hosts = hosts(&mut network, ["a", "b", "c"]);
    // As behind a proxy, all connections seem to come from this address.
    let disguise = |(_, host): &(_, Host)| {
        host.firewall("type nat hook input priority 100", "tcp dport 7280 snat ip to 127.0.0.6")
    };
    if !hosts.iter().all(disguise) {
        return;
    }
    let args = [&V4[..], &SEED].concat();
    let [a, b, c] = hosts.each_ref().map(|(name, host)| starter.start(host, name, &args));
    expect_agreement(&[&a, &b, &c], "meshed");
    pass_rounds(&[&a, &b, &c], 8);
    for (node_id, addr) in [("b", "10.77.0.2:7280"), ("c", "10.77.0.3:7280")] {
        expect_only_ever(&a, node_id, addr);
        expect_at(&[&b, &c], node_id, &[addr]);
    }
    a.kill();
    expect_agreement(&[&b, &c], "without-seed");
}

#[test]
fn the_holder_of_a_floating_seed_address_advertises_its_own_and_outlives_the_move() {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new("quic");
    let hosts = hosts(&mut network, ["a", "b", "c"]);
    let (holder, successor) = (&hosts[0].1, network.host("d", &["10.77.0.4"]));
    holder.add_addr("10.77.0.100");
    let args = [&V4[..], &["--seed", "10.77.0.100:7280"]].concat();
    let nodes = hosts.each_ref().map(|(name, host)| starter.start(host, name, &args));
    let all = nodes.each_ref();
    expect_agreement(&all, "held");
    pass_rounds(&all, 8);
    expect_only_ever(&nodes[1], "a", "10.77.0.1:7280");
    expect_at(&all, "a", &["10.77.0.1:7280"]);

    holder.del_addr("10.77.0.100");
    successor.add_addr("10.77.0.100");
    hosts.iter().for_each(|(_, host)| host.ip("neigh flush all"));
    pass_rounds(&all, SETTLED);
    expect_agreement(&all, "moved");
}

/// The seed changes from the address of `c` on `eth0` to that on `wg0`. Node `a` advertises both of
/// its addresses, so it has no reason to move, and the connections that it dials win a tie.
fn gossip_follows_its_seed_to_a_vpn(transport: &'static str) {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new(transport);
    let hosts = hosts(&mut network, ["a", "b", "c", "d", "e", "f"]);
    for (number, (name, host)) in (1..).zip(&hosts) {
        network.add_interface(host, &format!("{name}2"), "wg0", &format!("100.64.0.{number}/24"));
    }
    let both = ["--advertise", "10.77.0.1:7280", "--advertise", "100.64.0.1:7280"];
    let nodes = hosts.each_ref().map(|(name, host)| {
        let advertise = if *name == "a" { &both[..] } else { &[] };
        starter.start(host, name, &[&V4[..], &["--seed", "10.77.0.3:7280"], advertise].concat())
    });
    let all = nodes.each_ref();
    expect_agreement(&all, "public");
    pass_rounds(&all, 8);

    all.iter().for_each(|node| node.set_seed("100.64.0.3:7280"));
    for (number, node) in (1..).zip(&nodes).skip(1) {
        expect_at(&all, &node.node_id, &[&format!("100.64.0.{number}:7280")]);
    }
    let sent = || hosts.each_ref().map(|(_, host)| host.packets_sent());
    until("the public network is quiet", &all, || {
        let before = sent();
        pass_rounds(&all, 12);
        sent() == before
    });
    expect_agreement(&all, "private");
}

#[test]
fn gossip_follows_its_seed_to_a_vpn_over_quic() {
    if skips_in_quick_run() {
        return;
    }
    gossip_follows_its_seed_to_a_vpn("quic");
}

#[test]
fn gossip_follows_its_seed_to_a_vpn_over_tcp() {
    gossip_follows_its_seed_to_a_vpn("tcp");
}

#[test]
fn gossip_follows_its_seed_to_a_vpn_over_udp() {
    if skips_in_quick_run() {
        return;
    }
    gossip_follows_its_seed_to_a_vpn("udp");
}
