//! The identity of a node's run, and how peers learn it.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use chitchat::__internal::ID_KEY;
use serde::{Deserialize, Serialize};

/// One run of a node. All nodes of this crate see it exactly as it was configured.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChitchatId {
    /// The node's name: unique in the cluster, 1 to 255 bytes, without control characters.
    pub node_id: Arc<str>,
    /// Tells runs of the node apart. Usually the time of the start.
    pub generation_id: u64,
    /// Where peers reach the node.
    pub gossip_advertise_addr: SocketAddr,
}

impl ChitchatId {
    /// An id from its three parts.
    pub fn new(
        node_id: impl Into<Arc<str>>,
        generation_id: u64,
        gossip_advertise_addr: SocketAddr,
    ) -> Self {
        ChitchatId { node_id: node_id.into(), generation_id, gossip_advertise_addr }
    }

    /// The id of a node named `node-PORT` on 127.0.0.1, in generation 0.
    #[cfg(feature = "testsuite")]
    pub fn for_local_test(port: u16) -> Self {
        ChitchatId::new(format!("node-{port}"), 0, (Ipv4Addr::LOCALHOST, port).into())
    }

    /// The port of the advertised address.
    #[cfg(feature = "testsuite")]
    pub fn advertise_port(&self) -> u16 {
        self.gossip_advertise_addr.port()
    }

    /// The value of [`ID_KEY`], which programs do not see. The native generation and address can
    /// differ: a node may raise its generation while it runs, and on a bridge it has another port.
    pub(crate) fn announcement(&self) -> String {
        format!("{} {}", self.generation_id, self.gossip_advertise_addr)
    }

    /// Parses an [announcement](Self::announcement). The node id is not part of it: the native one
    /// is used, which a certificate can prove.
    pub(crate) fn announced(node_id: &chitchat::NodeId, announcement: &str) -> Option<ChitchatId> {
        let (generation, addr) = announcement.split_once(' ')?;
        Some(ChitchatId::new(
            Arc::clone(node_id.as_arc()),
            generation.parse().ok()?,
            addr.parse().ok()?,
        ))
    }

    /// The id that a member has announced. Falls back on its native id and first address if it does
    /// not use this crate.
    pub(crate) fn of(state: &chitchat::NodeState) -> ChitchatId {
        let chitchat::ChitchatId { node_id, generation_id } = state.id();
        if let Some(text) = state.get(ID_KEY)
            && let Some(announced) = ChitchatId::announced(node_id, text)
        {
            return announced;
        }

        let addr = state.advertise_addrs().first().copied();
        let addr = addr.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into());
        ChitchatId::new(Arc::clone(node_id.as_arc()), *generation_id, addr)
    }
}

impl fmt::Debug for ChitchatId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ChitchatId { node_id, generation_id, gossip_advertise_addr } = self;
        write!(f, "{node_id}:{generation_id}:{gossip_advertise_addr}")
    }
}
