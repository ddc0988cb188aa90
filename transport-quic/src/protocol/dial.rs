//! Opens outgoing QUIC connections.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;

use chitchat_tls::PeerRole;
use chitchat_transport::__internal::{Backoffs, Includes, RejectionSlot};
use chitchat_transport::UnreachableReason;
use chitchat_transport::connections::{ConnectError, Established, Hub};
use quinn::{Endpoint, Side};
use tokio::time::Instant;

use crate::application::Purpose;
use crate::busy::FIRST_ID_LEN;
use crate::ending::handshake_failed;
use crate::protocol::{Observer, Quic, mtu, verify};
use crate::quinn_tasks::guarded;
use crate::reset_key::ResetKey;
use crate::setup::{NoCipherSuite, connection_ids};
use crate::socket::SteadySocket;

/// No socket can reach the address.
const NO_SOCKET: ConnectError = ConnectError::Unreachable(UnreachableReason::NetworkUnreachable);

fn dial_error(error: impl Error) -> ConnectError {
    ConnectError::Unreachable(UnreachableReason::Other(error.to_string().into()))
}

/// Connects to `addr` from the listening port.
pub(crate) async fn dial<P: Includes<Quic>>(
    hub: &Arc<Hub<P>>,
    addr: SocketAddr,
    expected: Option<Arc<str>>,
) -> Result<Established<P>, ConnectError> {
    let local = hub.local_for(addr).ok_or(NO_SOCKET)?;
    let endpoint = hub.protocol.part().endpoint(local).ok_or(NO_SOCKET)?;

    let has_failed_before = Backoffs::of(&hub.connections()).in_a_row(addr) > 0;
    // The probes use a socket of the operating system.
    let can_probe = hub.protocol.part().network.is_none();
    if has_failed_before && can_probe {
        mtu::examine(hub, local, addr);
    }

    connect(hub, &endpoint, addr, expected, Purpose::Gossip).await
}

/// Like [`dial`], for an application's stream.
pub(crate) async fn dial_stream<P: Includes<Quic>>(
    hub: &Hub<P>,
    addr: SocketAddr,
    node_id: Arc<str>,
) -> Result<Established<P>, ConnectError> {
    let local = hub.local_for(addr).ok_or(NO_SOCKET)?;
    let endpoint = hub.protocol.part().endpoint(local).ok_or(NO_SOCKET)?;
    connect(hub, &endpoint, addr, Some(node_id), Purpose::Stream).await
}

/// Connects to any node at `addr`, from a new port.
pub(crate) async fn dial_afresh<P: Includes<Quic>>(
    hub: &Arc<Hub<P>>,
    addr: SocketAddr,
) -> Result<Established<P>, ConnectError> {
    let endpoint = spare_endpoint(hub, addr)?;
    connect(hub, &endpoint, addr, None, Purpose::Gossip).await
}

/// Connects to `addr`. `expected` is the node that must be there, if known.
async fn connect<P: Includes<Quic>>(
    hub: &Hub<P>,
    endpoint: &Endpoint,
    addr: SocketAddr,
    expected: Option<Arc<str>>,
    purpose: Purpose,
) -> Result<Established<P>, ConnectError> {
    let quic = hub.protocol.part();
    let was_busy = Backoffs::of(&hub.connections()).was_busy(addr);
    let is_slow = was_busy || quic.stalls.persist();
    let credentials = quic.tls.current();
    let rejection = RejectionSlot::default();
    let mut config =
        quic.setup.client(&credentials, &rejection, purpose, is_slow).map_err(dial_error)?;

    // Choose the first connection id here, so that a "busy" answer can be matched to this dial.
    let first_id = connection_ids(quic.network.as_deref(), FIRST_ID_LEN).generate_cid();
    let first_id = purpose.mark(first_id);
    config.initial_dst_cid_provider(Arc::new(move || first_id));
    let failure = quic.dial_failure(first_id, addr);

    let begun = Instant::now();
    let server_name = credentials.server_name();
    let (connecting, guard) =
        guarded(|| endpoint.connect_with(config, addr, &server_name.to_str()));
    let connecting = connecting.map_err(dial_error)?;
    let connected = tokio::select! {
        biased;
        connected = connecting => connected,
        Ok(reason) = failure => return Err(ConnectError::Unreachable(reason)),
    };
    let connection =
        connected.map_err(|error| handshake_failed(&error, &rejection, Side::Client))?;
    quic.stalls.note_success(begun.elapsed());

    let leaf_epoch = credentials.leaf_epoch();
    verify(quic, connection, guard, PeerRole::Listener, Some(addr), expected.as_deref(), leaf_epoch)
        .map(P::include)
}

/// Opens an endpoint on a free port, for one connection to `addr`. It closes with that connection.
///
/// A load balancer treats all connections from our listening port as one flow, and sends them to
/// the same node. From a new port, we can reach another.
fn spare_endpoint<P: Includes<Quic>>(
    hub: &Arc<Hub<P>>,
    addr: SocketAddr,
) -> Result<Endpoint, ConnectError> {
    let quic = hub.protocol.part();
    let mut local = hub.local_for(addr).ok_or(NO_SOCKET)?;
    local.set_port(0);
    let bound = quic.bind(local, 0).map_err(dial_error)?;

    let reset_key =
        ResetKey::new(&quic.tls, bound.local).ok_or(NoCipherSuite).map_err(dial_error)?;
    let observer = Arc::new(Observer(Arc::downgrade(hub)));
    let socket = SteadySocket::new(bound, observer, &quic.sockets);

    let config = quic.setup.endpoint(Arc::new(reset_key), quic.network.clone());
    Endpoint::new_with_abstract_socket(config, None, Arc::new(socket), quic.quinn_tasks.clone())
        .map_err(dial_error)
}
