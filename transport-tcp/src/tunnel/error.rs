//! The errors that pass between a tunnel and the application.

use std::error::Error;
use std::fmt;
use std::iter::successors;

use chitchat_transport::UnreachableReason;

/// The reason why the application could not open or accept a stream.
///
/// Any error or string converts into this type, so `?` works. For that reason, it cannot implement
/// [`Error`] itself. A connector's error is escaped and truncated, and appears with its sources in a
/// [`Report::Unreachable`](chitchat_transport::Report::Unreachable).
///
/// A converted error never counts as evidence of a crash, even if it is a refused connection,
/// because it may come from a proxy.
pub struct TunnelError(pub(super) UnreachableReason);

impl TunnelError {
    /// States that the peer's own host has refused the connection, because nothing listens there.
    ///
    /// This lets the cluster detect a crash without waiting for a timeout. Never return it for a
    /// timeout, a router's rejection or a proxy that is down, or live nodes may be marked dead.
    #[must_use]
    pub fn refused() -> Self {
        Self(UnreachableReason::PortClosed)
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for TunnelError {
    fn from(error: E) -> Self {
        // The errors of HTTP clients often name the cause only in a source, or repeat it there.
        let error: Box<dyn Error + Send + Sync> = error.into();
        let chain = successors(Some(&*error as &dyn Error), |&error| error.source());
        let mut messages: Vec<String> = chain.map(ToString::to_string).collect();
        messages.dedup_by(|source, outer| outer.contains(source.as_str()));
        Self(UnreachableReason::Other(messages.join(": ").into()))
    }
}

impl fmt::Display for TunnelError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for TunnelError {
    /// Prints the message.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The reason why an [`Acceptor`](super::Acceptor) did not admit a client.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcceptError {
    /// The transport has not been opened. Over HTTP, respond with status 503.
    #[error("the tunnel's node has not started; pass the transport to `chitchat::spawn`")]
    NotStarted,
    /// The transport has closed. Over HTTP, respond with status 503.
    #[error("the tunnel's node has stopped; use the acceptor of a new transport")]
    Stopped,
    /// A limit on handshakes or connections is reached. Over HTTP, respond with status 429.
    #[error("the node has too many handshakes or connections; try again later")]
    TooManyClients,
}

impl fmt::Debug for AcceptError {
    /// Prints the message.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
