//! A QUIC-only node and a TCP-only node cannot connect to each other, yet they share state through
//! two nodes on the `auto` transport, which picks QUIC or TCP for each peer.
//!
//! ```text
//! cargo run --example fallback
//! ```

#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::net::SocketAddr;
use std::time::Duration;

use chitchat::auto::AutoTransport;
use chitchat::quic::QuicTransport;
use chitchat::tcp::TlsTcpTransport;
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::transport::Transport;
use chitchat::{ChitchatConfig, ChitchatHandle};
use tokio::time::timeout;

type Failure = Box<dyn std::error::Error>;

const CLUSTER_ID: &str = "fallback";

#[tokio::main]
async fn main() -> Result<(), Failure> {
    // In production, use `TlsConfig::from_pem_files` instead of a temporary CA.
    let ca = ClusterCa::generate(CLUSTER_ID)?;
    let first = start(&ca, "auto-1", AutoTransport::new, &[]).await?;
    let second = start(&ca, "auto-2", AutoTransport::new, &[first.local_addrs()[0]]).await?;
    let seeds = [first.local_addrs()[0], second.local_addrs()[0]];
    let quic = start(&ca, "quic-only", QuicTransport::new, &seeds).await?;
    let tcp = start(&ca, "tcp-only", TlsTcpTransport::new, &seeds).await?;

    for (writer, reader) in [(&quic, &tcp), (&tcp, &quic)] {
        let owner = writer.id().node_id;
        writer.set("greeting", format!("hello from {owner}"))?;
        let greeting = timeout(Duration::from_secs(30), greeting_of(&owner, reader)).await??;
        println!("{} reads {greeting:?}", reader.id().node_id);
    }
    for node in [&first, &second] {
        for (peer, transport) in node.stats().transport.peer_transports {
            println!("{} reaches {peer} over {transport}", node.id().node_id);
        }
    }
    for node in [quic, tcp, second, first] {
        node.shutdown().await?;
    }
    Ok(())
}

async fn start<T: Transport>(
    ca: &ClusterCa,
    node_id: &str,
    transport: fn(TlsConfig) -> T,
    seeds: &[SocketAddr],
) -> Result<ChitchatHandle, Failure> {
    let config = ChitchatConfig::builder(CLUSTER_ID, node_id)
        .listen(["127.0.0.1:0"])
        .seeds(seeds)
        .build()?;
    let tls = ca.issue(node_id)?.tls_config()?;
    Ok(chitchat::spawn(config, transport(tls)).await?)
}

/// Waits until `reader` has the greeting of the node `owner`.
async fn greeting_of(owner: &str, reader: &ChitchatHandle) -> Result<String, Failure> {
    let mut watcher = reader.watcher();
    loop {
        if let Some(greeting) = watcher.current().node(owner).and_then(|node| node.get("greeting"))
        {
            return Ok(greeting.to_owned());
        }
        watcher.changed().await?;
    }
}
