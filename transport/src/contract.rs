//! The traits that a transport implements.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use chitchat_notary::Notary;

use crate::addr::canonical;
use crate::destination::Destination;
use crate::error::{OpenError, SendError};
use crate::inbound::Inbound;
use crate::stats::TransportStats;

/// As many as a node can advertise.
const MAX_LISTEN_ADDRS: usize = 8;

/// What the node tells a transport when it opens it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenOptions {
    /// The cluster. A transport that verifies identities rejects peers of other clusters.
    pub cluster_id: Arc<str>,
    /// This node. A transport with certificates checks that its own one names this node.
    pub node_id: Arc<str>,
    /// Where to listen: one or more [`canonical`] addresses, IPv4, IPv6 or both. Port 0 picks a
    /// free port.
    pub listen: Vec<SocketAddr>,
}

impl OpenOptions {
    /// Creates the options. Addresses are made canonical.
    #[must_use]
    pub fn new(
        cluster_id: impl Into<Arc<str>>,
        node_id: impl Into<Arc<str>>,
        listen: Vec<SocketAddr>,
    ) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            node_id: node_id.into(),
            listen: listen.into_iter().map(canonical).collect(),
        }
    }

    /// Checks that there are as many listen addresses as a node can have.
    ///
    /// # Errors
    ///
    /// [`OpenError::NoListenAddress`], [`OpenError::TooManyListenAddresses`].
    pub fn check_listen(&self) -> Result<(), OpenError> {
        match self.listen.len() {
            0 => Err(OpenError::NoListenAddress),
            count if count > MAX_LISTEN_ADDRS => {
                Err(OpenError::TooManyListenAddresses { count, limit: MAX_LISTEN_ADDRS })
            }
            _ => Ok(()),
        }
    }
}

/// Carries messages between nodes. This is its configured form, before it is opened.
///
/// A transport has its own constructor and configuration. The node opens it once, and gets a sender
/// and a receiver. It closes on [`TransportSender::close`], or when the sender is dropped. If only
/// the receiver is dropped, it stays open, and arriving messages are dropped and counted.
pub trait Transport: Send + 'static {
    /// The sender.
    type Sender: TransportSender;
    /// The receiver.
    type Receiver: TransportReceiver;

    /// Binds all of [`OpenOptions::listen`], and starts.
    ///
    /// # Errors
    ///
    /// If one listen address cannot be bound. Then none is, and nothing stays open.
    fn open(
        self,
        options: OpenOptions,
    ) -> impl Future<Output = Result<(Self::Sender, Self::Receiver), OpenError>> + Send;
}

/// The sender of an open transport.
///
/// Its methods may be called from any thread within the runtime's context.
pub trait TransportSender: Send + Sync + 'static {
    /// Sends a message without waiting. It goes to a bounded queue per peer or per socket, so that
    /// a dead or slow peer delays nobody else. `Ok` does not mean that it was delivered.
    ///
    /// Messages may be lost, duplicated or reordered, but must arrive whole and separate. This
    /// includes empty ones.
    ///
    /// If the destination has a [reply path](Destination::reply_path), the message takes that path.
    ///
    /// # Errors
    ///
    /// See [`SendError`]. Every rejection is counted in [`stats`](Self::stats).
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError>;

    /// The longest message, in bytes, that travels without extra cost (for example without IP
    /// fragmentation), excluding the transport's overhead. The node packs messages up to this
    /// length, and exceeds it only for a single larger entry. Constant, above 0, and at most
    /// [`max_message_len`](Self::max_message_len).
    fn preferred_message_len(&self) -> usize;

    /// The longest message that can be sent, in bytes, excluding the transport's overhead.
    /// Constant. It applies only to sending: peers may have other limits, and their messages are
    /// accepted.
    fn max_message_len(&self) -> usize;

    /// How many peers the node should hold connections with; `None`, the default, if connections
    /// cost nothing.
    ///
    /// With more live peers, the node gossips only with a slowly changing set of half as many,
    /// because other nodes connect to it too. Constant.
    fn peer_capacity(&self) -> Option<usize> {
        None
    }

    /// The bound addresses with their actual ports, in the order of [`OpenOptions::listen`]. An
    /// unspecified address (`0.0.0.0`) stays unspecified.
    ///
    /// The node sends nothing to address families that are missing here. So list a socket that
    /// serves both families once for each. An empty list stands for all families.
    fn local_addrs(&self) -> Vec<SocketAddr>;

    /// Whether the [bound addresses](Self::local_addrs) are sockets of this host's own network
    /// stack. The node then looks at the host's routes, to find its address in a family over which
    /// no peer has reached it yet. Default: false. Constant.
    fn uses_host_network(&self) -> bool {
        false
    }

    /// Signs for this node and verifies others, with the transport's certificates if it has any.
    /// The node then accepts from each member only what that member has signed. `None`, the
    /// default: nothing is signed. Must always return the same notary. After
    /// [`CredentialsReport::Reloaded`](crate::CredentialsReport::Reloaded), the node verifies all
    /// members again.
    fn notary(&self) -> Option<Arc<dyn Notary>> {
        None
    }

    /// The current counters.
    fn stats(&self) -> TransportStats;

    /// Sends what is queued, within a time limit, and closes. When this returns, the ports are
    /// free, `send` returns [`SendError::Closed`], and the receiver ends after the messages that
    /// have already arrived. May be called more than once.
    fn close(&self) -> impl Future<Output = ()> + Send;
}

/// The receiver of an open transport.
pub trait TransportReceiver: Send + 'static {
    /// Waits for the next message or report. `None` if the transport is closed and everything has
    /// been received.
    ///
    /// Cancel-safe: dropping the future loses nothing.
    fn recv(&mut self) -> impl Future<Output = Option<Inbound>> + Send;

    /// The next message or report that is ready, for handling in batches. `None` does not mean
    /// closed.
    fn try_recv(&mut self) -> Option<Inbound>;
}
