//! The traits that a transport implements.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use chitchat_notary::Notary;

use crate::addr::canonical;
use crate::destination::Destination;
use crate::error::{OpenError, SendError};
use crate::inbound::Inbound;
use crate::stats::TransportStats;

/// A node cannot advertise more addresses than this.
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
    /// The addresses that the node was configured to advertise. Usually none: then it advertises
    /// the transport's [`local_addrs`](TransportSender::local_addrs).
    pub advertise: Vec<SocketAddr>,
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
            advertise: Vec::new(),
        }
    }

    /// Checks that there is at least one listen address, and no more than a node can advertise.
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

    /// The [`local_addrs`](TransportSender::local_addrs) of a transport that reaches nodes by their
    /// [id](Destination::node_id), for example through a proxy.
    ///
    /// Each node needs a unique address, because it never sends to its own, and failures are
    /// tracked by address. The placeholders are derived from the node id, one for each family in
    /// [`listen`](Self::listen). They lie in `240.0.0.0/8` and `100::/64`, which are not routed, so
    /// never dial them. They may differ between builds.
    ///
    /// # Errors
    ///
    /// [`OpenError::Config`] if the node would [advertise](Self::advertise) other addresses, and
    /// those of [`check_listen`](Self::check_listen).
    pub fn placeholder_addrs(&self) -> Result<Vec<SocketAddr>, OpenError> {
        self.check_listen()?;
        if let Some(addr) = self.advertise.first() {
            let error = format!(
                "this node would advertise {addr}, but its transport reaches nodes by their id; \
                 remove `advertise`, and give the address of a proxy only as a seed"
            );
            return Err(OpenError::Config(error.into()));
        }
        let mut hasher = DefaultHasher::new();
        self.node_id.hash(&mut hasher);
        let hash = hasher.finish();
        let [a, b, c, high, low, ..] = hash.to_be_bytes();
        let port = u16::from_be_bytes([high, low]).max(1);
        let v4 = SocketAddr::from(([240, a, b, c], port));
        let v6 = SocketAddr::from((Ipv6Addr::from(0x100 << 112 | u128::from(hash)), port));
        let has_family =
            |addr: &SocketAddr| self.listen.iter().any(|listen| listen.is_ipv4() == addr.is_ipv4());
        Ok([v4, v6].into_iter().filter(has_family).collect())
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

    /// Binds all of [`OpenOptions::listen`], and starts. A transport that is part of the
    /// application's server binds nothing, and treats them as the addresses of that server.
    ///
    /// # Errors
    ///
    /// If any listen address cannot be bound. Nothing stays open then.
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
    /// With more live peers than this, the node gossips only with a slowly changing set of half as
    /// many, because other nodes connect to it too. Constant.
    ///
    /// With `Some`, the node also relies on the transport to repair loss and to set the speed of
    /// large transfers, and queues up to 3 MiB for a peer. With `None`, it paces them itself.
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
    /// stack. The node then consults the host's routing table, to find its address in a family over
    /// which no peer has reached it yet. Default: false. Constant.
    fn uses_host_network(&self) -> bool {
        false
    }

    /// Signs for this node and verifies others, with the transport's certificates if it has any.
    /// The node then accepts from each member only what that member has signed. `None`, the
    /// default: nothing is signed. Must always return the same notary. After
    /// [`CredentialsReport::Reloaded`](crate::CredentialsReport::Reloaded), the node verifies all
    /// members again, so a revocation takes effect only if the transport sends that report.
    ///
    /// Signed state requires authenticated peers: with a notary, the node drops every message that
    /// has no [verified peer](crate::InboundMessage::with_peer).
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn options(node_id: &str, listen: &[&str]) -> OpenOptions {
        OpenOptions::new("c", node_id, listen.iter().map(|addr| addr.parse().unwrap()).collect())
    }

    #[test]
    fn each_node_has_its_own_placeholder_in_each_family_that_it_listens_on() {
        let mut seen = BTreeSet::new();
        for number in 0..5_000 {
            let both = options(&format!("node-{number}"), &["[::]:1", "0.0.0.0:1", "[::1]:2"]);
            let [v4, v6] = both.placeholder_addrs().unwrap()[..] else { panic!("two families") };
            assert!(v4.to_string().starts_with("240.") && v6.to_string().starts_with("[100::"));
            assert!(seen.insert(v4) && seen.insert(v6));
        }
        let only_v6 = options("n", &["[::]:1"]).placeholder_addrs().unwrap();
        assert!(matches!(only_v6[..], [SocketAddr::V6(_)]));
        assert!(options("n", &[]).placeholder_addrs().is_err());
    }
}
