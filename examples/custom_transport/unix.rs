//! A transport over Unix datagram sockets, for nodes on one host.
//!
//! A node uses addresses like `127.0.0.1:7280`, but a Unix socket is a file. So the network is a
//! directory, and each address is a file name in it. Port 0 selects the first free name, and the IP
//! address only distinguishes simulated hosts.
//!
//! Anyone who can write to the directory can impersonate any node. Restrict it to one user (mode
//! 0700).

use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io, time::Duration};

use bytes::Bytes;
use chitchat::transport::errno::classify;
use chitchat::transport::{
    Destination, EventSink, InboundMessage, Inbox, InboxLimits, OpenError, OpenOptions, ReplyPath,
    SendError, Transport, TransportSender, TransportStats, inbox,
};
use tokio::{sync::Mutex, task::JoinSet};

/// Maximum length of a datagram, with the default settings of Linux and macOS.
const MAX_FRAME: usize = if cfg!(target_os = "linux") { 65_536 } else { 2_048 };
/// Maximum length of the header: the sender's address and a line feed.
const MAX_HEADER: usize = 64;

/// The directory is the only setting.
pub(crate) struct UnixTransport(pub(crate) PathBuf);

/// The sending half. The receiving half is a plain [`Inbox`].
pub(crate) struct UnixSender {
    dir: PathBuf,
    locals: Vec<SocketAddr>,
    header: String,
    sink: Arc<EventSink>,
    tasks: Mutex<JoinSet<()>>, // one per socket; dropping this ends them
}

/// A bound socket, its address, and its file, which is removed on drop.
struct Bound(tokio::net::UnixDatagram, SocketAddr, PathBuf);

impl Drop for Bound {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.2);
    }
}

fn bind(dir: &Path, addr: SocketAddr) -> io::Result<Bound> {
    for port in if addr.port() == 0 { 1..=u16::MAX } else { addr.port()..=addr.port() } {
        let addr = SocketAddr::new(addr.ip(), port);
        let path = dir.join(addr.to_string());
        // A killed process leaves its file behind. If nobody listens there, remove it.
        let probe = UnixDatagram::unbound()?.connect(&path);
        if probe.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            let _ = fs::remove_file(&path);
        }
        match tokio::net::UnixDatagram::bind(&path) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            bound => return Ok(Bound(bound?, addr, path)),
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

impl Transport for UnixTransport {
    type Sender = UnixSender;
    type Receiver = Inbox;

    async fn open(self, options: OpenOptions) -> Result<(UnixSender, Inbox), OpenError> {
        // If one of them fails, the others are dropped.
        let mut bound = Vec::new();
        for addr in options.listen {
            bound.push(bind(&self.0, addr).map_err(|error| OpenError::Bind { addr, error })?);
        }
        let locals: Vec<_> = bound.iter().map(|bound| bound.1).collect();
        // Any address works as sender, because a directory has no address families or routes.
        let header = format!("{}\n", locals.first().ok_or(OpenError::NoListenAddress)?);
        let (sender, receiver) = inbox(InboxLimits::default());
        let (sink, mut tasks) = (Arc::new(EventSink::new(sender)), JoinSet::new());
        for bound in bound {
            tasks.spawn(receive(bound, Arc::clone(&sink)));
        }
        Ok((UnixSender { dir: self.0, locals, header, sink, tasks: tasks.into() }, receiver))
    }
}

/// Runs until it is aborted.
async fn receive(bound: Bound, sink: Arc<EventSink>) {
    let mut buffer = vec![0; MAX_FRAME + 1]; // one more byte, to detect longer datagrams
    loop {
        match bound.0.recv(&mut buffer).await.map(|len| parse(&buffer[..len])) {
            Ok(Some(message)) => sink.deliver(message),
            Ok(None) => sink.counters.dropped_malformed.add(1),
            Err(error) => {
                sink.os_failure(&classify(&error));
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

fn parse(frame: &[u8]) -> Option<InboundMessage> {
    let end = frame.iter().position(|byte| *byte == b'\n').filter(|_| frame.len() <= MAX_FRAME)?;
    let from = str::from_utf8(&frame[..end]).ok()?.parse().ok()?;
    // No `with_peer`, because the sender is not authenticated.
    Some(InboundMessage::new(Bytes::copy_from_slice(&frame[end + 1..]), ReplyPath::new(from, 0)))
}

/// Writes to the peer's queue in the kernel, or fails if it is full. Uses a new socket each time:
/// unread messages count against the socket that sent them, so slow peers would block a shared
/// socket for all others.
fn send_frame(path: &Path, frame: &[u8]) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to(frame, path).map(drop)
}

impl TransportSender for UnixSender {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        self.sink.may_send(message.len(), self.max_message_len())?;
        let frame = [self.header.as_bytes(), &message].concat();
        let send = |addr: SocketAddr| send_frame(&self.dir.join(addr.to_string()), &frame);
        self.sink.send_to_any(to, message.len(), send)
    }

    fn preferred_message_len(&self) -> usize {
        self.max_message_len().min(8_192)
    }

    fn max_message_len(&self) -> usize {
        MAX_FRAME - MAX_HEADER
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.locals.clone()
    }

    fn stats(&self) -> TransportStats {
        self.sink.stats()
    }

    /// Nothing waits to be sent. When the tasks have ended, their files are gone.
    async fn close(&self) {
        self.sink.close();
        self.tasks.lock().await.shutdown().await;
    }
}
