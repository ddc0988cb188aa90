//! Stops reading the requests of a client that has disconnected.
//!
//! After a pause, the server finds many requests at once, and cannot tell in which order they were
//! sent. A write whose client has given up could then replace a later one.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection whose reads fail once its client has gone, but not if that has only stopped sending.
pub(super) struct Attended<T> {
    pub(super) io: T,
    /// Only there does an empty write tell the two apart.
    pub(super) is_unix: bool,
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Attended<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;

        if self.is_unix
            && let Poll::Ready(Err(error)) = Pin::new(&mut self.io).poll_write(cx, &[])
        {
            buffer.set_filled(filled);
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Attended<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
