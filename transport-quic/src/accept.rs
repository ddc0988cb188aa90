//! Incoming connections.

use std::sync::Arc;

use chitchat_tls::PeerRole;
use chitchat_transport::connections::{ConnectError, Established, Hub, RejectionSlot, Verdict};
use chitchat_transport::{UnreachableReason, canonical};
use quinn::{Incoming, ServerConfig};

use crate::ending::handshake_failed;
use crate::protocol::{Listener, Quic, verify};
use crate::quinn_tasks::guarded;

/// Accepts connections on one socket until the transport closes.
pub(crate) async fn listen(hub: Arc<Hub<Quic>>, listener: Listener, config: Arc<ServerConfig>) {
    while let Some(incoming) = listener.endpoint.accept().await {
        let addr = canonical(incoming.remote_address());
        match hub.judge(addr, incoming.remote_address_validated()) {
            Verdict::Accept(place) => {
                let handshake = accept_handshake(Arc::clone(&hub), incoming, Arc::clone(&config));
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

/// If this future is dropped before it is polled, quinn sends CONNECTION_REFUSED, which tells the
/// client that this node is busy. That packet is much shorter than the one that it answers.
async fn accept_handshake(
    hub: Arc<Hub<Quic>>,
    incoming: Incoming,
    config: Arc<ServerConfig>,
) -> Result<Established<Quic>, ConnectError> {
    let quic = &hub.protocol;
    let credentials = quic.tls.current();
    let rejection = RejectionSlot::default();
    let mut config = (*config).clone();
    config.crypto = quic.setup.server_crypto(&credentials, &rejection).map_err(|error| {
        ConnectError::Unreachable(UnreachableReason::Other(error.to_string().into()))
    })?;
    let (connecting, guard) = guarded(|| incoming.accept_with(Arc::new(config)));
    let handshake = async { connecting?.await };
    let connection =
        handshake.await.map_err(|error| handshake_failed(&error, &rejection, false))?;
    verify(quic, connection, guard, PeerRole::Dialler, None, None, credentials.leaf_epoch())
}
