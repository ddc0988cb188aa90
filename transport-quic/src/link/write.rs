//! Sends a message on its own stream.

use bytes::Bytes;
use quinn::SendStream;

use crate::code::STREAM_CUT;

/// Resets a stream that is dropped before it is acknowledged. Otherwise half a message would look
/// complete to the peer, and a whole one would still be retransmitted.
struct CutOnDrop {
    stream: SendStream,
    complete: bool,
}

impl Drop for CutOnDrop {
    fn drop(&mut self) {
        if !self.complete {
            // It may already have ended.
            let _ = self.stream.reset(STREAM_CUT);
        }
    }
}

/// Sends a message with a length prefix, and waits until all of it is acknowledged.
///
/// Returns `false` if the connection closed, or the peer rejected the message.
pub(super) async fn send_message(stream: SendStream, message: Bytes, priority: i32) -> bool {
    let mut stream = CutOnDrop { stream, complete: false };
    let Ok(len) = u32::try_from(message.len()) else { return false };

    let mut chunks = [Bytes::copy_from_slice(&len.to_be_bytes()), message];
    let Ok(()) = stream.stream.set_priority(priority) else { return false };
    let Ok(()) = stream.stream.write_all_chunks(&mut chunks).await else { return false };
    let Ok(()) = stream.stream.finish() else { return false };

    stream.complete = matches!(stream.stream.stopped().await, Ok(None));
    stream.complete
}
