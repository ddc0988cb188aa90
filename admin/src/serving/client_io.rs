//! Observes what hyper does not report about a client: when it sends, and when it stops sending.

use std::any::Any;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};

use crate::serving::connections::Slot;

pub(crate) struct ClientIo<T> {
    /// The buffer has a single byte, to look for the end of the input. Larger reads bypass it.
    io: BufReader<T>,
    received: Arc<AtomicUsize>,
    slot: Arc<Slot>,
    has_input_ended: bool,
}

impl<T: AsyncRead + Unpin> ClientIo<T> {
    /// Counts the client's bytes in `received`.
    pub(crate) fn new(io: T, received: Arc<AtomicUsize>, slot: Arc<Slot>) -> Self {
        Self { io: BufReader::with_capacity(1, io), received, slot, has_input_ended: false }
    }

    /// Fails if a stream is abandoned. hyper does not read during a response, so it would keep a
    /// quiet stream open indefinitely.
    fn check_stream(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.has_input_ended || !self.io.buffer().is_empty() || !self.slot.has_stream() {
            return Ok(());
        }

        let Poll::Ready(input) = Pin::new(&mut self.io).poll_fill_buf(cx)? else { return Ok(()) };
        if !input.is_empty() {
            // hyper may be waiting for this byte of a body.
            cx.waker().wake_by_ref();
            return Ok(());
        }

        self.has_input_ended = true;
        let probe = self.slot.probe().ok_or(io::ErrorKind::UnexpectedEof)?;
        probe.start();
        Ok(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for ClientIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        self.received.fetch_add(buf.filled().len() - before, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> AsyncWrite for ClientIo<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    /// hyper flushes whenever its task is woken.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // This cancels the request. Otherwise a write that its client has given up on could be
        // applied after a later one.
        if has_disconnected(self.io.get_ref()) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }

        self.check_stream(cx)?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Returns whether the client has closed both directions, which only a Unix socket can tell.
#[cfg(unix)]
fn has_disconnected(io: &dyn Any) -> bool {
    let Some(stream) = io.downcast_ref::<tokio::net::UnixStream>() else { return false };
    stream.try_write(&[]).is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

#[cfg(not(unix))]
fn has_disconnected(_: &dyn Any) -> bool {
    false
}
