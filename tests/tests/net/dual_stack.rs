//! Real processes on hosts with two address families, or with unusual addresses.
//!
//! Skipped where network namespaces are not permitted.

use crate::namespaces::{BOTH, V4, V6, expect_agreement, expect_at, pass_rounds};
use crate::netns::Network;
use crate::node_process::{Starter, until};

/// The seed has one family. That family then fails, without an error, for one host.
fn the_other_family_takes_over(transport: &'static str, seed: &str, family: &str) {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new(transport);
    let ips = |at: usize| [format!("10.77.0.{}", at + 1), format!("fd77::{}", at + 1)];
    let names = ["a", "b", "c"];
    let hosts = [0, 1, 2].map(|at| network.host(names[at], &[&ips(at)[0], &ips(at)[1]]));
    let args = [&BOTH[..], &["--seed", seed, "--interval", "500"]].concat();
    let nodes = [0, 1, 2].map(|at| starter.start(&hosts[at], names[at], &args));
    let all = nodes.each_ref();
    for (at, name) in names.iter().enumerate() {
        let [ipv4, ipv6] = ips(at);
        expect_at(&all, name, &[&format!("{ipv4}:7280"), &format!("[{ipv6}]:7280")]);
    }
    expect_agreement(&all, "calm");
    let marks = all.map(|node| node.mark());
    let rule = format!("meta nfproto {family} drop");
    if !hosts[2].firewall("type filter hook input priority 0", &rule) {
        return;
    }
    expect_agreement(&all, "one-family");
    pass_rounds(&all, 12);
    for (node, mark) in all.iter().zip(marks) {
        assert_eq!(node.count(mark, "failed"), 0, "{}", node.transcript());
    }
}

#[test]
fn the_other_family_takes_over_with_quic() {
    the_other_family_takes_over("quic", "10.77.0.1:7280", "ipv4");
}

#[test]
fn the_other_family_takes_over_with_tcp() {
    the_other_family_takes_over("tcp-tls", "[fd77::1]:7280", "ipv6");
}

#[test]
fn the_other_family_takes_over_with_udp() {
    the_other_family_takes_over("udp", "10.77.0.1:7280", "ipv4");
}

#[test]
fn nodes_with_only_link_local_addresses_outlive_their_seed() {
    for transport in ["quic", "tcp-tls", "udp"] {
        let Some(mut network) = Network::new() else { return };
        let starter = Starter::new(transport);
        let args = [&V6[..], &["--seed", "[fe80::a%eth0]:7280"]].concat();
        let [a, b, c] = ["a", "b", "c"].map(|name| {
            let host = network.host(name, &["fd77::1:1"]);
            host.ip("-6 addr flush dev eth0");
            host.add_addr(&format!("fe80::{name}"));
            starter.start(&host, name, &args)
        });
        expect_agreement(&[&a, &b, &c], "with-seed");
        assert!(b.addrs_of("c").iter().all(|addr| addr.contains('%')), "{}", b.transcript());
        a.kill();
        expect_agreement(&[&b, &c], "without-seed");
    }
}

#[test]
fn a_tentative_listen_address_is_waited_for() {
    let Some(mut network) = Network::new() else { return };
    let host = network.host("a", &["fd77::1"]);
    host.ip("ntable change name ndisc_cache dev eth0 retrans 3000");
    host.ip("addr add fd77::2/64 dev eth0");
    let node = Starter::new("udp").start(&host, "a", &["--listen", "[fd77::2]:7280"]);
    assert_eq!(node.addr().to_string(), "[fd77::2]:7280");
}

#[test]
fn seeds_of_a_family_without_a_socket_are_named_in_the_log() {
    let Some(mut network) = Network::new() else { return };
    let host = network.host("a", &["10.77.0.2", "fd77::2"]);
    let args = [&V6[..], &["--seed", "10.77.0.1:7280"]].concat();
    let node = Starter::new("udp").start(&host, "a", &args);
    let advises = |line: &String| line.contains("add 0.0.0.0 to `listen`");
    until("it warns", &[&node], || node.warnings().iter().any(advises));
}

#[test]
fn a_new_node_at_the_address_of_a_dead_one_is_no_fault_of_a_certificate() {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new("quic");
    let hosts = [network.host("a", &["10.77.0.1"]), network.host("b", &["10.77.0.2"])];
    let args = [&V4[..], &["--seed", "10.77.0.1:7280"]].concat();
    let (a, b) = (starter.start(&hosts[0], "a", &args), starter.start(&hosts[1], "b", &args));
    expect_at(&[&a], "b", &["10.77.0.2:7280"]);
    b.kill();
    let c = starter.start(&hosts[1], "c", &args);
    expect_agreement(&[&a, &c], "successor");
    until("it has dialled the dead node", &[&a], || {
        a.stats()["transport"]["identities_rejected"]["wrong_node"].is_number()
    });
    pass_rounds(&[&a], 2);
    assert_eq!(a.stats()["reports"]["identity_rejected"], 0);
    let blames = |line: &String| line.contains("authentication failed");
    assert!(!a.log().iter().any(blames), "{}", a.transcript());
}
