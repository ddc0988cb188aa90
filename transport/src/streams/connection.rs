//! What a transport supplies for each stream.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};

use super::{Quota, StreamError};
use crate::destination::Destination;

/// The bytes of a connection. It should support vectored writes, or each frame takes two.
///
/// The default methods suit a connection whose buffers the operating system looks after.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// Does the work that must not wait for a read or a write, and arranges to be woken for more.
    /// It is always called by the same task.
    fn keep(&mut self, _: &mut Context<'_>) {}

    /// Waits until the bytes that are flushed would survive the exit of this process.
    fn poll_hand_over(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Returns a number that grows whenever the peer acknowledges new bytes, if that is visible.
    fn acknowledgements(&self) -> Option<u64> {
        None
    }

    /// Notes that this is an HTTP connection with `peer`.
    fn carry_http(&mut self, _peer: &Arc<str>) {}

    /// Returns a further limit, which applies only to this kind of connection.
    fn quota(&self) -> Option<&Arc<Quota>> {
        None
    }
}

impl Io for DuplexStream {}

/// For input that is prepared in advance.
impl<R: AsyncRead + Send + Unpin + 'static> Io for tokio::io::Join<R, tokio::io::Sink> {}

/// What gossip says about a node that is being called.
#[derive(Debug, Clone)]
#[allow(clippy::exhaustive_structs, reason = "made by the node")]
pub struct Listing {
    /// The addresses that it advertises.
    pub addrs: Arc<[SocketAddr]>,
    /// Whether it is neither marked dead nor has left.
    pub is_alive: bool,
}

impl Listing {
    pub(crate) fn destination(&self, node_id: &Arc<str>) -> Destination {
        Destination::node(Arc::clone(node_id), self.addrs.iter().copied())
    }
}

/// Opens a connection to a node, within a bounded time.
pub type Dialler = Box<dyn Fn(Arc<str>, Listing) -> Dialling + Send + Sync>;
/// The future of a [`Dialler`].
pub type Dialling = Pin<Box<dyn Future<Output = Result<Connection, StreamError>> + Send>>;

/// An authenticated connection, before the stream's own handshake.
#[allow(clippy::exhaustive_structs, reason = "made by the transports")]
pub struct Connection {
    /// Its bytes.
    pub io: Box<dyn Io>,
    /// The verified node at the other end.
    pub node_id: Arc<str>,
    /// That node's address.
    pub addr: SocketAddr,
    /// Checks the connection's certificates against the current credentials.
    pub standing: Box<dyn Fn() -> Standing + Send + Sync>,
}

impl Connection {
    /// Creates a connection within this process, which needs no certificates.
    pub(crate) fn in_process(io: impl Io, node_id: Arc<str>, addr: SocketAddr) -> Self {
        Self { io: Box::new(io), node_id, addr, standing: Box::new(|| Standing::Current) }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

/// What the current credentials mean for a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "made by the transports")]
pub enum Standing {
    /// Nothing has changed.
    Current,
    /// This node has a newer certificate than the one that the peer has seen.
    Renewed,
    /// The peer is no longer trusted, for this reason.
    Untrusted(Arc<str>),
}
