//! What a node has as soon as it has joined a cluster, over each transport.

use chitchat::quic::QuicTransport;
use chitchat::tcp::PlainTcpTransport;
use chitchat::tls::ClusterCa;
use chitchat::transport::Transport;
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::size::quick_or_full;
use tokio::time::timeout;

use crate::secure::harness::{GUARD, identity, until};

const CLUSTER: &str = "joining";
const NODES: usize = 8;
/// Of all nodes together.
const KEYS: usize = 5_000;

/// Number of nodes that join, one after the other. `CHITCHAT_JOINS` overrides it.
fn joins() -> usize {
    let wanted = std::env::var("CHITCHAT_JOINS").ok();
    wanted.map_or(quick_or_full(1, 3), |wanted| wanted.parse().expect("CHITCHAT_JOINS is a number"))
}

/// The nodes of the cluster that are not complete in a node's snapshot.
fn missing(node: &ChitchatHandle) -> Vec<String> {
    let snapshot = node.snapshot();
    let missing = |index: usize| {
        let keys = snapshot.node(&format!("node-{index}")).map(|node| node.num_key_values());
        (keys != Some(KEYS / NODES)).then(|| format!("node-{index} has {keys:?} keys"))
    };
    (0..NODES).filter_map(missing).collect()
}

/// Starts a cluster, and then one newcomer after the other, with one of its nodes as the seed.
async fn newcomers_have_everything<T: Transport>(transport: impl Fn(&str) -> T) {
    crate::provide_descriptors();
    let start = async |name: String, seed: Option<&ChitchatHandle>, keys: usize| {
        let keys = (0..keys).map(|key| (format!("key-{key}"), "x".repeat(30)));
        let config = ChitchatConfig::builder(CLUSTER, &*name)
            .listen(["127.0.0.1:0"])
            .seeds(seed.map(|seed| seed.local_addrs()[0]))
            .initial_key_values(keys)
            .tokio_clock()
            .build()
            .unwrap();
        chitchat::spawn(config, transport(&name)).await.unwrap()
    };
    let mut nodes: Vec<ChitchatHandle> = Vec::new();
    for index in 0..NODES {
        nodes.push(start(format!("node-{index}"), nodes.first(), KEYS / NODES).await);
    }
    until("all have everything", || nodes.iter().all(|node| missing(node).is_empty())).await;
    for join in 0..joins() {
        let seed = &nodes[join % NODES];
        let newcomer = start(format!("newcomer-{join}"), Some(seed), 0).await;
        timeout(GUARD, newcomer.joined()).await.expect("it does not join").unwrap();
        assert_eq!(missing(&newcomer), Vec::<String>::new(), "join {join}");
        newcomer.shutdown().await.unwrap();
    }
}

#[test]
fn a_node_that_has_joined_over_udp_has_every_node_and_key() {
    in_virtual_time(newcomers_have_everything(|_| PlainUdpTransport::new()));
}

#[test]
fn a_node_that_has_joined_over_tcp_has_every_node_and_key() {
    in_virtual_time(newcomers_have_everything(|_| PlainTcpTransport::new()));
}

#[test]
fn a_node_that_has_joined_over_quic_has_every_node_and_key() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    in_virtual_time(newcomers_have_everything(|name| QuicTransport::new(identity(&ca, name))));
}
