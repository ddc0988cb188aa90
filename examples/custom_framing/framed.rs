//! Length-prefixed messages over TCP, **without authentication or encryption**.
//!
//! Both ends first send their listening port and node id. After that, a frame is a length of four
//! bytes followed by a message, or just [`ACK`]. Messages are not split, so gossip waits behind a
//! large one, and each must arrive within the hub's timeout of 3 s.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chitchat::transport::connections::{
    CloseCode, ConnectError, ConnectionConfig, ConnectionSender, End, Established, Hub, Link,
    MESSAGE_LIMIT, OpenSocket, OpenSockets, Protocol, RemoteNode, Verdict, Wire,
};
use chitchat::transport::errno::classify;
use chitchat::transport::{Inbox, OpenError, OpenOptions, Transport, UnreachableReason, canonical};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Shows the peer that its messages arrive, because not all of them have a reply.
const ACK: u32 = u32::MAX;

#[derive(Debug)]
pub(crate) struct PlainFramedTransport;

impl Transport for PlainFramedTransport {
    type Sender = ConnectionSender;
    type Receiver = Inbox;

    async fn open(self, options: OpenOptions) -> Result<(ConnectionSender, Inbox), OpenError> {
        options.check_listen()?;
        let sockets = OpenSockets::default();
        let (mut listeners, mut locals) = (Vec::new(), Vec::new());
        for addr in options.listen {
            let failed = |error| OpenError::Bind { addr, error };
            let socket = TcpListener::bind(addr).await.map_err(failed)?;
            locals.push(socket.local_addr().map_err(failed)?);
            listeners.push(Listener { socket, _open: sockets.add() });
        }

        let config = ConnectionConfig::default();
        let (hub, inbox) = Hub::new(self, config, options.node_id, locals, sockets, 0);
        for listener in listeners {
            hub.spawn_essential(listen(Arc::clone(&hub), listener));
        }
        Ok((ConnectionSender::start(hub)?, inbox))
    }
}

impl Protocol for PlainFramedTransport {
    const NAME: &'static str = "framed";
    type Wire = Connection;
    type Stream = TcpStream;

    async fn dial(
        hub: Arc<Hub<Self>>,
        addr: SocketAddr,
        expected: Option<Arc<str>>,
    ) -> Result<Established<Self>, ConnectError> {
        let stream = TcpStream::connect(addr).await.map_err(|error| {
            // A closed port reveals a crash long before the peer's heartbeats time out.
            if error.kind() == io::ErrorKind::ConnectionRefused {
                hub.refused(addr);
            }
            unreachable(error)
        })?;
        hub.dial_answered(addr);

        let established = greet(&hub, stream, Some(addr)).await.map_err(unreachable)?;
        let node_id = established.node.node_id();
        if expected.is_some_and(|expected| expected != *node_id) {
            return Err(ConnectError::AnotherNode(Arc::clone(node_id)));
        }
        Ok(established)
    }

    async fn carry(
        hub: Arc<Hub<Self>>,
        link: Arc<Link<Connection>>,
        mut stream: TcpStream,
    ) -> (End, Vec<Bytes>) {
        // Half a frame cannot be taken back, so each direction is one long-lived future.
        let (reader, writer) = stream.split();
        let end = tokio::select! {
            end = receive(&hub, &link, reader) => end.unwrap_or(End::Lost("read failed")),
            _ = send(&hub, &link, writer) => End::Lost("write failed"),
            () = link.wire.closing.notified() => End::Orderly,
        };
        (end, link.queue.close())
    }
}

/// What the hub and both directions of a connection share.
#[derive(Debug)]
pub(crate) struct Connection {
    remote: SocketAddr,
    closing: Notify,
    owes_ack: Notify,
}

impl Wire for Connection {
    fn remote(&self) -> SocketAddr {
        self.remote
    }

    fn close(&self, _code: CloseCode, _reason: &str) {
        self.closing.notify_one();
    }
}

struct Listener {
    socket: TcpListener,
    /// Makes closing wait until the port is released, so it must be dropped last.
    _open: OpenSocket,
}

async fn listen(hub: Arc<Hub<PlainFramedTransport>>, listener: Listener) {
    loop {
        let (stream, client) = match listener.socket.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                hub.sink.os_failure(&classify(&error));
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };

        // A TCP client has proved its address by connecting.
        let Verdict::Accept(place) = hub.judge(client, true) else { continue };
        let shared = Arc::clone(&hub);
        let greeting = async move { greet(&shared, stream, None).await.map_err(unreachable) };
        hub.welcome(client, place, greeting);
    }
}

async fn greet(
    hub: &Hub<PlainFramedTransport>,
    mut stream: TcpStream,
    dialled: Option<SocketAddr>,
) -> io::Result<Established<PlainFramedTransport>> {
    let mut remote = canonical(stream.peer_addr()?);
    stream.set_nodelay(true)?;
    stream.write_u16(hub.local_for(remote).map_or(0, |local| local.port())).await?;
    stream.write_u8(hub.own_id.len().try_into().map_err(io::Error::other)?).await?;
    stream.write_all(hub.own_id.as_bytes()).await?;

    remote.set_port(stream.read_u16().await?);
    let mut node_id = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut node_id).await?;
    let node_id = String::from_utf8(node_id).map_err(io::Error::other)?;

    let remote = dialled.unwrap_or(remote);
    let wire = Connection { remote, closing: Notify::new(), owes_ack: Notify::new() };
    Ok(Established { node: RemoteNode::Claimed(node_id.into()), dialled, wire, stream })
}

fn unreachable(error: io::Error) -> ConnectError {
    ConnectError::Unreachable(UnreachableReason::Other(error.to_string().into()))
}

async fn send(
    hub: &Hub<PlainFramedTransport>,
    link: &Link<Connection>,
    mut writer: WriteHalf<'_>,
) -> io::Result<()> {
    loop {
        let message = tokio::select! {
            message = link.queue.next() => Some(message),
            () = link.wire.owes_ack.notified() => None,
        };

        link.stuck.begin(Instant::now());
        if let Some(message) = message {
            link.note_sent();
            let len = u32::try_from(message.len()).map_err(io::Error::other)?;
            writer.write_all(&[&len.to_be_bytes()[..], &message].concat()).await?;
            hub.sink.counters.sent(message.len());
        } else {
            writer.write_u32(ACK).await?;
        }
        link.stuck.end();
    }
}

async fn receive(
    hub: &Hub<PlainFramedTransport>,
    link: &Link<Connection>,
    mut reader: ReadHalf<'_>,
) -> io::Result<End> {
    loop {
        let header = match reader.read_u32().await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(End::Orderly),
            header => header?,
        };
        link.confirm();
        link.unanswered.end();

        match header {
            ACK => {}
            len if len as usize > MESSAGE_LIMIT => return Ok(End::Malformed("message too large")),
            len => {
                let mut message = vec![0; len as usize];
                reader.read_exact(&mut message).await?;
                hub.deliver(link, message.into());
                link.wire.owes_ack.notify_one();
            }
        }

        // If the peer sends too much, reading pauses, and TCP slows it down.
        while let Err(wait) = link.bucket.take(Instant::now()) {
            sleep(wait).await;
        }
    }
}
