//! Where messages come from and go to.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::id::NodeId;
use crate::members::Member;
use crate::message::Token;
use crate::wire::{Version, VersionRange};

/// The path of a message, to reply along it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Path {
    /// The peer's address as seen by this node.
    pub remote: SocketAddr,
    /// A handle of the transport, such as the number of a socket or connection. The node only
    /// returns it.
    pub handle: u64,
}

/// Where a message came from.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The path to reply along.
    pub path: Path,
    /// The peer's node id, if the transport has verified it.
    pub peer: Option<NodeId>,
}

impl Origin {
    /// An origin without a verified node id.
    pub fn unverified(remote: SocketAddr, handle: u64) -> Origin {
        Origin { path: Path { remote, handle }, peer: None }
    }
}

/// Where a message goes to.
#[derive(Clone, Debug)]
pub struct Target {
    /// The peer's node id, if it is known.
    pub node_id: Option<NodeId>,
    /// Its addresses of supported families, in no particular order.
    pub addrs: Arc<[SocketAddr]>,
    /// The path of the peer's last message, which the transport tries first. So a reply returns
    /// along the path of its request.
    pub last_path: Option<Path>,
}

impl Target {
    /// An address without a known node.
    pub(crate) fn addr(addr: SocketAddr) -> Target {
        Target { node_id: None, addrs: Arc::from([addr]), last_path: None }
    }
}

/// A peer that has proved its address.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) node_id: NodeId,
    pub(crate) path: Path,
    /// The token that the peer has issued. This node echoes it to prove its own address (rule P6).
    pub(crate) token: Token,
    /// The wire versions that it reads.
    pub(crate) versions: VersionRange,
}

impl Peer {
    /// A member at the address that it has last proved; `None` if it cannot be pulled from there.
    pub(crate) fn of(node_id: &NodeId, member: &Member) -> Option<Peer> {
        let contact = &member.contact;
        let peer = Peer {
            node_id: node_id.clone(),
            path: contact.path?,
            token: contact.token,
            versions: contact.versions?,
        };
        // Wire version 1 takes a pull for an ordinary request.
        peer.versions.contains(Version::V2 as u8).then_some(peer)
    }
}
