//! An open stream, and the task that keeps it running while the application does not poll it.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::{fmt, thread};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep};

use super::channel::{Channel, Failure, TICK};
use super::registry::Slot;
use super::{Connection, Standing};
use crate::sync::lock;

/// What the application's [`Stream`], its [`Keeper`] and the registry share.
pub(super) struct Shared {
    pub(super) node_id: Arc<str>,
    /// The peer's boot.
    pub(super) boot: u64,
    addr: SocketAddr,
    standing: Box<dyn Fn() -> Standing + Send + Sync>,
    channel: Mutex<Channel>,
    slot: Slot,
}

impl Shared {
    pub(super) fn channel(&self) -> MutexGuard<'_, Channel> {
        lock(&self.channel)
    }

    pub(super) fn apply_credentials(&self) {
        if self.channel().is_cut() {
            return;
        }

        match (self.standing)() {
            Standing::Current => {}
            Standing::Renewed => self.channel().announce_renewal(),
            Standing::Untrusted(reason) => self.channel().cut(Failure::untrusted(&reason)),
        }
    }
}

/// The application's end of a stream.
pub struct Stream(Arc<Shared>);

impl Stream {
    /// Registers a stream, and returns it with its task. Returns `None` if the registry has closed.
    pub(super) fn new(connection: Connection, boot: u64, slot: Slot) -> Option<(Self, Keeper)> {
        let Connection { io, node_id, addr, standing } = connection;
        let channel = Mutex::new(Channel::new(io));
        let shared = Arc::new(Shared { node_id, boot, addr, standing, channel, slot });
        if !shared.slot.fill(&shared) {
            return None;
        }

        // The credentials may have changed during the handshake.
        shared.apply_credentials();
        Some((Self(Arc::clone(&shared)), Keeper(shared)))
    }

    pub(super) fn channel(&self) -> MutexGuard<'_, Channel> {
        self.0.channel()
    }

    /// Returns the verified node at the other end.
    #[must_use]
    pub fn node_id(&self) -> &Arc<str> {
        &self.0.node_id
    }

    /// Returns that node's address.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.0.addr
    }

    /// Returns whether either end has a newer certificate than the one in the handshake.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        self.channel().is_superseded()
    }

    /// Returns a future that completes once the stream is superseded, has failed, or is dropped.
    pub fn superseded(&self) -> impl Future<Output = ()> + Send + use<> {
        let retired = self.channel().retired();
        async move { retired.wait().await }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.channel().poll_read(cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.channel().poll_write(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.channel().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.channel().poll_shutdown(cx)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut channel = self.channel();
        if thread::panicking() {
            channel.set_unfinished(true);
        }
        channel.release();
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream").field("node_id", &self.0.node_id).finish_non_exhaustive()
    }
}

/// The task of a stream. It finishes blocked writes, sends pings, detects a silent peer, and
/// delivers the last bytes after a drop.
pub(super) struct Keeper(Arc<Shared>);

impl Keeper {
    /// Runs until the connection is closed, and returns the reason for the statistics if it failed.
    pub(super) async fn run(self) -> Option<&'static str> {
        let mut tick = pin!(sleep(TICK));
        poll_fn(|cx| {
            let mut channel = self.0.channel();
            while tick.as_mut().poll(cx).is_ready() {
                tick.as_mut().reset(Instant::now() + TICK);
                channel.tick();
            }
            channel.poll_keep(cx)
        })
        .await
    }
}

/// Covers a runtime that shuts down, and a panic in the application's tunnel.
impl Drop for Keeper {
    fn drop(&mut self) {
        self.0.channel().lose(Failure::stopped());
    }
}
