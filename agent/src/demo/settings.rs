//! The names, credentials and addresses of the demo's nodes.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chitchat::auto::AutoTransport;
use chitchat::tls::{ClusterCa, Credentials, TlsConfig, TlsError};
use chitchat::{ChitchatConfig, ChitchatHandle};
use serde::{Deserialize, Serialize};

use crate::exit::Failure;

pub(crate) const CLUSTER: &str = "demo";

/// Throughout the demo, a node is its index in this list.
pub(super) const NAMES: [&str; 7] =
    ["node-1", "node-2", "node-3", "node-4", "node-5", "node-6", "untrusted"];
const ROLES: [&str; NAMES.len()] =
    ["frontend", "frontend", "indexer", "indexer", "storage", "serves this page", "untrusted"];
/// The node in the demo's own process, which cannot be killed.
pub(super) const EMBEDDED: usize = 5;
/// The node with a certificate from another CA.
pub(super) const STRANGER: usize = 6;
/// The number of nodes without the untrusted node.
pub(super) const MEMBERS: usize = 6;

/// All that a node needs to start.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeSettings {
    pub(crate) name: String,
    pub(crate) role: String,
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) advertise: Vec<SocketAddr>,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) gossip_interval: Duration,
    pub(crate) demo_folder: PathBuf,
}

impl NodeSettings {
    /// `addrs` has the advertised addresses of each node.
    pub(super) fn new(
        node: usize,
        addrs: &[Vec<SocketAddr>],
        gossip_interval: Duration,
        demo_folder: &Path,
    ) -> NodeSettings {
        NodeSettings {
            name: NAMES[node].to_owned(),
            role: ROLES[node].to_owned(),
            listen: addrs[node].iter().map(|addr| SocketAddr::new(addr.ip(), 0)).collect(),
            advertise: addrs[node].clone(),
            seeds: addrs[..MEMBERS].concat(),
            gossip_interval,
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
            .gossip_interval(self.gossip_interval)
            .initial_key_values([("role", self.role.as_str())])
            .build()
            .map_err(Failure::failed)?;
        chitchat::spawn(config, AutoTransport::new(tls)).await.map_err(Failure::failed)
    }
}

/// A node's certificate, for its relay. It trusts both CAs, so that rejections are up to the nodes.
pub(super) fn relay_credentials(
    demo_folder: &Path,
    name: &str,
) -> Result<Arc<Credentials>, TlsError> {
    let both_cas = demo_folder.join(NAMES[STRANGER]).join("ca.pem");
    let folder = demo_folder.join(name);
    let tls = TlsConfig::from_pem_files(both_cas, folder.join("cert.pem"), folder.join("key.pem"))?;
    Ok(tls.bind(CLUSTER, name)?.current())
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
    // The untrusted node trusts the members. Otherwise it would abort each handshake first.
    std::fs::write(files.ca, [other_ca.certificate_pem(), ca.certificate_pem()].concat())?;
    Ok(())
}
