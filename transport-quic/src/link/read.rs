//! Reads a message from a stream, which holds a length (4 bytes, big endian) and exactly that many
//! bytes.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use chitchat_transport::connections::{BULK_FROM, MESSAGE_LIMIT};
use quinn::RecvStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::code::STREAM_REJECTED;

/// A stream is abandoned if no stream of its connection receives bytes for this long. That leaves
/// time for retransmissions at a round trip of 2 s, but keeps a stalled peer from holding buffers
/// for ever. A timeout per stream would be wrong: the peer sends one message after the other, so a
/// stream may wait for long.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A message's buffer starts at no more than this, and grows as bytes arrive, so announcing a long
/// message costs little memory. It is the default `preferred_message_len`, so that ordinary
/// messages need only one allocation.
const MAX_INITIAL_CAPACITY: usize = 64 << 10;

/// Why a stream contained no message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoMessage {
    /// The peer has abandoned the message, or the connection has ended.
    Cut,
    /// The message is too long, or its length differs from its prefix.
    Malformed,
    /// It has stopped arriving.
    TooSlow,
}

/// What the incoming streams of a connection share.
#[derive(Debug)]
pub(super) struct Inflow {
    /// Limits the total size of the bulk messages (above 16 KiB) that are being received.
    room: Semaphore,
    /// Bytes received on all streams so far. Wraps around.
    arrived: AtomicUsize,
}

impl Inflow {
    pub(super) fn new() -> Self {
        Self { room: Semaphore::new(MESSAGE_LIMIT), arrived: AtomicUsize::new(0) }
    }

    /// Runs `reading`. Returns `None` if the connection receives nothing for [`STALL_TIMEOUT`].
    async fn while_flowing<T>(&self, reading: impl Future<Output = T>) -> Option<T> {
        let mut reading = pin!(reading);
        loop {
            let before = self.arrived.load(Ordering::Relaxed);
            if let Ok(output) = timeout(STALL_TIMEOUT, &mut reading).await {
                return Some(output);
            }

            let has_stalled = self.arrived.load(Ordering::Relaxed) == before;
            if has_stalled {
                return None;
            }
        }
    }
}

/// Reads the message of a stream. On an error, asks the peer to stop sending it.
pub(super) async fn read_message(
    mut stream: RecvStream,
    inflow: Arc<Inflow>,
) -> Result<Bytes, NoMessage> {
    let result =
        inflow.while_flowing(read(&mut stream, &inflow)).await.unwrap_or(Err(NoMessage::TooSlow));
    if result.is_err() {
        // It may already have ended.
        let _ = stream.stop(STREAM_REJECTED);
    }
    result
}

async fn read(stream: &mut RecvStream, inflow: &Inflow) -> Result<Bytes, NoMessage> {
    let mut prefix = [0; 4];
    stream.read_exact(&mut prefix).await.map_err(|_| NoMessage::Cut)?;
    let len = usize::try_from(u32::from_be_bytes(prefix)).unwrap_or(usize::MAX);
    if len > MESSAGE_LIMIT {
        return Err(NoMessage::Malformed);
    }

    // Small messages need no permits, so they never wait for bulk. The limit on streams bounds
    // their memory.
    let permits = if len > BULK_FROM { u32::try_from(len).unwrap_or(u32::MAX) } else { 0 };
    let _room = inflow.room.acquire_many(permits).await.map_err(|_| NoMessage::Cut)?;

    let mut message = BytesMut::with_capacity(len.min(MAX_INITIAL_CAPACITY));
    while message.len() < len {
        let chunk = stream.read_chunk(len - message.len(), true).await;
        let chunk = chunk.map_err(|_| NoMessage::Cut)?.ok_or(NoMessage::Malformed)?;
        inflow.arrived.fetch_add(chunk.bytes.len(), Ordering::Relaxed);
        message.extend_from_slice(&chunk.bytes);
    }

    // The stream must end here.
    match stream.read_chunk(1, true).await {
        Ok(None) => Ok(message.freeze()),
        Ok(Some(_)) => Err(NoMessage::Malformed),
        Err(_) => Err(NoMessage::Cut),
    }
}
