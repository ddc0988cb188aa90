//! Real processes whose seeds are balanced or far away, whose hosts have two addresses, or
//! whose path drops long packets.

use std::time::Duration;

use chitchat_test_support::salt::salted;
use chitchat_test_support::size::skips_in_quick_run;
use chitchat_tests::net::{LinkProfile, TcpRelay, UdpRelay};
use rand::distr::{Alphanumeric, SampleString};
use rand::{SeedableRng, rngs::StdRng};

use crate::netns::Network;
use crate::node_process::{Here, Process, Starter, until};

const LISTEN: [&str; 2] = ["--listen", "0.0.0.0:7280"];
const JOIN: [&str; 4] = ["--listen", "0.0.0.0:7280", "--seed", "10.77.0.1:7280"];

#[track_caller]
fn expect_cluster(nodes: &[&Process]) {
    let ids: Vec<&str> = nodes.iter().map(|node| &*node.node_id).collect();
    until("all see all", nodes, || nodes.iter().all(|node| node.sees(&ids.join(" "))));
}

fn groups_behind_a_balancer_merge(transport: &'static str) {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new(transport);
    let hosts = [("a", "10.77.0.1"), ("b", "10.77.0.2"), ("c", "10.77.0.3")]
        .map(|(name, addr)| network.host(name, &[addr]));
    // As with kube-proxy, the client's host assigns each new flow to a backend.
    let balance_to = |backend: &str| {
        let rule = format!("ip daddr 10.77.9.9 dnat to {backend}");
        hosts[2].firewall("type nat hook output priority -100", &rule)
    };
    if !balance_to("10.77.0.3") {
        return;
    }
    let a = starter.start(&hosts[0], "a", &LISTEN);
    let b = starter.start(&hosts[1], "b", &LISTEN);
    let args = [&LISTEN[..], &["--seed", "10.77.9.9:7280", "--interval", "50"]].concat();
    let c = starter.start(&hosts[2], "c", &args);
    until("it has reached itself", &[&c], || {
        c.stats()["transport"]["messages_received"].as_u64() > Some(0)
    });
    assert!(balance_to("10.77.0.1"));
    expect_cluster(&[&a, &c]);
    assert!(balance_to("10.77.0.2"));
    expect_cluster(&[&a, &b, &c]);
    // Long enough for every peer to report where it sees the node.
    let rounds = || c.stats()["protocol"]["rounds"].as_u64().expect("a number");
    let merged = rounds();
    until("more rounds", &[&c], || rounds() >= merged + 40);
    let advertised = c.all("addrs c 10.");
    assert!(advertised.iter().all(|addr| addr.ends_with(":7280")), "{advertised:?}");
    until("it is known at its listening port", &[&a, &b, &c], || {
        [&a, &b].iter().all(|node| node.addrs_of("c") == ["10.77.0.3:7280"])
    });
}

#[test]
fn groups_behind_a_balancer_merge_over_quic() {
    groups_behind_a_balancer_merge("quic");
}

#[test]
fn groups_behind_a_balancer_merge_over_tcp() {
    groups_behind_a_balancer_merge("tcp-tls");
}

/// Returns the addresses that a QUIC node behind NAT advertises, if its seed starts late, and drops
/// the datagrams whose source port matches `dropped`.
///
/// The listening port is translated to 40000, and any other to 50000 or above.
fn advertised_to_a_late_seed(dropped: &str) -> Option<Vec<String>> {
    let mut network = Network::new()?;
    let starter = Starter::new("quic");
    let hosts = [network.host("a", &["10.77.0.1"]), network.host("b", &["10.77.0.2"])];
    let translate = format!(
        "udp sport {dropped} drop; udp sport 7280 snat ip to 10.77.9.9:40000; \
         meta l4proto udp snat ip to 10.77.9.9:50000-59999"
    );
    hosts[0].firewall("type filter hook input priority 0", "meta l4proto udp drop").then_some(())?;

    // After 3 s, the seed counts as silent, and some dials use a temporary port.
    let b = starter.start(&hosts[1], "b", &[&JOIN[..], &["--interval", "100"]].concat());
    until("the seed is silent", &[&b], || b.stats()["protocol"]["rounds"].as_u64() > Some(40));
    let a = starter.start(&hosts[0], "a", &LISTEN);
    assert!(hosts[0].firewall("type nat hook input priority 100", &translate));

    until("it advertises an address", &[&a, &b], || !a.addrs_of("b").is_empty());
    Some(a.addrs_of("b"))
}

