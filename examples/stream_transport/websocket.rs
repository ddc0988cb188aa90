//! Gossip over WebSockets, for proxies that forward no other kind of HTTP upgrade.

use std::{future::ready, io, net::SocketAddr};

use axum::extract::{ConnectInfo, Request, State};
use axum::{body::Body, http::StatusCode, response::Response};
use chitchat::tunnel::{AcceptError, Acceptor, Target, TunnelError};
use futures_util::{SinkExt, TryStreamExt, stream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Bytes, handshake::server::create_response_with_body};
use tokio_tungstenite::{self as ws, MaybeTlsStream, WebSocketStream};
use tokio_util::io::{CopyToBytes, SinkWriter, StreamReader};

/// The largest WebSocket message. Clients send them before they are authenticated.
const MAX_LEN: usize = 32 << 10;

/// Connects to `proxy_url`, or else directly to the peer, whose closed port then reveals a crash.
pub(crate) async fn connect(
    to: Target,
    proxy_url: Option<String>,
) -> Result<impl AsyncRead + AsyncWrite, TunnelError> {
    let (socket, _) = if let Some(url) = proxy_url {
        Box::pin(ws::connect_async_with_config(url, limits(), /* nodelay */ true)).await?
    } else {
        let tcp = MaybeTlsStream::Plain(to.connect_tcp().await?);
        ws::client_async_with_config(format!("ws://{}/chitchat", to.addr), tcp, limits()).await?
    };
    Ok(byte_stream(socket))
}

pub(crate) async fn accept(
    State(acceptor): State<Acceptor>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
) -> Result<Response, StatusCode> {
    let response = create_response_with_body(&request, Body::empty);
    let response = response.map_err(|_| StatusCode::BAD_REQUEST)?;

    let upgrade = hyper::upgrade::on(request);
    let stream = async {
        let upgraded = hyper_util::rt::TokioIo::new(upgrade.await?);
        Ok(byte_stream(WebSocketStream::from_raw_socket(upgraded, Role::Server, limits()).await))
    };
    match acceptor.accept(Some(client), stream) {
        Ok(()) => Ok(response),
        Err(AcceptError::TooManyClients) => Err(StatusCode::TOO_MANY_REQUESTS),
        Err(_) => Err(StatusCode::SERVICE_UNAVAILABLE),
    }
}

fn limits() -> Option<WebSocketConfig> {
    let config = WebSocketConfig::default().read_buffer_size(MAX_LEN);
    let config = config.max_write_buffer_size(8 * MAX_LEN);
    Some(config.max_message_size(Some(MAX_LEN)).max_frame_size(Some(MAX_LEN)))
}

fn byte_stream(
    socket: WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>,
) -> impl AsyncRead + AsyncWrite {
    let socket = socket.sink_map_err(io::Error::other).with_flat_map(|bytes: Bytes| {
        let messages = bytes.chunks(MAX_LEN).map(|part| Ok(Message::Binary(bytes.slice_ref(part))));
        stream::iter(Vec::from_iter(messages))
    });
    let socket = socket.try_filter(|message| ready(message.is_binary())).map_ok(Message::into_data);
    SinkWriter::new(StreamReader::new(CopyToBytes::new(socket.map_err(io::Error::other))))
}
