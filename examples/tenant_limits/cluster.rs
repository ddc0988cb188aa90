//! Three servers in one process. In production, each is a process with its own disk.

use std::net::SocketAddr;
use std::num::ParseIntError;
use std::path::Path;

use chitchat::{ChitchatConfig, ChitchatHandle, quic::QuicTransport, tls::TlsConfig};
use chitchat_map::{Map, Storage, View};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
/// Requests per second, by tenant.
pub(crate) type Limits = View<u64, ParseIntError>;

struct Server {
    node: ChitchatHandle,
    limits: Map,
}

impl Server {
    async fn start(node_id: &str, seeds: &[SocketAddr], site: &Site<'_>) -> Result<Server> {
        let config = ChitchatConfig::builder("gateways", node_id).listen(["127.0.0.1:0"]);
        let transport = QuicTransport::new(site.tls.clone());
        let node = chitchat::spawn(config.seeds(seeds).build()?, transport).await?;

        // When this returns, the map has the cluster's entries.
        let file = site.directory.join(format!("{node_id}.limits"));
        let limits = Map::open(&node, "limits", Storage::file(file)).await?;
        Ok(Server { node, limits })
    }

    async fn wait_for(&self, condition: impl FnMut(&Limits) -> bool) -> Result<Limits> {
        Ok(self.limits.watch(str::parse).wait_for(condition).await?)
    }

    async fn stop(self) -> Result<()> {
        self.limits.close().await?;
        self.node.leave().await?;
        Ok(self.node.shutdown().await?)
    }
}

/// What the servers have in common.
struct Site<'a> {
    tls: TlsConfig,
    directory: &'a Path,
}

impl Site<'_> {
    async fn start_all(&self) -> Result<[Server; 3]> {
        let a = Server::start("a", &[], self).await?;
        let b = Server::start("b", a.node.local_addrs(), self).await?;
        let c = Server::start("c", a.node.local_addrs(), self).await?;
        Ok([a, b, c])
    }
}

/// Changes limits on each server, restarts all, and returns the limits that each of them has then.
pub(crate) async fn write_and_restart(directory: &Path) -> Result<Vec<(String, Limits)>> {
    let tls = TlsConfig::from_secret(chitchat::tls::generate_secret()?)?;
    let site = Site { tls, directory };
    let [a, b, c] = site.start_all().await?;

    // Any server can write any entry.
    a.limits.set("acme", "100")?;
    a.limits.set("initech", "5")?;
    b.limits.set("globex", "20")?;
    c.wait_for(|limits| limits.iter().count() == 3).await?;
    c.limits.delete("initech")?;
    c.limits.set("acme", "250")?;

    for server in [c, b, a] {
        server.stop().await?;
    }

    let mut restored = Vec::new();
    for server in site.start_all().await? {
        let limits = server.limits.watch(str::parse).current();
        restored.push((server.node.id().node_id.to_string(), limits));
        server.stop().await?;
    }
    Ok(restored)
}
