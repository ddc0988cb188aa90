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
#[path = "../../../stream_transport/routing.rs"]
mod routing;
#[path = "../../../stream_transport/websocket.rs"]
mod websocket;

use std::net::SocketAddr;

use axum::Router;
use axum::routing::get;
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::tunnel::TunnelTransport;
use chitchat_test_support::wait::soon;

use crate::server::{self, ANY_PORT};

/// Starts an application's server with the transport's route, and returns its address.
fn serve(transport: &TunnelTransport, addr: impl std::net::ToSocketAddrs) -> SocketAddr {
    let accept = get(websocket::accept).with_state(transport.acceptor());
    server::serve(Router::new().route("/chitchat", accept), addr)
}

fn direct(tls: TlsConfig) -> TunnelTransport {
    TunnelTransport::new(tls, |to| websocket::connect(to, None))
}

fn transport_of(ca: &ClusterCa, node_id: &str) -> TunnelTransport {
    direct(ca.issue(node_id).unwrap().tls_config().unwrap())
}