#[test]
fn a_node_behind_nat_advertises_its_translated_port_although_its_seed_was_silent() {
    let Some(advertised) = advertised_to_a_late_seed("!= 7280") else { return };
    assert_eq!(advertised, ["10.77.9.9:40000"]);
}

#[test]
fn a_node_behind_nat_does_not_advertise_a_temporary_port() {
    let Some(advertised) = advertised_to_a_late_seed("7280") else { return };
    assert_eq!(advertised, ["10.77.9.9:7280"]);
}

#[test]
fn replies_over_udp_pass_a_firewall_whichever_address_was_asked() {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new("udp");
    let server = network.host("a", &["10.77.0.1", "10.77.0.2", "fd77::1", "fd77::2"]);
    let client = network.host("b", &["10.77.0.9", "fd77::9"]);
    if !client.firewall("type filter hook input priority 0", "meta l4proto udp ct state new drop") {
        return;
    }
    let a = starter.start(&server, "a", &[LISTEN, ["--listen", "[::]:7280"]].concat());
    for seed in ["10.77.0.1:7280", "10.77.0.2:7280", "[fd77::1]:7280", "[fd77::2]:7280"] {
        let args = ["--listen", "0.0.0.0:0", "--listen", "[::]:0", "--seed", seed];
        let b = starter.start(&client, "b", &args);
        until(seed, &[&a, &b], || b.value("a", "pid").is_some());
    }
}

#[test]
fn nodes_join_over_a_round_trip_of_two_seconds() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let far = LinkProfile { delay: Duration::from_secs(1), ..LinkProfile::default() };
    // Without a usable address, the relay stays the only path.
    let args = ["--listen", "127.0.0.1:0", "--advertise", "[::1]:7280", "--interval", "500"];
    for transport in ["quic", "tcp-tls"] {
        let starter = Starter::new(transport);
        let a = starter.start(&Here, "a", &args);
        let udp = runtime.block_on(UdpRelay::new(a.addr(), far, 0)).expect("a relay");
        let tcp = runtime.block_on(TcpRelay::new(a.addr(), far)).expect("a relay");
        let seed = if transport == "quic" { udp.addr() } else { tcp.addr() }.to_string();
        let b = starter.start(&Here, "b", &[&args[..], &["--seed", &seed]].concat());
        expect_cluster(&[&a, &b]);
    }
}

/// Starts `a`, which has a long value, and `b`, which loses packets above `mtu` in both directions.
fn through_a_tunnel(transport: &'static str, mtu: usize) -> Option<(Process, Process, Network)> {
    let mut network = Network::new()?;
    let starter = Starter::new(transport);
    let hosts = [network.host("a", &["10.77.0.1"]), network.host("b", &["10.77.0.2"])];
    for host in &hosts {
        // The filter must see packets as they are on a wire.
        host.ip("link set eth0 gso_max_segs 1");
        let rule = format!("ip length gt {mtu} drop");
        host.firewall("type filter hook prerouting priority -450", &rule).then_some(())?;
    }
    let a = starter.start(&hosts[0], "a", &LISTEN);
    a.set("long", &Alphanumeric.sample_string(&mut StdRng::seed_from_u64(salted(0)), 20_000));
    Some((a, starter.start(&hosts[1], "b", &JOIN), network))
}

#[test]
fn long_values_pass_a_tunnel_that_drops_long_packets() {
    // With TLS, the narrowest stalls the handshake. Without, it stalls the transfer.
    for (transport, mtu) in [("quic", 1_228), ("tcp-tls", 1_228), ("tcp-tls", 576), ("tcp", 576)] {
        let Some((a, b, _network)) = through_a_tunnel(transport, mtu) else { return };
        until(&format!("{transport}, MTU {mtu}"), &[&a, &b], || b.value("a", "long").is_some());
    }
}

#[test]
fn a_node_that_cannot_receive_through_a_tunnel_names_the_mtu() {
    if skips_in_quick_run() {
        return;
    }

    for (transport, mtu, field, named) in
        [("quic", 1_200, "lost", 1_228), ("udp", 1_300, "works", 1_280)]
    {
        let Some((a, b, _network)) = through_a_tunnel(transport, mtu) else { return };
        until(transport, &[&a, &b], || b.warnings().iter().any(|line| line.contains("MTU")));
        until(field, &[&a, &b], || b.stats()["transport"]["small_mtu"][field] == named);
    }
}
