//! Whole nodes on the transport, directly and behind a proxy.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat::tls::ClusterCa;
use chitchat::{ChitchatConfig, ChitchatConfigBuilder, ChitchatHandle, ClusterStateSnapshot};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::inspect::{Inspected, Tally};
use super::proxy::Proxy;
use super::{ANY_PORT, TunnelTransport, routing, serve, soon, transport_of};

fn config(node_id: &str, listen: SocketAddr) -> ChitchatConfigBuilder {
    let builder = ChitchatConfig::builder("c", node_id);
    builder.listen([listen]).gossip_interval(Duration::from_millis(100))
}

async fn all_see(nodes: &[ChitchatHandle], what: &str, it: impl Fn(&ClusterStateSnapshot) -> bool) {
    for node in nodes {
        soon(what, node.watcher().wait_for(|state| it(state))).await.unwrap();
    }
}

/// The first node writes a value that travels in pieces.
async fn a_long_value_spreads(nodes: &[ChitchatHandle]) {
    let value: String = (0..60_000).map(|number| format!("{number},")).collect();
    nodes[0].set("long", &value).unwrap();
    let owner = nodes[0].id().node_id;
    all_see(nodes, "the value spreads", |state| {
        state.node(&owner).and_then(|owner| owner.get("long")) == Some(&*value)
    })
    .await;
}

async fn get(addr: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

fn behind(proxy: &Proxy, ca: &ClusterCa, node_id: &str) -> TunnelTransport {
    let identity = ca.issue(node_id).unwrap().tls_config().unwrap();
    let transport = routing::all_at(format!("ws://{}/chitchat", proxy.addr), identity);
    proxy.routes.lock().unwrap().insert(node_id.to_owned(), serve(&transport, ANY_PORT));
    transport
}

#[tokio::test]
async fn a_cluster_shares_its_ports_with_the_application() {
    let (ca, tally) = (ClusterCa::generate("c").unwrap(), Tally::default());
    let mut nodes = Vec::<ChitchatHandle>::new();
    for node_id in ["node-0", "node-1", "node-2"] {
        let transport = transport_of(&ca, node_id);
        let seeds = nodes.first().map(|seed| seed.local_addrs()[0]);
        let config = config(node_id, serve(&transport, ANY_PORT)).seeds(seeds).build().unwrap();
        nodes.push(chitchat::spawn(config, Inspected::new(transport, &tally)).await.unwrap());
    }
    a_long_value_spreads(&nodes).await;
    assert!(nodes[1].snapshot().node("node-0").unwrap().certificate().is_some());
    let addr = nodes[0].local_addrs()[0];
    assert!(get(addr, "/chitchat").await.starts_with("HTTP/1.1 400"));
    for node in &nodes {
        node.shutdown().await.unwrap();
    }
    assert!(get(addr, "/").await.ends_with("the application"));
    let counts = tally.counts();
    assert!(counts.received["request"] > 0 && counts.received["reply"] > 0, "{counts:?}");
    assert!(counts.entries >= 2 && !counts.received.contains_key("not a message"), "{counts:?}");
}

#[tokio::test]
async fn a_cluster_forms_if_all_nodes_and_the_seed_have_the_address_of_a_proxy() {
    let (ca, proxy) = (ClusterCa::generate("c").unwrap(), Proxy::start().await);
    let mut nodes = Vec::new();
    for node_id in ["web-0.prod_a~", "b & c/?#", "größe", "..", "e"] {
        let config = config(node_id, proxy.addr).seeds([proxy.addr]).build().unwrap();
        nodes.push(chitchat::spawn(config, behind(&proxy, &ca, node_id)).await.unwrap());
    }
    all_see(&nodes, "one cluster", |state| state.live_nodes().count() == 5).await;
    // One node that is gone must not make the proxy count as unreachable.
    proxy.routes.lock().unwrap().remove("e");
    drop(nodes.pop());
    all_see(&nodes, "the death", |state| state.live_nodes().count() == 4).await;
    a_long_value_spreads(&nodes).await;
}

#[tokio::test]
async fn a_node_behind_a_proxy_refuses_to_advertise_the_proxy() {
    let (ca, proxy) = (ClusterCa::generate("c").unwrap(), Proxy::start().await);
    let config = config("a", proxy.addr).advertise([proxy.addr]).build().unwrap();
    let error = chitchat::spawn(config, behind(&proxy, &ca, "a")).await.unwrap_err().to_string();
    assert!(error.contains("remove `advertise`"), "{error}");
}
