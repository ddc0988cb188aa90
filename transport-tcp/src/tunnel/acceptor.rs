//! Admits the clients that the application's server passes to a tunnel.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, OnceLock, Weak};

use chitchat_transport::canonical;
use chitchat_transport::connections::{ConnectError, Established, Hub, Verdict};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, split};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::protocol::{self, Tunnel};
use super::stream::{PendingStream, boxed};
use super::{AcceptError, TunnelError};
use crate::busy::BUSY_ALERT;
use crate::greeting::{LINGER, drain};

/// Passes incoming streams to the node of a [`TunnelTransport`](super::TunnelTransport).
///
/// It is cheap to clone, and does not keep the node running.
#[derive(Debug, Clone)]
pub struct Acceptor {
    /// Empty until the transport is opened.
    hub: Arc<OnceLock<Weak<Hub<Tunnel>>>>,
}

impl Acceptor {
    pub(super) fn new() -> Self {
        Self { hub: Arc::default() }
    }

    pub(super) fn attach(&self, hub: &Arc<Hub<Tunnel>>) {
        self.hub.get_or_init(|| Arc::downgrade(hub));
    }

    pub(super) fn running_hub(&self) -> Result<Arc<Hub<Tunnel>>, AcceptError> {
        let hub = self.hub.get().ok_or(AcceptError::NotStarted)?;
        hub.upgrade().filter(|hub| !hub.sink.is_closed()).ok_or(AcceptError::Stopped)
    }

    /// Admits a client, and runs its handshake in the background. This returns immediately.
    ///
    /// `stream` is a future, so that you can call this before you agree to an HTTP upgrade. The
    /// future and the handshake must finish within 5 s. For a stream that is already open, pass
    /// `async { Ok(stream) }`. `Ok` does not mean that the client is authenticated.
    ///
    /// `client` is the client's address, or `None` if it has none, as on a Unix socket. Clients with
    /// the same IP address, or without one, share one
    /// [limit on handshakes](crate::ConnectionConfig::max_handshakes_per_network), so never take it
    /// from a header that clients can forge. A peer that listens on a wildcard address also learns
    /// its own address from it. If you cannot pass real addresses, set `advertise` on such nodes, or
    /// [route by node id](super::TunnelTransport::route_by_node_id).
    ///
    /// # Errors
    ///
    /// Fails if the node is not running, or has too many clients. `stream` is then dropped without
    /// being polled.
    pub fn accept<S>(
        &self,
        client: Option<SocketAddr>,
        stream: impl Future<Output = Result<S, TunnelError>> + Send + 'static,
    ) -> Result<(), AcceptError>
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        self.admit(client, boxed(stream))
    }

    fn admit(&self, client: Option<SocketAddr>, stream: PendingStream) -> Result<(), AcceptError> {
        let hub = self.running_hub()?;

        // The client has proved its address by connecting to the application's server.
        let addr = client.map_or_else(|| unspecified(hub.locals[0]), canonical);
        let Verdict::Accept(place) = hub.judge(addr, true) else {
            return Err(AcceptError::TooManyClients);
        };

        let client = WaitingClient::new(&hub, stream);
        hub.welcome(addr, place, client.greet(addr));

        // Tokio has reserved the handshake for the caller's worker, which may block. Spawning
        // another task moves it to a queue from which other workers can steal it.
        hub.spawn(async {});
        Ok(())
    }
}

/// Returns what stands for a client without an address, in a family that this node can reply to.
fn unspecified(local: SocketAddr) -> SocketAddr {
    match local {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

/// A client that is waiting for its handshake. Dropping this sends it the "busy" response.
pub(super) struct WaitingClient {
    hub: Arc<Hub<Tunnel>>,
    stream: Option<PendingStream>,
}

impl WaitingClient {
    pub(super) fn new(hub: &Arc<Hub<Tunnel>>, stream: PendingStream) -> Self {
        Self { hub: Arc::clone(hub), stream: Some(stream) }
    }

    async fn greet(mut self, addr: SocketAddr) -> Result<Established<Tunnel>, ConnectError> {
        let stream = self.stream.take().expect("only this method takes the stream");
        protocol::accept(&self.hub, addr, stream).await
    }
}

impl Drop for WaitingClient {
    fn drop(&mut self) {
        let Some(stream) = self.stream.take() else { return };
        if self.hub.sink.is_closed() {
            return;
        }

        // Unlike a socket, the stream may not be ready for a write, so the response needs a task.
        // The hub cannot spawn it, because it may drop this client while its tasks are locked.
        let permit = Arc::clone(&self.hub.protocol.busy_responses).try_acquire_owned();
        if let (Ok(permit), Ok(runtime)) = (permit, Handle::try_current()) {
            runtime.spawn(async move {
                // Best effort: the client may not be reading.
                let _ = timeout(LINGER, send_busy(stream)).await;
                drop(permit);
            });
        }
    }
}

async fn send_busy(stream: PendingStream) -> Result<(), TunnelError> {
    let (mut reader, mut writer) = split(stream.await?);
    let respond = async {
        writer.write_all(&BUSY_ALERT).await?;
        writer.flush().await
    };

    // The client only reads once it has written its greeting, which may exceed the stream's buffer.
    tokio::try_join!(respond, drain(&mut reader))?;
    Ok(())
}
