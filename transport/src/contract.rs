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
use crate::streams::Offer;

/// A node cannot advertise more addresses than this.
const MAX_LISTEN_ADDRS: usize = 8;

/// The parameters that a node passes to [`Transport::open`].
///
/// A wrapper should pass them on, or a clone of them. With new options, the node has no streams.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenOptions {
    /// The cluster. A transport that verifies identities rejects peers of other clusters.
    pub cluster_id: Arc<str>,
    /// This node. A transport with certificates checks that its own one names this node.
    pub node_id: Arc<str>,
    /// The [`canonical`] IPv4 and IPv6 addresses to listen on. Port 0 picks a free port.
    pub listen: Vec<SocketAddr>,
    /// The addresses that the node was configured to advertise.
    ///
    /// This is usually empty, in which case the node derives them from the transport's
    /// [`local_addrs`](TransportSender::local_addrs).
    pub advertise: Vec<SocketAddr>,
    /// Receives the streams of a built-in transport. Not part of the API.
    #[doc(hidden)]
    pub streams: Offer,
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
            streams: Offer::default(),
        }
    }

    /// Checks that there is at least one listen address, and no more than a node can advertise.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::NoListenAddress`] or [`OpenError::TooManyListenAddresses`].
    pub fn check_listen(&self) -> Result<(), OpenError> {
        match self.listen.len() {
            0 => Err(OpenError::NoListenAddress),
            count if count > MAX_LISTEN_ADDRS => {
                Err(OpenError::TooManyListenAddresses { count, limit: MAX_LISTEN_ADDRS })
            }
            _ => Ok(()),
        }
    }

    /// Returns placeholder addresses for a transport that routes by node id.
    ///
    /// Use them as the [`local_addrs`](TransportSender::local_addrs) of a transport that reaches
    /// nodes by their [id](Destination::node_id), for example through a proxy.
    ///
    /// Each node needs a unique address, because it never sends to its own, and failures are
    /// tracked by address. The placeholders are derived from the node id, one for each family in
    /// [`listen`](Self::listen). They lie in `240.0.0.0/8` and `100::/64`, which are not routed, so
    /// never dial them. They may differ between builds.
    ///
    /// # Errors
    ///
    /// Fails like [`check_listen`](Self::check_listen), and with [`OpenError::Config`] if
    /// [`advertise`](Self::advertise) is not empty.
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

/// A way to carry messages between nodes.
///
/// A value of this type holds the transport's configuration. The node opens it once, which produces
/// a sender and a receiver. The transport must close on [`TransportSender::close`], or when the
/// sender is dropped. If only the receiver is dropped, it stays open, and discards and counts
/// incoming messages.
pub trait Transport: Send + 'static {
    /// The sending half of the open transport.
    type Sender: TransportSender;
    /// The receiving half of the open transport.
    type Receiver: TransportReceiver;

    /// Binds all addresses in [`OpenOptions::listen`], and starts the transport.
    ///
    /// A transport that is part of the application's server binds nothing, and treats them as the
    /// addresses of that server.
    ///
    /// # Errors
    ///
    /// Fails if any listen address cannot be bound, or if the configuration does not match the
    /// node. The addresses that were already bound must be released.
    fn open(
        self,
        options: OpenOptions,
    ) -> impl Future<Output = Result<(Self::Sender, Self::Receiver), OpenError>> + Send;
}

