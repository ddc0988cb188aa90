//! An IPv4-only, an IPv6-only and a dual-stack node in one QUIC cluster, on loopback.
//!
//! ```text
//! cargo run --example dual_stack
//! ```
//!
//! The first two cannot send each other a single packet. They see each other, and each other's keys,
//! through the third.

use std::error::Error;
use std::io::{Write as _, stdout};
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::quic::QuicTransport;
use chitchat::tls::TlsConfig;
use chitchat::{ChitchatConfig, ChitchatHandle};

async fn start(
    tls: &TlsConfig,
    name: &str,
    listen: &[&str],
    seeds: &[SocketAddr],
) -> Result<ChitchatHandle, Box<dyn Error>> {
    let config = ChitchatConfig::builder("dual-stack", name)
        .listen(listen)
        .seeds(seeds)
        .initial_key_values([("greeting", format!("hello from {name}"))])
        .build()?;
    Ok(chitchat::spawn(config, QuicTransport::new(tls.clone())).await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret()?)?;
    // On real hosts, listen on 0.0.0.0 and [::].
    let both = start(&tls, "both", &["127.0.0.1:0", "[::1]:0"], &[]).await?;
    // All nodes can share one list of seeds. Each uses those of its family.
    let ipv4 = start(&tls, "ipv4", &["127.0.0.1:0"], both.local_addrs()).await?;
    let ipv6 = start(&tls, "ipv6", &["[::1]:0"], both.local_addrs()).await?;

    for node in [&ipv4, &ipv6] {
        let mut members = node.live_nodes_watcher();
        let complete = members.wait_for(|snapshot| snapshot.live_nodes().count() == 3);
        let snapshot = tokio::time::timeout(Duration::from_secs(30), complete).await??;
        writeln!(stdout(), "{} sees:", node.id().node_id)?;
        for state in snapshot.live_nodes() {
            let greeting = state.get("greeting").unwrap_or_default();
            writeln!(stdout(), "  {greeting} at {:?}", state.advertise_addrs())?;
        }
    }
    Ok(())
}
