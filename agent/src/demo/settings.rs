//! The names, credentials and addresses of the demo's nodes.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chitchat::quic::QuicTransport;
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::{ChitchatConfig, ChitchatHandle};
use serde::{Deserialize, Serialize};

use crate::exit::Failure;

pub(crate) const CLUSTER: &str = "demo";
/// Short, so that dead nodes are detected quickly.
pub(crate) const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);

/// Throughout the demo, a node is its index in this list.
pub(super) const NAMES: [&str; 7] =
    ["node-1", "node-2", "node-3", "node-4", "node-5", "observer", "stranger"];
const ROLES: [&str; NAMES.len()] =
    ["frontend", "frontend", "indexer", "indexer", "storage", "serves this page", "stranger"];
/// The node in the demo's own process, which cannot be killed.
pub(super) const OBSERVER: usize = 5;
/// The node with a certificate from another CA.
pub(super) const STRANGER: usize = 6;
/// The number of nodes without the stranger.
pub(super) const MEMBERS: usize = 6;

/// All that a node needs to start.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeSettings {
    pub(crate) name: String,
    pub(crate) role: String,
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) advertise: Vec<SocketAddr>,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) demo_folder: PathBuf,
}

impl NodeSettings {
    /// `addrs` has the advertised addresses of each node.
    pub(super) fn new(node: usize, addrs: &[Vec<SocketAddr>], demo_folder: &Path) -> NodeSettings {
        NodeSettings {
            name: NAMES[node].to_owned(),
            role: ROLES[node].to_owned(),
            listen: addrs[node].iter().map(|addr| SocketAddr::new(addr.ip(), 0)).collect(),
            advertise: addrs[node].clone(),
            seeds: addrs[..MEMBERS].concat(),
            demo_folder: demo_folder.to_owned(),
        }
    }

    /// The folder with its certificate and log.
    pub(crate) fn folder(&self) -> PathBuf {
        self.demo_folder.join(&self.name)
    }

    /// Starts the node in this process.
    pub(crate) async fn spawn(&self) -> Result<ChitchatHandle, Failure> {
        let file = |name| self.folder().join(name);
        let tls = TlsConfig::from_pem_files(file("ca.pem"), file("cert.pem"), file("key.pem"))
            .map_err(Failure::failed)?;
        let config = ChitchatConfig::builder(CLUSTER, self.name.as_str())
            .listen(&self.listen)
            .advertise(&self.advertise)
            .seeds(&self.seeds)
            .gossip_interval(GOSSIP_INTERVAL)
            .initial_key_values([("role", self.role.as_str())])
            .build()
            .map_err(Failure::failed)?;
        chitchat::spawn(config, QuicTransport::new(tls)).await.map_err(Failure::failed)
    }
}

/// Writes a certificate into the folder of each node.
pub(super) fn write_credentials(demo_folder: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let ca = ClusterCa::generate(CLUSTER)?;
    for name in &NAMES[..MEMBERS] {
        ca.issue(name)?.write_pem_files(demo_folder.join(name))?;
    }
    let other_ca = ClusterCa::generate(CLUSTER)?;
    let name = NAMES[STRANGER];
    let files = other_ca.issue(name)?.write_pem_files(demo_folder.join(name))?;
    // The stranger trusts the members. Otherwise it would end each handshake before they can.
    std::fs::write(files.ca, [other_ca.certificate_pem(), ca.certificate_pem()].concat())?;
    Ok(())
}
