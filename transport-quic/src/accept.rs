//! Accepts incoming QUIC connections, within the hub's limits on handshakes.

use std::sync::Arc;

use chitchat_tls::PeerRole;
use chitchat_transport::__internal::{Includes, RejectionSlot};
use chitchat_transport::connections::{ConnectError, Established, Hub, Verdict};
use chitchat_transport::{UnreachableReason, canonical};
use quinn::{ConnectionId, Incoming, ServerConfig, Side};

use crate::ending::handshake_failed;
use crate::protocol::{Listener, Quic, verify};
use crate::quinn_tasks::guarded;
use crate::socket::SteadySocket;

/// A guard for the time that a client waits for its handshake.
///
/// If it is dropped without a call to [`end`](Self::end), the client was refused, and the socket
/// must discard its retransmissions.
struct Wait {
    socket: Option<Arc<SteadySocket>>,
    /// The destination connection id of the client's first packets.
    first_id: ConnectionId,
}

impl Wait {
    fn end(mut self) {
        self.socket = None;
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        if let Some(socket) = &self.socket {
            socket.note_refused(self.first_id);
        }
    }
}

/// Accepts connections on one socket until the transport closes.
pub(crate) async fn listen<P: Includes<Quic>>(
    hub: Arc<Hub<P>>,
    listener: Listener,
    config: Arc<ServerConfig>,
) {
    while let Some(incoming) = listener.endpoint.accept().await {
        let addr = canonical(incoming.remote_address());
        let is_proven = incoming.remote_address_validated();
        let needs_proof = !is_proven && hub.protocol.part().stalls.persist();
        let verdict = if needs_proof { Verdict::Retry } else { hub.judge(addr, is_proven) };

        match verdict {
            Verdict::Accept(place) => {
                let wait = Wait {
                    socket: Some(Arc::clone(&listener.socket)),
                    first_id: incoming.orig_dst_cid(),
                };
                let handshake =
                    accept_handshake(Arc::clone(&hub), incoming, wait, Arc::clone(&config));
                hub.welcome(addr, place, handshake);
            }
            Verdict::Retry => {
                if let Err(error) = incoming.retry() {
                    error.into_incoming().ignore();
                }
            }
            Verdict::Ignore => incoming.ignore(),
        }
    }
}

/// Runs the handshake of an incoming connection, and verifies its peer.
///
/// If this future is dropped before it is polled, quinn sends CONNECTION_REFUSED, which tells the
/// client that this node is busy. That packet is much smaller than the one that it answers.
async fn accept_handshake<P: Includes<Quic>>(
    hub: Arc<Hub<P>>,
    incoming: Incoming,
    wait: Wait,
    config: Arc<ServerConfig>,
) -> Result<Established<P>, ConnectError> {
    wait.end();

    let quic = hub.protocol.part();
    let credentials = quic.tls.current();
    let rejection = RejectionSlot::default();
    let purpose = quic.setup.purpose_of(incoming.orig_dst_cid());
    let mut config = (*config).clone();
    config.crypto =
        quic.setup.server_crypto(&credentials, &rejection, purpose).map_err(|error| {
            ConnectError::Unreachable(UnreachableReason::Other(error.to_string().into()))
        })?;
    config.transport_config(quic.setup.server_transport(purpose, quic.stalls.persist()));

    let (connecting, guard) = guarded(|| incoming.accept_with(Arc::new(config)));
    let handshake = quic.stalls.watch(async { connecting?.await });
    let connection =
        handshake.await.map_err(|error| handshake_failed(&error, &rejection, Side::Server))?;

    verify(quic, connection, guard, PeerRole::Dialler, None, None, credentials.leaf_epoch())
        .map(P::include)
}
