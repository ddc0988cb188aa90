//! A sharded store, whose nodes call each other over HTTP with mutual TLS. One secret secures both
//! gossip and HTTP.
//!
//! ```text
//! cargo run --example sharded_store
//! ```
//!
//! `store.rs` finds the owner of a key, and forwards requests to it. The other modules are the
//! manual's recipes for axum and reqwest, which you can copy as they are. Here four nodes run in one
//! process. One leaves, and one crashes.

mod client;
mod client_cache;
mod drain;
mod endpoints;
mod server;
mod store;

use std::io::{Write as _, stdout};

use axum::http::{Method, StatusCode};
use chitchat::ChitchatConfig;
use chitchat::tls::{TlsConfig, generate_secret};
use store::{CLUSTER, Error, Node};

const NODES: usize = 4;
const KEYS: [&str; 4] = ["apple", "banana", "cherry", "date"];

fn say(line: String) {
    let _ = writeln!(stdout(), "{line}");
}

/// Writes all keys through one node, and reads them through another.
async fn write_and_read(writer: &Node, reader: &Node) -> Result<(), Error> {
    for key in KEYS {
        let value = key.to_uppercase();
        writer.store.request(Method::PUT, key, value.clone().into()).await;
        let reply = reader.store.request(Method::GET, key, "".into()).await;
        if reply != (StatusCode::OK, value.into()) {
            return Err(format!("unexpected reply for {key}: {reply:?}").into());
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    // A service reads the secret from its environment, or uses `TlsConfig::from_pem_files`.
    let secret = generate_secret()?;
    let mut nodes: Vec<Node> = Vec::new();
    for index in 0..NODES {
        let seeds = nodes.first().map(|seed| seed.gossip.local_addrs()).unwrap_or_default();
        let config = ChitchatConfig::builder(CLUSTER, format!("node-{index}"));
        let config = config.listen(["127.0.0.1:0"]).seeds(seeds).build()?;
        nodes.push(Node::start(config, TlsConfig::from_secret(&secret)?, say).await?);
    }
    for node in &nodes {
        node.wait_for_endpoints(NODES).await?;
    }
    write_and_read(&nodes[0], &nodes[1]).await?;

    let leaving = nodes.remove(NODES - 1);
    say(format!("\n{} leaves. It serves until its peers know.", leaving.gossip.id().node_id));
    leaving.leave().await?;
    write_and_read(&nodes[0], &nodes[1]).await?;

    let owner = nodes[0].store.owners(KEYS[0]).remove(0).0;
    say(format!("\n{owner} crashes. Its values are lost, and its keys move to the next node."));
    let position = nodes.iter().position(|node| node.gossip.id().node_id == owner);
    nodes.remove(position.ok_or("the owner is not one of the nodes")?).crash().await?;
    write_and_read(&nodes[0], &nodes[1]).await
}