/// The sending half of an open transport.
///
/// Its methods may be called from any thread within the runtime's context.
pub trait TransportSender: Send + Sync + 'static {
    /// Queues a message for sending, without blocking.
    ///
    /// Use a bounded queue per peer or per socket, so that a dead or slow peer does not delay the
    /// others. `Ok` does not imply delivery.
    ///
    /// Messages may be lost, duplicated or reordered, but never truncated, split or merged. Empty
    /// messages are valid too.
    ///
    /// If the destination has a [reply path](Destination::reply_path), the message takes that path,
    /// which is the only way to reach a node behind NAT. Otherwise, try its addresses in order.
    ///
    /// # Errors
    ///
    /// Returns a [`SendError`] if the message is not accepted. Every error except
    /// [`SendError::Closed`] must be counted in [`stats`](Self::stats).
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError>;

    /// Returns the target size of a message in bytes, excluding the transport's overhead.
    ///
    /// Choose the largest size that has no extra cost, such as IP fragmentation. The node exceeds
    /// it only for a single larger entry. The value must be constant and at most
    /// [`max_message_len`](Self::max_message_len), and a node needs at least 1,024 to start.
    fn preferred_message_len(&self) -> usize;

    /// Returns the maximum size of a message in bytes, excluding the transport's overhead.
    ///
    /// The value must be constant. It applies only to sending: peers may have other limits, and
    /// their messages must still be accepted.
    ///
    /// This limits the values that applications can write, because a message must hold a value with
    /// its key, headers and the owner's credential. Allow 1,088 KiB for the default maximum of 1 MiB.
    fn max_message_len(&self) -> usize;

    /// Returns the number of peers that the node should stay connected to.
    ///
    /// The default, `None`, is for connectionless transports.
    ///
    /// With more live peers than this, the node gossips only with a slowly changing set of half as
    /// many, because other nodes connect to it too. The value must be constant.
    ///
    /// With `Some`, the node also relies on the transport for retransmission and congestion
    /// control, and queues up to 3 MiB for a peer. With `None`, it paces large transfers itself.
    fn peer_capacity(&self) -> Option<usize> {
        None
    }

    /// Returns the number of open connections above which the transport closes some.
    ///
    /// The default, `None`, means that there is no limit. The value must be constant.
    ///
    /// If there is room, a node exceeds [`peer_capacity`](Self::peer_capacity) by up to 31
    /// multiplexed connections, so that its writes reach distant peers in one hop.
    fn max_connections(&self) -> Option<usize> {
        None
    }

    /// Returns the bound addresses, in the order of [`OpenOptions::listen`].
    ///
    /// Port 0 is replaced by the actual port, but an unspecified address (`0.0.0.0`) stays
    /// unspecified.
    ///
    /// The node sends nothing to address families that are missing here, so list a socket that
    /// serves both families once for each. An empty list stands for all families.
    fn local_addrs(&self) -> Vec<SocketAddr>;

    /// Returns whether the [bound addresses](Self::local_addrs) are in this host's network stack.
    ///
    /// If so, the node consults the routing table to find its address in a family over which no
    /// peer has reached it yet. The value must be constant, and is `false` by default.
    ///
    /// Without this, a node that listens on wildcard addresses also does not stay on the cluster's
    /// network. Set [`TransportStats::ip_protocol`] too, for the advice about firewalls.
    fn uses_host_network(&self) -> bool {
        false
    }

    /// Returns the notary that signs this node's state and verifies that of others.
    ///
    /// With a notary, the node accepts a member's state only if that member has signed it. With
    /// `None`, the default, nothing is signed. Every call must return the same notary, and a
    /// wrapper must forward this method.
    ///
    /// The node verifies all members again after
    /// [`CredentialsReport::Reloaded`](crate::CredentialsReport::Reloaded), so a revocation takes
    /// effect only if the transport sends that report. It is never repeated, so wait for room in the
    /// queue rather than use [`EventSink::tell`](crate::EventSink::tell), which may drop it.
    ///
    /// The node calls the notary's `sign`, `admit` and `verify` while it holds a lock, so they must
    /// not block or use the node's handle.
    ///
    /// Signed state requires authenticated peers: with a notary, the node drops every message that
    /// has no [verified peer](crate::InboundMessage::with_peer).
    fn notary(&self) -> Option<Arc<dyn Notary>> {
        None
    }

    /// Returns the current counters.
    fn stats(&self) -> TransportStats;

    /// Flushes the queued messages within a time limit, and closes the transport.
    ///
    /// When this returns, the ports are free, `send` returns [`SendError::Closed`], and the
    /// receiver ends after the messages that have already arrived. It may be called more than once.
    fn close(&self) -> impl Future<Output = ()> + Send;
}

/// The receiving half of an open transport.
pub trait TransportReceiver: Send + 'static {
    /// Waits for the next message or report.
    ///
    /// Returns `None` once the transport is closed and everything has been received.
    ///
    /// This method must be cancel-safe: dropping the future must not lose a message. Read from the
    /// network in your own tasks, and only from their queue here. `None` shuts the node down, so
    /// never return it for a network error.
    fn recv(&mut self) -> impl Future<Output = Option<Inbound>> + Send;

    /// Returns the next message or report without waiting, or `None` if none is available.
    ///
    /// The node uses this to process messages in batches. `None` does not imply that the transport
    /// is closed.
    fn try_recv(&mut self) -> Option<Inbound>;
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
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
        assert_matches!(only_v6[..], [SocketAddr::V6(_)]);
        assert!(options("n", &[]).placeholder_addrs().is_err());
    }
}
