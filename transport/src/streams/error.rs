//! Errors when listening for streams, or opening one.

use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// An error from listening for streams, or from opening one.
///
/// The errors of an open stream are [`io::Error`]s, to which this converts too.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// The node is not in this node's snapshot.
    #[error("{node_id:?} is not a known member; check the id, or wait until it has joined")]
    UnknownNode {
        /// The node that was called.
        node_id: Arc<str>,
    },
    /// No connection to the node could be opened.
    #[error(
        "cannot reach {node_id:?}: {reason}; check that it runs, and that this node can dial one \
         of its addresses, because streams are not relayed"
    )]
    Unreachable {
        /// The node that was called.
        node_id: Arc<str>,
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// One of the two nodes does not accept the other's certificate.
    #[error(
        "the handshake with {node_id:?} was rejected: {reason}; check the credentials of both nodes"
    )]
    Rejected {
        /// The node that was called.
        node_id: Arc<str>,
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// The node does not listen for this service at the moment.
    #[error(
        "{node_id:?} is not serving {service:?}; try again or call another node if it is starting \
         or draining, and otherwise make sure that it listens under that name"
    )]
    NoSuchService {
        /// The node that was called.
        node_id: Arc<str>,
        /// The service.
        service: Arc<str>,
    },
    /// One of the two nodes is overloaded or has too many streams, or the service's queue is full.
    #[error(
        "cannot open another stream to {node_id:?}, because it or this node is busy; close unused \
         streams, or try again later"
    )]
    Busy {
        /// The node that was called.
        node_id: Arc<str>,
    },
    /// The node runs a release or a transport without streams.
    #[error("{node_id:?} does not support streams; upgrade it")]
    UnsupportedByPeer {
        /// The node that was called.
        node_id: Arc<str>,
    },
    /// This node's transport has no streams, usually because it does not authenticate its peers.
    #[error(
        "this node's transport has no streams; use `quic`, `tcp-tls`, `auto` or a tunnel, and in \
         tests, `MemoryTransport::with_connections`"
    )]
    UnsupportedTransport,
    /// The name of the service is empty or too long.
    #[error("the name of the service has {len} bytes; use a name of 1 to 255 bytes")]
    InvalidService {
        /// The length of the name, in bytes.
        len: usize,
    },
    /// This node already has a listener for the service.
    #[error("the service {service:?} already has a listener; drop that, or use another name")]
    AlreadyListening {
        /// The service.
        service: Arc<str>,
    },
    /// This node has stopped.
    #[error("the node is closed; spawn a new one")]
    Closed,
}

impl StreamError {
    pub(crate) fn unreachable(node_id: Arc<str>, reason: impl fmt::Display) -> Self {
        Self::Unreachable { node_id, reason: reason.to_string().into() }
    }

    /// Returns the error for a node that has no address in a family of this node.
    pub(crate) fn no_common_family(node_id: Arc<str>) -> Self {
        Self::unreachable(node_id, "it has no address in a family that this node listens on")
    }

    /// Converts an error of the connection while the caller waited for the answer.
    pub(crate) fn of_handshake(node_id: Arc<str>, error: &io::Error) -> Self {
        match error.get_ref().and_then(|error| error.downcast_ref()) {
            Some(RejectedByPeer(reason)) => Self::Rejected { node_id, reason: Arc::clone(reason) },
            None => Self::unreachable(node_id, format_args!("it did not answer ({error})")),
        }
    }

    /// Returns the name in [`StreamStats::failures`](super::StreamStats::failures).
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::UnknownNode { .. } => "unknown_node",
            Self::Unreachable { .. } => "unreachable",
            Self::Rejected { .. } => "rejected",
            Self::NoSuchService { .. } => "no_such_service",
            Self::Busy { .. } => "busy",
            Self::UnsupportedByPeer { .. } | Self::UnsupportedTransport => "unsupported",
            Self::InvalidService { .. } | Self::AlreadyListening { .. } | Self::Closed => "other",
        }
    }
}

impl fmt::Debug for StreamError {
    /// Prints the message, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<StreamError> for io::Error {
    fn from(error: StreamError) -> Self {
        let kind = match error {
            StreamError::UnknownNode { .. } => ErrorKind::NotFound,
            StreamError::Unreachable { .. } => ErrorKind::HostUnreachable,
            StreamError::Rejected { .. } => ErrorKind::PermissionDenied,
            StreamError::NoSuchService { .. } => ErrorKind::ConnectionRefused,
            StreamError::Busy { .. } => ErrorKind::ResourceBusy,
            StreamError::UnsupportedByPeer { .. } | StreamError::UnsupportedTransport => {
                ErrorKind::Unsupported
            }
            StreamError::InvalidService { .. } => ErrorKind::InvalidInput,
            StreamError::AlreadyListening { .. } => ErrorKind::AddrInUse,
            StreamError::Closed => ErrorKind::NotConnected,
        };
        io::Error::new(kind, error)
    }
}

/// The inner error of a read that shows that the peer has rejected this node. Holds its reason.
///
/// In TLS 1.3, that verdict arrives after the dialler has finished its handshake.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
#[allow(clippy::exhaustive_structs, reason = "made by the transports")]
pub struct RejectedByPeer(pub Arc<str>);

impl From<RejectedByPeer> for io::Error {
    fn from(rejection: RejectedByPeer) -> Self {
        io::Error::new(ErrorKind::PermissionDenied, rejection)
    }
}
