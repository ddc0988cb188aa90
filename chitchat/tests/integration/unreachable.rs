//! The report about live members that a node cannot reach.

use std::assert_matches;
use std::time::Duration;

use chitchat::ChitchatHandle;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat_test_support::log::Log;
use tokio::time::sleep;
use tracing::Level;

use crate::common::{live, spawn_at, virtual_node};

const SECOND: Duration = Duration::from_secs(1);

/// Starts a node on 10.0.0.`host`. The seed is on host 1.
async fn start(network: &MemoryNetwork, host: u8, advertise: &[&str]) -> ChitchatHandle {
    let node = virtual_node(&format!("web-{host}.prod")).seeds(["10.0.0.1:7280"]);
    spawn_at(network, &format!("10.0.0.{host}"), node.advertise(advertise)).await
}

async fn cluster(network: &MemoryNetwork, size: u8) -> Vec<ChitchatHandle> {
    let mut nodes = Vec::new();
    for host in 1..=size {
        nodes.push(start(network, host, &[]).await);
    }
    nodes
}

fn reports(log: &Log) -> Vec<(Level, String)> {
    log.take().into_iter().filter(|(_, line)| line.contains("cannot be reached")).collect()
}

/// Returns the warnings as `doctor` receives them.
fn warnings(node: &ChitchatHandle) -> String {
    serde_json::to_value(node.stats()).unwrap()["address_warnings"].to_string()
}

#[tokio::test(start_paused = true)]
async fn a_wrong_port_is_logged_once_and_shown_until_it_is_corrected() {
    let log = Log::start("", Level::INFO);
    let network = MemoryNetwork::new(1);
    let _seed = start(&network, 1, &[]).await;
    let second = start(&network, 2, &["10.0.0.2:9000"]).await;
    let third = start(&network, 3, &["10.0.0.3:9000"]).await;

    sleep(15 * SECOND).await;
    let expected = "web-3.prod at 10.0.0.3:9000 (nobody listens there)";
    let lines = reports(&log);
    assert_matches!(lines[..], [(Level::WARN, _), (Level::WARN, _)], "{lines:#?}");
    assert!(lines.iter().any(|(_, line)| line.contains(expected)), "{lines:#?}");

    sleep(100 * SECOND).await;
    assert_eq!(reports(&log), []);
    assert!(warnings(&second).contains(expected));

    third.abort().await;
    let _third = start(&network, 3, &[]).await;
    sleep(5 * SECOND).await;
    assert_eq!(live(&second.snapshot()), 3);
    assert_eq!(warnings(&second), "[]");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_never_dialled_because_it_has_the_same_address_is_reported() {
    let log = Log::start("", Level::INFO);
    let network = MemoryNetwork::new(1);
    let _seed = start(&network, 1, &[]).await;
    let second = start(&network, 2, &["10.0.0.9:443"]).await;
    let _third = start(&network, 3, &["10.0.0.9:443"]).await;

    sleep(15 * SECOND).await;
    assert!(warnings(&second).contains("web-3.prod at 10.0.0.9:443 (this node's own address)"));
    assert_matches!(reports(&log)[..], [(Level::WARN, _), (Level::WARN, _)]);
}

#[tokio::test(start_paused = true)]
async fn spokes_are_summarised_without_a_warning() {
    let log = Log::start("", Level::INFO);
    let network = MemoryNetwork::new(1);
    let spokes: Vec<_> = (2..=6).map(|host| ([10, 0, 0, host], 7280).into()).collect();
    network.block(&spokes, &spokes);
    let nodes = cluster(&network, 6).await;

    sleep(100 * SECOND).await;
    let lines = reports(&log);
    assert_eq!(lines.len(), spokes.len(), "{lines:#?}");
    assert!(lines.iter().all(|(level, line)| *level == Level::INFO && line.contains("by design")));
    assert!(warnings(&nodes[1]).contains("(no reply), and 1 more"), "{}", warnings(&nodes[1]));
    assert_eq!(warnings(&nodes[0]), "[]");
}

#[tokio::test(start_paused = true)]
async fn loss_an_outage_a_restart_and_a_crash_are_not_reported() {
    let log = Log::start("", Level::INFO);
    let network = MemoryNetwork::new(1);
    network.set_conditions(Conditions::default().with_loss(0.1));
    let nodes = cluster(&network, 4).await;
    sleep(5 * SECOND).await;

    let addrs: Vec<_> = nodes.iter().map(|node| node.local_addrs()[0]).collect();
    network.partition(&addrs[..2], &addrs[2..]);
    sleep(12 * SECOND).await;
    network.heal();
    sleep(10 * SECOND).await;

    nodes[2].abort().await;
    sleep(2 * SECOND).await;
    let _restarted = start(&network, 3, &[]).await;

    // Another node takes over the address of one that has crashed.
    nodes[3].abort().await;
    let _heir = spawn_at(&network, "10.0.0.4", virtual_node("heir").seeds(["10.0.0.1:7280"])).await;
    sleep(20 * SECOND).await;
    assert_eq!(reports(&log), []);
}

#[tokio::test(start_paused = true)]
async fn a_member_of_another_address_family_is_not_reported() {
    let network = MemoryNetwork::new(1);
    let seeds = ["10.0.0.1:7280", "[2001:db8::1]:7280"];
    let bridge = virtual_node("bridge").listen(seeds).build().unwrap();
    let _bridge = chitchat::spawn(bridge, network.transport()).await.unwrap();
    let _ipv6 = spawn_at(&network, "[2001:db8::2]", virtual_node("ipv6").seeds(seeds)).await;

    // Like an agent, this node has an IPv6 socket even though that leads nowhere.
    let sockets = ["10.0.0.3:7280", "[::1]:7280"];
    let ipv4 = virtual_node("ipv4").listen(sockets).seeds(&seeds[..1]).build().unwrap();
    network.block(&ipv4.listen_addrs()[1..], &["[2001:db8::2]:7280".parse().unwrap()]);
    let ipv4 = chitchat::spawn(ipv4, network.transport()).await.unwrap();

    sleep(100 * SECOND).await;
    assert_eq!(live(&ipv4.snapshot()), 3);
    assert_eq!(warnings(&ipv4), "[]");
}
