//! Adapts a stream for rustls: lets a dialler peek at the response, and avoids SIGPIPE.
//!
//! SIGPIPE kills a program that does not ignore it. The standard library suppresses the signal for
//! a plain write to a socket, but not for a vectored one, which is the only kind that rustls makes.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use crate::stream::RawStream;

/// A stream that supports peeking, and turns vectored writes into plain ones.
#[derive(Debug)]
pub struct TlsIo<S> {
    stream: S,
    /// Bytes that were taken from the stream, and that the next read returns.
    peeked: BytesMut,
}

impl<S: RawStream> TlsIo<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, peeked: BytesMut::new() }
    }

    pub(crate) fn get_ref(&self) -> &S {
        &self.stream
    }

    /// Returns whether the next bytes are `prefix`, without consuming them.
    pub(crate) async fn starts_with(&mut self, prefix: &[u8]) -> io::Result<bool> {
        while self.peeked.len() < prefix.len() && prefix.starts_with(&self.peeked) {
            let missing = prefix.len() - self.peeked.len();
            let len = self.stream.read_buf(&mut (&mut self.peeked).limit(missing)).await?;
            if len == 0 {
                break;
            }
        }
        Ok(self.peeked.starts_with(prefix))
    }
}

impl<S: RawStream> AsyncRead for TlsIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.peeked.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }

        let len = self.peeked.len().min(buf.remaining());
        buf.put_slice(&self.peeked.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl<S: RawStream> AsyncWrite for TlsIo<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    /// Joins the records, so that they share a system call and packets. rustls holds about 64 KiB
    /// of them at most.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        records: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [record] = records {
            return self.poll_write(cx, record);
        }

        ready!(self.stream.poll_writable(cx))?;
        let records: Vec<&[u8]> = records.iter().map(|record| &**record).collect();
        self.poll_write(cx, &records.concat())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
