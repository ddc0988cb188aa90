//! The sources and destinations of messages, as a node exchanges them with its transport.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::id::NodeId;
use crate::members::Member;
use crate::message::Token;
use crate::wire::VersionRange;

/// The route by which a message arrived, and along which a reply can be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Path {
    /// The peer's address as seen by this node.
    pub remote: SocketAddr,
    /// An opaque value chosen by the transport, such as the number of a socket or connection.
    ///
    /// The node does not interpret it, and passes it back in [`Target::last_path`].
    pub handle: u64,
}

/// Where a message came from.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The path to reply along.
    pub path: Path,
    /// The peer's node id, if the transport has verified it.
    pub peer: Option<NodeId>,
    /// What else the transport reports about the path.
    pub info: PathInfo,
}

impl Origin {
    /// Creates an origin with the default [`PathInfo`].
    pub fn new(path: Path, peer: Option<NodeId>) -> Origin {
        Origin { path, peer, info: PathInfo::default() }
    }

    /// Creates the origin of a message whose sender the transport has not authenticated.
    pub fn unverified(remote: SocketAddr, handle: u64) -> Origin {
        Origin::new(Path { remote, handle }, None)
    }
}

/// What the transport reports about the path of a message.
///
/// The default describes a transport that reports nothing, such as plain UDP.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct PathInfo {
    /// Small messages overtake large ones, so gossip does not wait behind bulk data.
    ///
    /// That is the case on a QUIC connection with a stream for each large message. The node then
    /// pushes up to 128 KiB of a large write without waiting for the peer, instead of 16 KiB.
    ///
    /// Do not set this for a single byte stream, such as TCP. If the link slows down, heartbeats
    /// would wait behind that data, and peers could mark this node dead.
    pub is_multiplexed: bool,
    /// The path is the connection of a fresh dial, so the sender sees this node at a port on which
    /// it does not listen.
    pub has_temporary_port: bool,
    /// The round trip of a push that is sent now. It includes the queues on the path and inside the
    /// transport, but unlike the round trip of a message, no retransmission.
    pub loaded_round_trip: Option<Duration>,
}

/// Where a message goes to.
#[derive(Clone, Debug)]
pub struct Target {
    /// The peer's node id, if it is known.
    pub node_id: Option<NodeId>,
    /// The peer's addresses in the families that this node supports, in no particular order.
    pub addrs: Arc<[SocketAddr]>,
    /// The path of the peer's last message.
    ///
    /// The transport tries it first, so that a reply returns along the path of its request.
    pub last_path: Option<Path>,
}

impl Target {
    /// Creates a target for an address whose node id is unknown, such as that of a seed.
    pub(crate) fn addr(addr: SocketAddr) -> Target {
        Target { node_id: None, addrs: Arc::from([addr]), last_path: None }
    }
}

/// A peer whose address has been validated, with everything needed to send it a request.
#[derive(Clone, Debug)]
pub(crate) struct ValidatedPeer {
    pub(crate) node_id: NodeId,
    pub(crate) path: Path,
    /// The token that the peer has issued. This node echoes it to validate its own address
    /// (rule P6).
    pub(crate) token: Token,
    /// The wire versions that it reads.
    pub(crate) versions: VersionRange,
}

impl ValidatedPeer {
    /// Returns a member at its last validated address, as a source for transfers of large logs.
    ///
    /// Returns `None` if there is no such address.
    pub(crate) fn of(node_id: &NodeId, member: &Member) -> Option<ValidatedPeer> {
        let contact = &member.contact;
        Some(ValidatedPeer {
            node_id: node_id.clone(),
            path: contact.path?,
            token: contact.token,
            versions: contact.versions?,
        })
    }
}
