//! A WebSocket as a stream of bytes, for TLS to run on.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use chitchat::transport::UnreachableReason;
use chitchat::transport::connections::ConnectError;
use futures_util::{Sink, SinkExt, Stream, StreamExt};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, connect_async_with_config};

/// The longest WebSocket message. Clients send them before they have proved anything.
const MAX_LEN: usize = 32 << 10;

/// The dialled and the accepted end have different types.
trait Socket: Stream<Item = Result<Message, Error>> + Sink<Message, Error = Error> + Send {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for WebSocketStream<S> {}

pub(super) struct Tunnel {
    socket: Pin<Box<dyn Socket>>,
    unread: Bytes,
}

fn limits() -> WebSocketConfig {
    let config = WebSocketConfig::default().read_buffer_size(MAX_LEN);
    config.max_message_size(Some(MAX_LEN)).max_frame_size(Some(MAX_LEN))
}

pub(super) async fn connect(url: String) -> Result<Tunnel, ConnectError> {
    let reason = match Box::pin(connect_async_with_config(url, Some(limits()), true)).await {
        Ok((socket, _)) => return Ok(Tunnel { socket: Box::pin(socket), unread: Bytes::new() }),
        Err(Error::Io(error)) => error.to_string(),
        Err(Error::Url(error)) => error.to_string(),
        Err(Error::Http(response)) => format!("HTTP status {}", response.status()),
        // Other errors may quote the server, whose text does not belong in a log.
        Err(_) => return Err(ConnectError::Malformed),
    };
    Err(ConnectError::Unreachable(UnreachableReason::Other(reason.into())))
}

pub(super) async fn accept(upgrade: OnUpgrade) -> Result<Tunnel, ConnectError> {
    let stream = TokioIo::new(upgrade.await.map_err(|_| ConnectError::Gone)?);
    let socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(limits())).await;
    Ok(Tunnel { socket: Box::pin(socket), unread: Bytes::new() })
}

impl AsyncRead for Tunnel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(self.socket.poll_next_unpin(cx)).transpose().map_err(io::Error::other)? {
                Some(Message::Binary(bytes)) => self.unread = bytes,
                Some(Message::Ping(_) | Message::Pong(_)) => {}
                _ => break,
            }
        }
        let len = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.socket.poll_ready_unpin(cx)).map_err(io::Error::other)?;
        let len = bytes.len().min(MAX_LEN);
        let message = Message::Binary(Bytes::copy_from_slice(&bytes[..len]));
        Poll::Ready(self.socket.start_send_unpin(message).map(|()| len).map_err(io::Error::other))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_flush_unpin(cx).map_err(io::Error::other)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_close_unpin(cx).map_err(io::Error::other)
    }
}
