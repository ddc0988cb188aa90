//! A stream as h2 needs it.
//!
//! h2 reads for as long as there is input, so a *valve* pauses it until that input is audited.
//!
//! h2 also stops reading while it has a ping or a setting to send, and the stream does not accept the
//! frame before that. If both ends do so during large transfers, they wait for each other forever.
//! So when a write blocks twice without a read in between, its bytes *spill* into a buffer.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::MAX_FRAME;

/// The valve closes after this many bytes.
const MAX_UNAUDITED: usize = 64 << 10;
/// Each end has at most one ping and one setting in flight, and each can make two frames spill.
const MAX_SPILL: usize = 8 * MAX_FRAME as usize;

/// What a pipe shares with the task of its connection.
#[derive(Default)]
pub(super) struct Valve {
    unaudited: AtomicUsize,
    is_blocked: AtomicBool,
}

impl Valve {
    /// Resets the count of input if it has reached `bytes` or the valve has closed, and returns
    /// whether an audit is due.
    pub(super) fn reopen_after(&self, bytes: usize) -> bool {
        let is_due = self.unaudited.load(Relaxed) >= bytes.min(MAX_UNAUDITED);
        if is_due {
            self.unaudited.store(0, Relaxed);
        }
        is_due
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Relaxed)
    }
}

pub(in crate::http) struct Pipe<S> {
    stream: S,
    valve: Arc<Valve>,
    spilled: BytesMut,
    has_blocked_since_read: bool,
}

impl<S: AsyncWrite + Unpin> Pipe<S> {
    pub(super) fn new(stream: S) -> (Self, Arc<Valve>) {
        let (valve, spilled) = (Arc::default(), BytesMut::new());
        (Pipe { stream, valve: Arc::clone(&valve), spilled, has_blocked_since_read: false }, valve)
    }

    /// Writes what has spilled, and then `bufs`.
    fn poll_send(&mut self, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.valve.is_blocked.store(true, Relaxed);
        while !self.spilled.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.spilled))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                len if len == self.spilled.len() => self.spilled = BytesMut::new(),
                len => self.spilled.advance(len),
            }
        }

        let written = match bufs {
            [] => 0,
            bufs => ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, bufs))?,
        };
        self.valve.is_blocked.store(false, Relaxed);
        Poll::Ready(Ok(written))
    }

    fn spill(&mut self, bufs: &[IoSlice<'_>]) -> usize {
        let before = self.spilled.len();
        for buf in bufs {
            let room = MAX_SPILL - self.spilled.len();
            self.spilled.extend_from_slice(&buf[..buf.len().min(room)]);
        }
        self.spilled.len() - before
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Pipe<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.has_blocked_since_read = false;
        if self.valve.unaudited.load(Relaxed) >= MAX_UNAUDITED {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.valve.unaudited.fetch_add(buf.filled().len() - before, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Pipe<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.poll_send(cx, bufs);
        if written.is_ready() {
            return written;
        }

        let has_stopped_reading = std::mem::replace(&mut self.has_blocked_since_read, true);
        if !has_stopped_reading || self.spilled.len() == MAX_SPILL {
            return Poll::Pending;
        }

        // h2 may use the room for another frame, before it returns to its ping or setting.
        self.has_blocked_since_read = false;
        cx.waker().wake_by_ref();
        Poll::Ready(Ok(self.spill(bufs)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Never blocks, as on a socket. h2 flushes whenever its task runs, which sends the rest.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        _ = self.poll_send(cx, &[])?;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx, &[]))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, join, repeat, sink};

    use super::*;

    #[tokio::test]
    async fn endless_input_waits_for_each_audit() {
        let (mut pipe, valve) = Pipe::new(join(repeat(0), sink()));
        let mut buf = vec![0; MAX_UNAUDITED];

        for _ in 0..2 {
            pipe.read_exact(&mut buf).await.unwrap();
            assert!(pipe.read(&mut buf).now_or_never().is_none());
            assert!(valve.reopen_after(usize::MAX));
        }
    }
}
