//! Receives messages on a connection.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use chitchat_transport::connections::{End, Hub, Protocol, SharedBucket};
use chitchat_transport::errno::classify;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, sleep, timeout};

use crate::frame::{Decoder, FRAME_LIMIT, HEADER, Malformed, Received};
use crate::greeting::drain;
use crate::link::{TcpLink, ended_abruptly, note_heard};

/// The connection is closed if the peer is silent for this long in the middle of a message. That
/// leaves time for retransmissions at a round trip of 2 s, but keeps a stalled peer from holding a
/// buffer of up to 4 MiB for ever.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The receiving side of a connection.
#[derive(Debug)]
pub(super) struct Reader<R> {
    half: R,
    /// Received bytes that have not been decoded yet.
    input: BytesMut,
    decoder: Decoder,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    /// Creates a reader. `input` has the bytes that were left over from the handshake.
    pub(super) fn new(half: R, input: BytesMut) -> Self {
        Self { half, input, decoder: Decoder::default() }
    }

    /// Receives messages until the connection closes. This method is cancel-safe.
    pub(super) async fn run<P: Protocol>(
        &mut self,
        link: &TcpLink<'_, P::Wire>,
        hub: &Hub<P>,
    ) -> End {
        loop {
            if let Err(end) = self.handle_frames(link, hub).await {
                return end;
            }

            match self.read().await {
                Err(end) => return end,
                Ok(Err(error)) => return ended_abruptly(link, failure_name(&error)),
                Ok(Ok(0)) => return ended_abruptly(link, "closed without a word"),
                Ok(Ok(_)) => note_heard(link),
            }
        }
    }

    /// Reads and discards everything that still arrives. After a goodbye, TLS sends a close
    /// message. If that stayed unread, closing would send a reset, which discards what we have
    /// sent.
    pub(super) async fn drain(&mut self) {
        // Either way, the connection has ended.
        let _ = drain(&mut self.half).await;
    }

    /// Reads more bytes. The outer error means that the peer has stalled in the middle of a
    /// message.
    async fn read(&mut self) -> Result<io::Result<usize>, End> {
        let is_idle = self.input.is_empty() && self.decoder.awaits().is_none();
        let reading = read_some(&mut self.half, &mut self.input);
        if is_idle {
            return Ok(reading.await);
        }
        timeout(STALL_TIMEOUT, reading).await.map_err(|_| End::Malformed("too slow"))
    }

    /// Handles all complete frames in `input`. An error is the reason for closing the connection.
    async fn handle_frames<P: Protocol>(
        &mut self,
        link: &TcpLink<'_, P::Wire>,
        hub: &Hub<P>,
    ) -> Result<(), End> {
        while let Some(received) = self.decoder.next(&mut self.input).map_err(malformed)? {
            match received {
                Received::Message(message) => hub.deliver(link, message),
                // A long message counts against the rate once, when it is complete.
                Received::Part { .. } => continue,
                Received::Goodbye { code, reason } => {
                    return Err(End::closed_by_peer(code, &reason, link.dialled.is_some()));
                }
                Received::Ping => {
                    link.wire.pong_due.store(true, Ordering::Relaxed);
                    // This wakes the writer.
                    link.queue.filled.notify_one();
                }
                Received::Pong => {}
            }
            charge_rate_limit(&link.bucket).await;
        }

        if self.input.is_empty() {
            // An idle connection has no buffer.
            self.input = BytesMut::new();
        }
        Ok(())
    }
}

/// Counts a message against the peer's rate. Above the rate, reading pauses, and TCP's flow control
/// slows the peer down.
async fn charge_rate_limit(bucket: &SharedBucket) {
    while let Err(wait) = bucket.take(Instant::now()) {
        // A millisecond is the resolution of tokio's timer.
        sleep(wait.max(Duration::from_millis(1))).await;
    }
}

/// Reads through a buffer on the stack, so that an idle connection needs no buffer of its own.
async fn read_some(half: &mut (impl AsyncRead + Unpin), input: &mut BytesMut) -> io::Result<usize> {
    poll_fn(|cx| {
        let mut buffer = [const { MaybeUninit::uninit() }; FRAME_LIMIT + HEADER];
        let mut buffer = ReadBuf::uninit(&mut buffer);
        ready!(Pin::new(&mut *half).poll_read(cx, &mut buffer))?;
        input.extend_from_slice(buffer.filled());
        Poll::Ready(Ok(buffer.filled().len()))
    })
    .await
}

fn malformed(error: Malformed) -> End {
    tracing::debug!(%error, "tcp: malformed frames");
    End::Malformed("malformed frames")
}

/// Returns the name under which a read error is counted.
fn failure_name(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::ConnectionReset => "reset by the peer",
        io::ErrorKind::UnexpectedEof => "closed without a word",
        io::ErrorKind::InvalidData => "TLS error",
        _ => classify(error).name,
    }
}
