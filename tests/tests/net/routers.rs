//! Real processes behind a router. Only a host can say that its port is closed.
//!
//! Skipped where network namespaces or nftables are not permitted.

use chitchat_test_support::detector::TOLERANT_PHI;

use crate::namespaces::{V4, V6, expect_agreement, over_each_transport};
use crate::netns::{Host, Network};
use crate::node_process::{Process, Starter, until};

over_each_transport! {
    a_router_that_rejects_ipv4_is_silence: "quic"
    a_router_that_rejects_ipv6_is_silence: "udp"
    a_crash_behind_a_published_port_is_noticed_without_a_timeout: "tcp-tls"
}

const BY_REFUSAL: &str = "marked dead: its port is closed";
const BY_TIMEOUT: &str = "marked dead: no heartbeat for";

/// The addresses of one family.
struct Family {
    router: &'static str,
    hosts: [&'static str; 2],
    listen: [&'static str; 2],
    seed: &'static str,
}

const IPV4: Family = Family {
    router: "10.77.0.254",
    hosts: ["10.77.0.1", "10.77.0.2"],
    listen: V4,
    seed: "10.77.0.1:7280",
};
const IPV6: Family = Family {
    router: "fd77::fe",
    hosts: ["fd77::1", "fd77::2"],
    listen: V6,
    seed: "[fd77::1]:7280",
};

/// Returns a router, and two hosts that reach each other only through it.
fn routed(network: &mut Network, family: &Family) -> (Host, [Host; 2]) {
    let router = network.host("router", &[family.router]);
    router.set("net/ipv4/ip_forward", "1");
    router.set("net/ipv6/conf/all/forwarding", "1");
    // All share one switch, so the router would point the hosts to each other. These redirects also
    // use up its allowance of ICMP errors.
    for interface in ["all", "eth0"] {
        router.set(&format!("net/ipv4/conf/{interface}/send_redirects"), "0");
    }
    let hosts = [("a", 0), ("b", 1)].map(|(name, index)| {
        let host = network.host(name, &[family.hosts[index]]);
        host.set("net/ipv6/conf/eth0/accept_redirects", "0");
        host.ip(&format!("route add {} via {}", family.hosts[1 - index], family.router));
        host
    });
    (router, hosts)
}

/// Waits until `node` has marked its peer dead, and returns that line of its log.
fn verdict_of(node: &Process) -> String {
    let verdict = || node.log().into_iter().find(|line| line.contains("marked dead"));
    until("it marks its peer dead", &[node], || verdict().is_some());
    verdict().expect("it was there")
}

/// In a cluster of two, a node needs no second witness, so any refusal would decide.
fn a_router_that_rejects_is_silence(transport: &'static str, family: &Family) {
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::new(transport);
    let (router, hosts) = routed(&mut network, family);
    let args = [&family.listen[..], &["--seed", family.seed, "--interval", "500"]].concat();
    let a = starter.start(&hosts[0], "a", &args);
    let b = starter.start(&hosts[1], "b", &args);
    expect_agreement(&[&a, &b], "before");

    if !router.firewall("type filter hook forward priority 0", "reject") {
        return;
    }
    // TCP heeds ICMP errors only while it dials, so this ends the open connection.
    let reset = "tcp flags & (syn | rst) == 0 reject with tcp reset";
    assert!(hosts[0].firewall("type filter hook output priority 0", reset));
    for node in [&a, &b] {
        assert!(verdict_of(node).contains(BY_TIMEOUT), "{}", node.transcript());
    }

    for host in [&router, &hosts[0]] {
        assert!(host.firewall("type filter hook forward priority 0", "accept"));
    }
    expect_agreement(&[&a, &b], "after");
    // The host's own answer counts, also through the router.
    b.kill();
    until("the crash is noticed", &[&a], || a.log().iter().any(|line| line.contains(BY_REFUSAL)));
}

fn a_router_that_rejects_ipv4_is_silence(transport: &'static str) {
    a_router_that_rejects_is_silence(transport, &IPV4);
}

fn a_router_that_rejects_ipv6_is_silence(transport: &'static str) {
    a_router_that_rejects_is_silence(transport, &IPV6);
}

fn a_crash_behind_a_published_port_is_noticed_without_a_timeout(transport: &'static str) {
    const PUBLISHED: &str = "10.77.0.254:17280";
    let Some(mut network) = Network::new() else { return };
    let starter = Starter::with_phi(transport, TOLERANT_PHI);
    let (router, hosts) = routed(&mut network, &IPV4);
    let publish = "meta l4proto { tcp, udp } th dport 17280 dnat ip to 10.77.0.2:7280";
    if !router.firewall("type nat hook prerouting priority -100", publish) {
        return;
    }
    // Only the published address leads to b.
    hosts[0].ip("route replace blackhole 10.77.0.2");
    let args = [&V4[..], &["--seed", PUBLISHED, "--interval", "500"]].concat();
    let b = starter.start(&hosts[1], "b", &[&args[..], &["--advertise", PUBLISHED]].concat());
    let a = starter.start(&hosts[0], "a", &args);
    expect_agreement(&[&a, &b], "before");
    b.kill();
    assert!(verdict_of(&a).contains(BY_REFUSAL), "{}", a.transcript());
}
