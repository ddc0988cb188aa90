//! The traits that a connection-based transport implements, and the types that they return.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;

use crate::UnreachableReason;
use crate::connections::code::CloseCode;
use crate::connections::hub::Hub;
use crate::connections::link::{Link, RemoteNode};
use crate::connections::part::{Carrier, FallbackEvent};

/// A protocol that carries messages over connections.
///
/// A simple one needs only [`dial`](Self::dial) and [`carry`](Self::carry), and `tls` if it has
/// certificates. To open it, pass it to [`Hub::new`], and the hub to
/// [`ConnectionSender::start`](crate::connections::ConnectionSender::start). For each client, call
/// [`Hub::judge`] and then [`Hub::welcome`].
pub trait Protocol: Debug + Send + Sync + Sized + 'static {
    /// The name in log lines.
    const NAME: &'static str;
    /// See [`TransportStats::ip_protocol`](crate::TransportStats::ip_protocol).
    const IP_PROTOCOL: Option<&'static str> = None;
    /// Whether it implements `dial_fallback`. Not part of the API.
    #[doc(hidden)]
    const HAS_FALLBACK: bool = false;
    /// The names of the preferred carrier and the fallback in statistics. Not part of the API.
    #[doc(hidden)]
    const __CARRIER_NAMES: [&'static str; 2] = [Self::NAME; 2];

    /// The state of a connection that all tasks can see.
    type Wire: Wire;
    /// The state that only the connection's task uses.
    type Stream: Send + 'static;

    /// Connects to an address, at which the node `expected` must be, if given.
    ///
    /// The future is dropped if another address is faster, or after three seconds. When the address
    /// responds, call [`Hub::dial_answered`], which extends that to ten.
    fn dial(
        hub: Arc<Hub<Self>>,
        addr: SocketAddr,
        expected: Option<Arc<str>>,
    ) -> impl Future<Output = Result<Established<Self>, ConnectError>> + Send + 'static;

    /// Connects from a new source port, so that a load balancer may choose another node.
    ///
    /// The default calls [`dial`](Self::dial), which is right if each connection has its own port.
    fn dial_afresh(
        hub: Arc<Hub<Self>>,
        addr: SocketAddr,
    ) -> impl Future<Output = Result<Established<Self>, ConnectError>> + Send + 'static {
        Self::dial(hub, addr, None)
    }

    /// Like [`dial`](Self::dial), over the second protocol. Not part of the API.
    #[doc(hidden)]
    fn dial_fallback(
        hub: Arc<Hub<Self>>,
        addr: SocketAddr,
        expected: Option<Arc<str>>,
    ) -> impl Future<Output = Result<Established<Self>, ConnectError>> + Send + 'static {
        let _ = (hub, addr, expected);
        std::future::pending()
    }

    /// Logs an event of the fallback. Not part of the API.
    #[doc(hidden)]
    fn __log_fallback(&self, _event: FallbackEvent<'_>) {}

    /// Runs a connection until it closes, and returns the reason and the unsent messages.
    ///
    /// | when | call |
    /// | --- | --- |
    /// | it can send | [`link.queue.next()`](crate::connections::SendQueue::next) |
    /// | it begins to send a message | [`Link::note_sent`] |
    /// | it has sent a message | [`hub.sink.counters.sent(len)`](crate::TransportCounters::sent) |
    /// | before and after a write that may wait | `begin` and `end` of [`Link::stuck`] |
    /// | anything arrives | [`Link::confirm`], `end` of [`Link::unanswered`], and `take` of [`Link::bucket`] |
    /// | a message is complete | [`Hub::deliver`] |
    /// | it returns | [`link.queue.close()`](crate::connections::SendQueue::close), for the unsent messages |
    ///
    /// It must return soon after [`Wire::close`], and deliver nothing more if the code is a
    /// [rejection](CloseCode::is_rejection).
    ///
    /// After `note_sent`, the hub closes a connection on which nothing arrives for 3 s and a round
    /// trip. Not every message has a reply, so the peer's task has to acknowledge messages, or
    /// answer pings.
    fn carry(
        hub: Arc<Hub<Self>>,
        link: Arc<Link<Self::Wire>>,
        stream: Self::Stream,
    ) -> impl Future<Output = (End, Vec<Bytes>)> + Send + 'static;

    /// Performs periodic work, such as sending pings. The default does nothing.
    ///
    /// Called with all open connections about twice a second, before unresponsive ones are closed,
    /// and also when one is [overdue](Link::is_overdue).
    fn look_after(hub: &Hub<Self>, links: &Links<Self::Wire>, now: Instant) {
        let _ = (hub, links, now);
    }

    /// Closes any shared sockets. The future completes when all peers are notified.
    fn close(&self, code: CloseCode) -> impl Future<Output = ()> + Send {
        let _ = code;
        async {}
    }

    /// Aborts the protocol's own tasks, if it has any. Peers that are not notified yet will not be.
    fn abort(&self) {}

    /// Returns this node's certificates; `None`, the default, without TLS.
    #[cfg(feature = "tls")]
    fn tls(&self) -> Option<&chitchat_tls::NodeTls> {
        None
    }
}

