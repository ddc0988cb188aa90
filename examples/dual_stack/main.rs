//! An IPv4-only, an IPv6-only and a dual-stack node in one cluster, on loopback.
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

use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle};

async fn start(
    name: &str,
    listen: &[&str],
    seeds: &[SocketAddr],
) -> Result<ChitchatHandle, Box<dyn Error>> {
    let config = ChitchatConfig::builder("dual-stack", name)
        .listen(listen)
        .seeds(seeds)
        .initial_key_values([("greeting", format!("hello from {name}"))])
        .build()?;
    Ok(chitchat::spawn(config, PlainUdpTransport::new()).await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // On real hosts, listen on 0.0.0.0 and [::].
    let both = start("both", &["127.0.0.1:0", "[::1]:0"], &[]).await?;
    // All nodes can share one list of seeds. Each uses those of its family.
    let ipv4 = start("ipv4", &["127.0.0.1:0"], both.local_addrs()).await?;
    let ipv6 = start("ipv6", &["[::1]:0"], both.local_addrs()).await?;

    for node in [&ipv4, &ipv6] {
        let mut members = node.live_nodes_watcher();
        while members.current().live_nodes().count() < 3 {
            tokio::time::timeout(Duration::from_secs(30), members.changed()).await??;
        }
        writeln!(stdout(), "{} sees:", node.id().node_id)?;
        for state in node.snapshot().live_nodes() {
            let greeting = state.get("greeting").unwrap_or_default();
            writeln!(stdout(), "  {greeting} at {:?}", state.advertise_addrs())?;
        }
    }
    Ok(())
}
