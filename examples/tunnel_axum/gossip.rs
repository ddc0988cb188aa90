//! Gossip over HTTP upgrades.

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, Version};
use axum::response::{IntoResponse, Response};
use chitchat::tunnel::{AcceptError, Acceptor, Target, TunnelError};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;

const UPGRADE: [(&str, &str); 2] = [("connection", "upgrade"), ("upgrade", "chitchat")];

pub(crate) async fn connect(to: Target) -> Result<TokioIo<Upgraded>, TunnelError> {
    let socket = TokioIo::new(to.connect_tcp().await?);
    let (mut client, connection) = hyper::client::conn::http1::handshake(socket).await?;
    tokio::spawn(connection.with_upgrades());

    let mut request = Request::get("/gossip").header("host", to.addr.to_string());
    for (name, value) in UPGRADE {
        request = request.header(name, value);
    }
    let response = client.send_request(request.body(String::new())?).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(format!("HTTP status {}", response.status()).into());
    }
    Ok(TokioIo::new(hyper::upgrade::on(response).await?))
}

pub(crate) async fn accept(
    State(acceptor): State<Acceptor>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
) -> Response {
    let protocol = request.headers().get("upgrade");
    let is_gossip = protocol.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"chitchat"));
    if !is_gossip || request.version() != Version::HTTP_11 {
        return (StatusCode::UPGRADE_REQUIRED, UPGRADE).into_response();
    }

    let upgrade = hyper::upgrade::on(request);
    match acceptor.accept(Some(client), async { Ok(TokioIo::new(upgrade.await?)) }) {
        Ok(()) => (StatusCode::SWITCHING_PROTOCOLS, UPGRADE).into_response(),
        Err(AcceptError::TooManyClients) => StatusCode::TOO_MANY_REQUESTS.into_response(),
        Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}
