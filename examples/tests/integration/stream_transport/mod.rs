//! Tests of the WebSocket transport, and of the wrapper that inspects messages.

mod cluster;
mod conformance;
mod connections;
#[path = "../../../stream_transport/inspect.rs"]
mod inspect;
#[cfg(feature = "testing")]
mod kinds;
mod nginx;
mod proxy;
#[path = "../../../stream_transport/websocket/mod.rs"]
mod websocket;

use std::net::SocketAddr;

use chitchat::tls::ClusterCa;
use chitchat::tunnel::TunnelTransport;
use chitchat_test_support::wait::soon;

use crate::server::{self, ANY_PORT};

/// Starts an application's server with the transport's route, and returns its address.
fn serve(transport: &TunnelTransport, addr: impl std::net::ToSocketAddrs) -> SocketAddr {
    server::serve(websocket::router(transport.acceptor()), addr)
}

fn transport_of(ca: &ClusterCa, node_id: &str) -> TunnelTransport {
    websocket::transport(ca.issue(node_id).unwrap().tls_config().unwrap(), None)
}
