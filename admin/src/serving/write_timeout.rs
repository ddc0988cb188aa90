//! Gives up clients that do not read their response.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// Shorter pieces of a response are joined up to this length, so that they share packets.
const MAX_JOINED_LEN: usize = 64 << 10;

/// A connection on which writing fails if the client reads nothing for this long. Otherwise, the
/// response would stay in memory for as long as the client likes.
pub(crate) struct WriteTimeout<T> {
    io: T,
    timeout: Duration,
    /// Exists while the client does not read.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<T> WriteTimeout<T> {
    pub(crate) fn new(io: T, timeout: Duration) -> Self {
        Self { io, timeout, timer: None }
    }

    fn check(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.timer = None;
            return written;
        }
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(self.timeout)));
        timer.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WriteTimeout<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, buf);
        self.check(cx, written)
    }

    /// Makes a plain write. A vectored one raises SIGPIPE if the client has gone, which ends a
    /// program that does not ignore that signal.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(first) = bufs.first().filter(|first| first.len() >= MAX_JOINED_LEN) {
            return self.poll_write(cx, first);
        }
        let mut joined = Vec::new();
        for buf in bufs {
            let room = MAX_JOINED_LEN - joined.len();
            joined.extend_from_slice(&buf[..buf.len().min(room)]);
        }
        self.poll_write(cx, &joined)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(not(target_os = "linux"))]
#[test]
#[ignore = "needs Linux"]
fn no_response_raises_sigpipe() {
    unreachable!("stands for tests that compile only on Linux");
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use nix::sys::signal::{SigSet, Signal};
    use nix::sys::signalfd::{SfdFlags, SignalFd};
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_response_on_a_broken_connection_raises_no_sigpipe() {
        // While it is blocked, Linux keeps the signal for this thread.
        let sigpipe = SigSet::from(Signal::SIGPIPE);
        sigpipe.thread_block().unwrap();
        let pending = SignalFd::with_flags(&sigpipe, SfdFlags::SFD_NONBLOCK).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut stream = WriteTimeout::new(stream, Duration::from_secs(60));
        let response = [IoSlice::new(b"head"), IoSlice::new(b"body")];
        assert_eq!(stream.write_vectored(&response).await.unwrap(), 8);
        stream.shutdown().await.unwrap();
        assert!(stream.write_vectored(&response).await.is_err());
        assert!(pending.read_signal().unwrap().is_none());
    }
}
