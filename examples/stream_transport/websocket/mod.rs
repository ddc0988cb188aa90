//! A tunnel over WebSockets, for proxies that forward no other kind of HTTP upgrade.

mod byte_stream;

use std::net::SocketAddr;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use chitchat::tls::TlsConfig;
use chitchat::tunnel::{AcceptError, Acceptor, TunnelError, TunnelTransport};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::{WebSocketStream, connect_async_with_config};

use byte_stream::{ByteStream, limits};

/// The route on which nodes accept WebSockets.
const PATH: &str = "/chitchat";

/// Creates a transport that dials nodes at their addresses, or all of them at `proxy_url`.
///
/// That is a URL such as `ws://proxy.example.org/chitchat`. The proxy must route by the query
/// `node=ID`, and without it to any node.
pub(crate) fn transport(identity: TlsConfig, proxy_url: Option<String>) -> TunnelTransport {
    let Some(url) = proxy_url else {
        return TunnelTransport::new(identity, |to| connect(format!("ws://{}{PATH}", to.addr)));
    };

    let transport = TunnelTransport::new(identity, move |to| match to.node_id {
        Some(id) => connect(format!("{url}?node={}", utf8_percent_encode(&id, NON_ALPHANUMERIC))),
        None => connect(url.clone()),
    });
    transport.route_by_node_id()
}

/// Returns the route to merge into the application's. It needs `ConnectInfo<SocketAddr>`.
pub(crate) fn router(acceptor: Acceptor) -> Router {
    Router::new().route(PATH, get(accept)).with_state(acceptor)
}

async fn connect(url: String) -> Result<impl AsyncRead + AsyncWrite, TunnelError> {
    let nodelay = true;
    let (socket, _) = Box::pin(connect_async_with_config(url, Some(limits()), nodelay)).await?;
    Ok(ByteStream::new(socket))
}

async fn accept(
    State(acceptor): State<Acceptor>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
) -> Result<Response, StatusCode> {
    let response = create_response_with_body(&request, Body::empty);
    let response = response.map_err(|_| StatusCode::BAD_REQUEST)?;

    let upgrade = hyper::upgrade::on(request);
    let stream = async {
        let upgraded = TokioIo::new(upgrade.await?);
        let socket = WebSocketStream::from_raw_socket(upgraded, Role::Server, Some(limits())).await;
        Ok(ByteStream::new(socket))
    };

    match acceptor.accept(Some(client), stream) {
        Ok(()) => Ok(response),
        Err(AcceptError::TooManyClients) => Err(StatusCode::TOO_MANY_REQUESTS),
        Err(_) => Err(StatusCode::SERVICE_UNAVAILABLE),
    }
}
