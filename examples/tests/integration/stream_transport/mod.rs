//! Tests of the WebSocket transport, and of the wrapper that inspects messages.

mod cluster;
mod conformance;
mod connections;
#[path = "../../../stream_transport/inspect.rs"]
mod inspect;
#[cfg(feature = "testing")]
mod kinds;
mod proxy;
#[path = "../../../stream_transport/websocket/mod.rs"]
mod websocket;

use std::net::SocketAddr;

use axum::Router;
use axum::routing::get;
use axum::serve::ListenerExt;
use chitchat::tls::ClusterCa;
use chitchat_test_support::wait::soon;
use tokio::net::TcpListener;

use websocket::WebSocketTransport;

const ANY_PORT: &str = "127.0.0.1:0";

/// Starts an application's server with the transport's route, and returns its address.
fn serve(transport: &WebSocketTransport, addr: impl std::net::ToSocketAddrs) -> SocketAddr {
    let listener = std::net::TcpListener::bind(addr).unwrap();
    listener.set_nonblocking(true).unwrap();
    let addr = listener.local_addr().unwrap();
    let listener = TcpListener::from_std(listener).unwrap();
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    let app = Router::new().route("/", get("the application")).merge(transport.router());
    let service = app.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(axum::serve(listener, service).into_future());
    addr
}

fn transport_of(ca: &ClusterCa, node_id: &str) -> WebSocketTransport {
    WebSocketTransport::new(ca.issue(node_id).unwrap().tls_config().unwrap())
}