/// Connections, and whether each is draining.
pub type Links<W> = [(Arc<Link<W>>, bool)];

/// The state of a connection that all tasks can see, and how to close it.
pub trait Wire: Debug + Send + Sync + 'static {
    /// Returns the peer's current address.
    fn remote(&self) -> SocketAddr;

    /// Returns whether all messages taken from the queue have been sent.
    ///
    /// The default, true, suits a task that finishes its current message before it closes the
    /// connection.
    fn is_flushed(&self) -> bool {
        true
    }

    /// Returns which protocol of its hub it uses. Not part of the API.
    #[doc(hidden)]
    fn __carrier(&self) -> Carrier {
        Carrier::Preferred
    }

    /// Returns whether the peer has acknowledged anything since [`Link::unanswered`] began.
    ///
    /// On a byte stream, which stalls without acknowledgements, any message implies it. Not part of
    /// the API.
    #[doc(hidden)]
    fn __is_acknowledged(&self) -> bool {
        true
    }

    /// Returns whether small messages overtake bulk data that has left the queue. Not part of the
    /// API.
    #[doc(hidden)]
    fn __is_multiplexed(&self) -> bool {
        false
    }

    /// Starts closing the connection, and sends the peer the code and the reason. Called once.
    fn close(&self, code: CloseCode, reason: &str);
}

/// A new connection after its handshake.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "made by the transports")]
pub struct Established<P: Protocol> {
    /// The node at the other end.
    pub node: RemoteNode,
    /// The address that was dialled; `None` if the peer has dialled.
    pub dialled: Option<SocketAddr>,
    /// The state that all tasks can see.
    pub wire: P::Wire,
    /// The state that only the connection's task uses.
    pub stream: P::Stream,
}

/// The reason why a dial or a handshake failed.
#[derive(Debug)]
#[non_exhaustive]
pub enum ConnectError {
    /// There was no reply, or the connection broke.
    Unreachable(UnreachableReason),
    /// The peer rejected this node. Holds the peer's reason, escaped.
    RejectedByPeer(Arc<str>),
    /// The peer's certificate does not prove that it is the expected node.
    #[cfg(feature = "tls")]
    Identity(chitchat_tls::IdentityError),
    /// The peer claims to be another node than the expected one, without proof.
    AnotherNode(Arc<str>),
    /// The other end disconnected during the handshake, as a cancelled dial or a port scan does.
    Gone,
    /// The other end does not speak the protocol.
    Malformed,
}

/// The reason why a connection closed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a transport has to know them all")]
pub enum End {
    /// One side has closed it, and nothing is wrong.
    Orderly,
    /// The peer rejected this node. Holds the peer's reason, escaped.
    RejectedByPeer(Arc<str>),
    /// The connection broke. Holds the name for the failure counters.
    Lost(&'static str),
    /// The peer violated the protocol. Holds the name for the failure counters.
    Malformed(&'static str),
}

impl End {
    /// Interprets the peer's close code and reason, depending on which side dialled.
    #[must_use]
    pub fn closed_by_peer(code: Option<CloseCode>, reason: &[u8], dialled_by_us: bool) -> End {
        match code {
            // The peer was looking for another node that once had our address, and does not reject
            // us.
            Some(CloseCode::WrongNode) if !dialled_by_us => End::Orderly,
            Some(code) if code.is_rejection() => End::RejectedByPeer(code.with_reason(reason)),
            _ => End::Orderly,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dialler_that_was_looking_for_another_node_does_not_reject_us() {
        let wrong_node = |by_us| End::closed_by_peer(Some(CloseCode::WrongNode), b"", by_us);
        assert_eq!(wrong_node(false), End::Orderly);
        assert!(matches!(wrong_node(true), End::RejectedByPeer(_)));
    }

    #[test]
    fn only_a_rejection_is_told_and_its_reason_is_escaped_and_cut() {
        for code in [None, Some(CloseCode::None), Some(CloseCode::Idle)] {
            assert_eq!(End::closed_by_peer(code, b"what", true), End::Orderly);
        }
        let rejected =
            |reason: &[u8]| match End::closed_by_peer(Some(CloseCode::Revoked), reason, true) {
                End::RejectedByPeer(words) => words,
                other => panic!("{other:?}"),
            };
        let words = rejected(b"bad\n\x1b[31mguy");
        assert!(words.starts_with("certificate revoked"), "{words}");
        assert!(words.chars().all(|c| !c.is_control()), "{words:?}");
        assert!(rejected(&[b'x'; 100_000]).len() < 300);
    }
}
