//! A sharded store, whose nodes call each other over HTTP, on their gossip ports.
//!
//! ```text
//! cargo run --example sharded_store
//! ```
//!
//! `store.rs` finds the owner of a key, and forwards requests to it. `handover.rs` and `values.rs`
//! move a value when its owner changes. `drain.rs` is the guide's recipe for leaving. Here four nodes
//! run in one process. One restarts, and one crashes.

mod drain;
mod handover;
mod store;
mod values;

use std::io::{Write as _, stdout};
use std::time::Duration;

use axum::body::Bytes;
use axum::http::{Method, StatusCode};
use chitchat::ChitchatConfig;
use chitchat::quic::QuicTransport;
use chitchat::tls::{TlsConfig, generate_secret};
use store::{Error, Node};
use tokio::time::{sleep, timeout};

const NODES: usize = 4;
const KEYS: [&str; 4] = ["apple", "banana", "cherry", "date"];

fn say(line: String) {
    let _ = writeln!(stdout(), "{line}");
}

async fn start(name: &str, running: &[Node], secret: &str) -> Result<Node, Error> {
    let seeds = running.first().map(|seed| seed.gossip.local_addrs()).unwrap_or_default();
    let config = ChitchatConfig::builder("store", name).listen(["127.0.0.1:0"]).seeds(seeds);
    let transport = QuicTransport::new(TlsConfig::from_secret(secret)?);
    Node::start(chitchat::spawn(config.build()?, transport).await?, say).await
}

async fn wait_until_all_are_ready(nodes: &[Node]) -> Result<(), Error> {
    for node in nodes {
        node.wait_for_ready_nodes(nodes.len()).await?;
    }
    Ok(())
}

/// Removes the owner of the first key from `nodes`.
fn take_owner(nodes: &mut Vec<Node>) -> Result<Node, Error> {
    let owner = nodes[0].store.owners(KEYS[0]).remove(0);
    let position = nodes.iter().position(|node| node.gossip.id().node_id == owner);
    Ok(nodes.remove(position.ok_or("the owner is not one of the nodes")?))
}

/// Writes or reads all keys, and retries while they move. As the only writer, it can repeat a write.
async fn access_all(node: &Node, method: Method) -> Result<(), Error> {
    for key in KEYS {
        let value = Bytes::from(key.to_uppercase());
        let (body, expected) = match method {
            Method::PUT => (value, (StatusCode::NO_CONTENT, Bytes::new())),
            _ => (Bytes::new(), (StatusCode::OK, value)),
        };
        let success = async {
            while node.store.request(method.clone(), key, body.clone()).await != expected {
                sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(Duration::from_secs(30), success).await.map_err(|_| format!("{key} is lost"))?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    // A service reads the secret from its environment, or uses `TlsConfig::from_pem_files`.
    let secret = generate_secret()?;
    let mut nodes: Vec<Node> = Vec::new();
    for index in 0..NODES {
        nodes.push(start(&format!("node-{index}"), &nodes, &secret).await?);
    }
    wait_until_all_are_ready(&nodes).await?;
    access_all(&nodes[0], Method::PUT).await?;
    access_all(&nodes[1], Method::GET).await?;

    let leaving = take_owner(&mut nodes)?;
    let name = leaving.gossip.id().node_id;
    say(format!("\n{name} leaves. It serves until its peers know, and hands its values over."));
    leaving.leave().await?;
    access_all(&nodes[1], Method::GET).await?;

    say(format!("\n{name} returns empty, and its peers hand the values back."));
    nodes.push(start(&name, &nodes, &secret).await?);
    wait_until_all_are_ready(&nodes).await?;
    access_all(&nodes[1], Method::GET).await?;

    say(format!("\n{name} crashes. Its values are lost, and its keys move to the next node."));
    take_owner(&mut nodes)?.crash().await?;
    access_all(&nodes[0], Method::PUT).await?;
    access_all(&nodes[1], Method::GET).await
}
