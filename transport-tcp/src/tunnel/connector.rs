//! The application's function that opens streams, and its argument.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use chitchat_transport::__internal::error_queue;
use tokio::net::{TcpSocket, TcpStream};

use super::TunnelError;
use super::stream::PendingStream;
use crate::socket::prepare;

pub(super) struct Connector(pub(super) Box<dyn Fn(Target) -> PendingStream + Send + Sync>);

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

/// How the connector finds a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Routing {
    ByAddress,
    ByNodeId,
}

/// The peer to which a connector opens a stream.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Target {
    /// An address of the peer, or of a seed.
    ///
    /// With [`route_by_node_id`](super::TunnelTransport::route_by_node_id), only a seed's address is
    /// meaningful.
    pub addr: SocketAddr,
    /// The node that must answer, or `None` if any node will do, as for a seed.
    ///
    /// An id may contain any printable character, so escape it before you put it into a URL or a
    /// path.
    pub node_id: Option<Arc<str>>,
    pub(super) routing: Routing,
    pub(super) keep_alive: Option<Duration>,
}

impl Target {
    /// Opens a TCP connection directly to [`addr`](Self::addr), with the socket options of `tcp-tls`.
    ///
    /// This sets `TCP_NODELAY`, and limits the unsent data in the kernel. Do not use it if the
    /// address belongs to a proxy, whose closed port would be mistaken for a crash of the peer.
    ///
    /// # Errors
    ///
    /// Returns [`TunnelError::refused`] if the port is closed. On Linux, a router's ICMP rejection
    /// is told apart from that. Always fails if the transport routes by node id.
    pub async fn connect_tcp(&self) -> Result<TcpStream, TunnelError> {
        if self.routing == Routing::ByNodeId {
            return Err("`connect_tcp` cannot route by node id; open the socket yourself".into());
        }

        let socket = if self.addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        let connected = error_queue::connect(socket, self.addr).await;
        let stream = connected.map_err(|error| match error.kind() {
            io::ErrorKind::ConnectionRefused => TunnelError::refused(),
            _ => error.into(),
        })?;

        prepare(&stream, self.keep_alive)?;
        Ok(stream)
    }
}
