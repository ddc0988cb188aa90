//! Nodes that start without seeds, and find each other through a registry.
//!
//! ```text
//! cargo run --example discovery
//! ```
//!
//! The registry here is a directory with a file for each node. A database table, SRV records or mDNS
//! work in the same way: read the addresses now and then, and pass them to `set_seeds`.

use std::error::Error;
use std::io::{Write as _, stdout};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use chitchat::ChitchatConfig;
use chitchat::udp::PlainUdpTransport;

const NODES: usize = 3;

fn addresses(registry: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(registry)?.map(|entry| fs::read_to_string(entry?.path())).collect()
}

async fn run(name: &str, registry: &Path) -> Result<chitchat::ChitchatHandle, Box<dyn Error>> {
    let config = ChitchatConfig::builder("discovery", name).listen(["127.0.0.1:0"]).build()?;
    let node = chitchat::spawn(config, PlainUdpTransport::new()).await?;
    fs::write(registry.join(name), node.local_addrs()[0].to_string())?;

    // A service would go on for as long as it runs, so that the parts of a split cluster merge.
    while node.snapshot().live_nodes().count() < NODES {
        // The list may contain this node itself, and nodes that are gone.
        node.set_seeds(addresses(registry)?)?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    writeln!(stdout(), "{name} sees all {NODES} nodes")?;
    Ok(node)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let registry = directory.path();
    tokio::try_join!(run("node-0", registry), run("node-1", registry), run("node-2", registry))?;
    Ok(())
}
