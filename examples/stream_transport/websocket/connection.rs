//! The task of a connection, and its frames.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use chitchat::transport::connections::{CloseCode, End, Hub, Link, MESSAGE_LIMIT, Wire};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::WebSocket;
use super::tunnel::Tunnel;

/// Messages travel in parts of this length, so that both ends see progress on a slow link.
const PART_LEN: usize = 16_000;
/// An end with nothing to send acknowledges after this time. After 300 ms of silence, the hub would
/// try the peer's other addresses.
const ACK_AFTER: Duration = Duration::from_millis(100);
/// How long a closing connection has for its goodbye.
pub(super) const LINGER: Duration = Duration::from_secs(1);

pub(super) type Stream = tokio_rustls::TlsStream<Tunnel>;

/// A kind (1 byte), the length of the content (2 bytes), and the content.
pub(super) enum Frame {
    /// The dialler's first frame: the port on which it listens.
    Hello(u16),
    /// Accepts a connection, and later shows that this end still receives.
    Ack,
    /// A part of a message, and whether it is the last.
    Part(Bytes, bool),
    Goodbye(Option<CloseCode>, Bytes),
}

impl Frame {
    pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
        let kind = stream.read_u8().await?;
        let mut content = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut content).await?;
        Ok(match (kind, &content[..]) {
            (0, &[high, low]) => Frame::Hello(u16::from_be_bytes([high, low])),
            (1, []) => Frame::Ack,
            (2 | 3, _) => Frame::Part(content.into(), kind == 3),
            (4, [code, reason @ ..]) => {
                Frame::Goodbye(CloseCode::from_number((*code).into()), reason.to_vec().into())
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        })
    }

    pub(super) async fn write(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let (kind, start, rest): (u8, &[u8], &[u8]) = match self {
            Frame::Hello(port) => (0, &port.to_be_bytes(), &[]),
            Frame::Ack => (1, &[], &[]),
            Frame::Part(bytes, is_last) => (2 + u8::from(*is_last), &[], bytes),
            Frame::Goodbye(code, reason) => (4, &[code.map_or(0, CloseCode::number)], reason),
        };
        let len = u16::try_from(start.len() + rest.len()).map_err(io::Error::other)?;
        stream.write_all(&[&[kind], &len.to_be_bytes()[..], start, rest].concat()).await?;
        stream.flush().await
    }
}

/// What the hub and both directions of a connection share.
#[derive(Debug)]
pub(super) struct SocketState {
    remote: SocketAddr,
    closing: watch::Sender<Option<(CloseCode, Bytes)>>,
    owes_ack: Notify,
}

impl SocketState {
    pub(super) fn new(remote: SocketAddr) -> Self {
        Self { remote, closing: watch::Sender::new(None), owes_ack: Notify::new() }
    }

    /// Waits until the hub closes the connection.
    async fn goodbye(&self) -> Frame {
        let _ = self.closing.subscribe().wait_for(Option::is_some).await;
        let (code, reason) = self.closing.borrow().clone().unzip();
        Frame::Goodbye(code, reason.unwrap_or_default())
    }

    fn is_rejected(&self) -> bool {
        self.closing.borrow().as_ref().is_some_and(|(code, _)| code.is_rejection())
    }
}

impl Wire for SocketState {
    fn remote(&self) -> SocketAddr {
        self.remote
    }

    fn close(&self, code: CloseCode, reason: &str) {
        self.closing.send_replace(Some((code, reason.to_owned().into())));
    }
}

/// Sends and receives until the connection ends. Half a frame cannot be taken back, so each
/// direction is one future that lasts as long as the connection.
pub(super) async fn run(hub: &Hub<WebSocket>, link: &Link<SocketState>, stream: Stream) -> End {
    let (reader, writer) = split(stream);
    let sending = async {
        let _ = send(hub, link, writer).await;
        // Even after an error, the peer's goodbye may wait to be read.
        sleep(LINGER).await;
    };
    let closing = async {
        link.wire.goodbye().await;
        sleep(LINGER).await;
    };
    let end = tokio::select! {
        end = receive(hub, link, reader) => end,
        () = sending => End::Lost("write failed"),
        () = closing => End::Orderly,
    };
    // A dialler drops a new connection without a goodbye if it has another one to this node.
    let was_spare = link.dialled.is_none() && !link.is_confirmed();
    if link.is_closing() || was_spare { End::Orderly } else { end }
}

async fn send(
    hub: &Hub<WebSocket>,
    link: &Link<SocketState>,
    mut writer: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    loop {
        let ack_is_due = async {
            link.wire.owes_ack.notified().await;
            sleep(ACK_AFTER).await;
        };
        let mut message = tokio::select! {
            biased;
            goodbye = link.wire.goodbye() => return goodbye.write(&mut writer).await,
            message = link.queue.next() => message,
            () = ack_is_due => {
                Frame::Ack.write(&mut writer).await?;
                continue;
            }
        };
        let (len, mut is_last) = (message.len(), false);
        while !is_last {
            let part = message.split_to(message.len().min(PART_LEN));
            is_last = message.is_empty();
            link.note_sent();
            link.stuck.begin(Instant::now());
            Frame::Part(part, is_last).write(&mut writer).await?;
            link.stuck.end();
        }
        hub.sink.counters.sent(len);
    }
}

async fn receive(
    hub: &Hub<WebSocket>,
    link: &Link<SocketState>,
    mut reader: impl AsyncRead + Unpin,
) -> End {
    let mut message = Vec::new();
    loop {
        let Ok(frame) = Frame::read(&mut reader).await else { return End::Lost("read failed") };
        link.confirm();
        link.unanswered.end();
        match frame {
            Frame::Part(..) if link.wire.is_rejected() => {}
            Frame::Part(part, is_last) if message.len() + part.len() <= MESSAGE_LIMIT => {
                link.wire.owes_ack.notify_one();
                message.extend_from_slice(&part);
                if is_last {
                    hub.deliver(link, std::mem::take(&mut message).into());
                }
            }
            Frame::Ack => {}
            Frame::Goodbye(code, reason) => {
                return End::closed_by_peer(code, &reason, link.dialled.is_some());
            }
            Frame::Part(..) | Frame::Hello(_) => return End::Malformed("malformed frames"),
        }
        // If the peer sends too much, reading pauses, and TCP slows it down.
        while let Err(wait) = link.bucket.take(Instant::now()) {
            sleep(wait).await;
        }
    }
}
