//! The HTTP server of an application.

use std::net::{SocketAddr, ToSocketAddrs};

use axum::Router;
use axum::routing::get;
use axum::serve::ListenerExt;
use tokio::net::TcpListener;

pub(crate) const ANY_PORT: &str = "127.0.0.1:0";

/// Serves `routes` next to a route of the application, and returns the server's address.
pub(crate) fn serve(routes: Router, addr: impl ToSocketAddrs) -> SocketAddr {
    crate::provide_descriptors();
    let listener = std::net::TcpListener::bind(addr).unwrap();
    listener.set_nonblocking(true).unwrap();
    let addr = listener.local_addr().unwrap();
    let listener = TcpListener::from_std(listener).unwrap();
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));

    let app = routes.route("/", get("the application"));
    let service = app.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(axum::serve(listener, service).into_future());
    addr
}
