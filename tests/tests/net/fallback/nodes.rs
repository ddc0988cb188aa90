//! Whole nodes on the `auto` transport.

use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_test_support::salt::salted;
use chitchat_test_support::wait::until;
use rand::distr::{Alphanumeric, SampleString};
use rand::{SeedableRng, rngs::SmallRng};
use tokio::time::timeout;

use super::gateway::{Gateway, Udp};
use super::*;
use crate::calls::harness::{call, serve_echo};

/// Starts a node that advertises the address of its gateway.
async fn start(
    ca: &ClusterCa,
    node_id: &str,
    seed: Option<SocketAddr>,
) -> (ChitchatHandle, Gateway) {
    let gateway = Gateway::new("127.0.0.1:0".parse().unwrap(), Udp::Pass).await;
    let config = ChitchatConfig::builder(CLUSTER, node_id)
        .listen(["127.0.0.1:0"])
        .advertise([gateway.addr])
        .seeds(seed)
        .tokio_clock()
        .build()
        .unwrap();
    let node = chitchat::spawn(config, AutoTransport::new(identity(ca, node_id))).await.unwrap();
    gateway.set_target(node.local_addrs()[0]);
    (node, gateway)
}

#[tokio::test(start_paused = true)]
async fn synced_waits_for_a_seed_whose_port_forwards_only_tcp() {
    tokio::spawn(pace());
    let ca = new_ca();
    let (seed, gateway) = start(&ca, "seed", None).await;
    seed.set("key", "value").unwrap();
    gateway.close_udp().await;
    let (node, _gateway) = start(&ca, "node", Some(gateway.addr)).await;
    timeout(GUARD, node.synced()).await.unwrap().unwrap();
    assert_eq!(node.snapshot().node("seed").unwrap().get("key"), Some("value"));
    assert_eq!(node.stats().reports.unreachable, 0);
}

#[tokio::test(start_paused = true)]
async fn new_streams_work_while_udp_is_blocked() {
    tokio::spawn(pace());
    let ca = new_ca();
    let (server, first) = start(&ca, "server", None).await;
    let (client, second) = start(&ca, "client", Some(first.addr)).await;
    let on_fallback = || client.stats().transport.peers_on_fallback;
    until("both use QUIC", || client.snapshot().len() == 2 && on_fallback() == 0).await;
    serve_echo(&server);
    call(&client, "server").await;

    // The first call is made before gossip has detected the block, and the second afterwards.
    for gateway in [&first, &second] {
        gateway.set_udp(Udp::Drop);
    }
    call(&client, "server").await;
    until("gossip uses TCP", || on_fallback() == 1).await;
    let begun = tokio::time::Instant::now();
    call(&client, "server").await;
    assert!(begun.elapsed() < Duration::from_millis(250), "it has waited for QUIC");
}

#[tokio::test(start_paused = true)]
async fn a_large_transfer_survives_the_loss_of_udp() {
    tokio::spawn(pace());
    let ca = new_ca();
    let (writer, first) = start(&ca, "writer", None).await;
    let (reader, second) = start(&ca, "reader", Some(first.addr)).await;
    let on_fallback = || reader.stats().transport.peers_on_fallback;
    until("both use QUIC", || reader.snapshot().len() == 2 && on_fallback() == 0).await;
    let alive_since = reader.snapshot().node("writer").unwrap().status_since();

    for gateway in [&first, &second] {
        gateway.set_udp(Udp::DropAfter(300_000));
    }
    let value = Alphanumeric.sample_string(&mut SmallRng::seed_from_u64(salted(1)), 1_000_000);
    writer.set("large", &value).unwrap();
    until("the value arrives", || {
        reader.snapshot().node("writer").unwrap().get("large") == Some(&value)
    })
    .await;
    assert_eq!(reader.snapshot().node("writer").unwrap().status_since(), alive_since);
}
