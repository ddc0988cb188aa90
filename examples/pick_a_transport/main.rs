//! Runs the same three nodes over every transport in this build. Only one line differs.
//!
//! ```text
//! cargo run --example pick_a_transport
//! cargo run --example pick_a_transport --no-default-features --features tcp-tls
//! ```
//!
//! In your own program, change only this line and the feature in `Cargo.toml`:
//!
//! ```toml
//! [dependencies.chitchat-gossip]
//! path = "../chitchat/chitchat"
//! default-features = false
//! features = ["aws-lc-rs", "tcp-tls"]
//! ```

#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::time::{Duration, Instant};

use chitchat::transport::Transport;
use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfig, ChitchatHandle};

type Failure = Box<dyn std::error::Error>;

const CLUSTER_ID: &str = "pick-a-transport";

#[tokio::main]
async fn main() -> Result<(), Failure> {
    // In memory: for tests of applications.
    let network = MemoryNetwork::new(1);
    cluster("memory", |_| Ok(network.transport())).await?;

    // Plain datagrams, for trusted networks.
    #[cfg(feature = "udp")]
    cluster("udp", |_| Ok(chitchat::udp::PlainUdpTransport::new())).await?;

    // Plain TCP, for trusted networks.
    #[cfg(feature = "tcp")]
    cluster("tcp", |_| Ok(chitchat::tcp::PlainTcpTransport::new())).await?;

    // In production, use `TlsConfig::from_pem_files` instead of a temporary CA.
    #[cfg(any(feature = "tcp-tls", feature = "quic"))]
    let ca = chitchat::tls::ClusterCa::generate(CLUSTER_ID)?;

    // Mutual TLS, for networks that only allow TCP.
    #[cfg(feature = "tcp-tls")]
    cluster("tcp-tls", |node| {
        Ok(chitchat::tcp::TlsTcpTransport::new(ca.issue(node)?.tls_config()?))
    })
    .await?;

    // Mutual TLS over QUIC, for networks that allow UDP.
    #[cfg(feature = "quic")]
    cluster("quic", |node| Ok(chitchat::quic::QuicTransport::new(ca.issue(node)?.tls_config()?)))
        .await?;

    // QUIC with a fallback to TCP, for networks that you do not control.
    #[cfg(feature = "auto")]
    cluster("auto", |node| Ok(chitchat::auto::AutoTransport::new(ca.issue(node)?.tls_config()?)))
        .await?;

    Ok(())
}

/// Runs three nodes until the last one has a key of the first.
async fn cluster<T: Transport>(
    name: &str,
    transport: impl Fn(&str) -> Result<T, Failure>,
) -> Result<(), Failure> {
    let since = Instant::now();
    let mut nodes: Vec<ChitchatHandle> = Vec::new();
    for node in ["node-0", "node-1", "node-2"] {
        let seed = nodes.first().map(|seed| seed.local_addrs()[0]);
        let config = ChitchatConfig::builder(CLUSTER_ID, node)
            .listen(["127.0.0.1:0"])
            .seeds(seed)
            .gossip_interval(Duration::from_millis(100))
            .build()?;
        nodes.push(chitchat::spawn(config, transport(node)?).await?);
    }
    nodes[0].set("picked", name)?;
    let mut watcher = nodes[2].watcher();
    let has_it = watcher.wait_for(|snapshot| {
        let picked = snapshot.node("node-0").and_then(|state| state.get("picked"));
        snapshot.live_nodes().count() == 3 && picked == Some(name)
    });
    tokio::time::timeout(Duration::from_secs(30), has_it).await??;
    println!("{name:8} 3 nodes see each other and share a key after {:?}", since.elapsed());
    for node in nodes {
        node.shutdown().await?;
    }
    Ok(())
}
