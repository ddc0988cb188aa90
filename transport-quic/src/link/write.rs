//! Sends a message on its own stream.

use std::mem::DropGuard;
use std::time::Duration;

use bytes::Bytes;
use quinn::SendStream;
use tokio::time::timeout;

use crate::acknowledgements::Acknowledgements;
use crate::code::STREAM_CUT;

/// Resets a stream that is dropped before it is acknowledged. Otherwise half a message would look
/// complete to the peer, and a whole one would still be retransmitted.
fn cut_on_drop(stream: SendStream) -> DropGuard<SendStream, impl FnOnce(SendStream)> {
    DropGuard::new(stream, |mut stream| {
        // It may already have ended.
        let _ = stream.reset(STREAM_CUT);
    })
}

/// Sends a message with a length prefix, and waits until all of it is acknowledged.
///
/// Returns `false` if the connection closed, or the peer rejected the message.
pub(super) async fn send_message(stream: SendStream, message: Bytes, priority: i32) -> bool {
    let mut stream = cut_on_drop(stream);
    if write(&mut stream, message, priority).await.is_none() {
        return false;
    }

    let is_complete = matches!(stream.stopped().await, Ok(None));
    if is_complete {
        DropGuard::dismiss(stream);
    }
    is_complete
}

/// Like [`send_message`], but abandons the message after `lifetime`.
///
/// This must not wait for [`SendStream::stopped`]. quinn does not free that wait when a stream is
/// reset, so each expired message would use memory for as long as the connection lasts.
pub(super) async fn send_expiring_message(
    stream: SendStream,
    message: Bytes,
    priority: i32,
    lifetime: Duration,
    acknowledgements: &Acknowledgements,
) -> bool {
    let mut stream = cut_on_drop(stream);
    let sending = async {
        write(&mut stream, message, priority).await?;
        loop {
            let next = acknowledgements.next();
            // quinn forgets a stream once all of it is acknowledged, but does not document that.
            // Replace this loop with `stopped` once that no longer leaks memory after a reset.
            let is_acknowledged = stream.priority().is_err();
            if is_acknowledged {
                return Some(());
            }
            next.await;
        }
    };

    let is_complete = matches!(timeout(lifetime, sending).await, Ok(Some(())));
    if is_complete {
        DropGuard::dismiss(stream);
    }
    is_complete
}

/// Passes the whole message to quinn. Returns `None` if the stream has failed.
async fn write(stream: &mut SendStream, message: Bytes, priority: i32) -> Option<()> {
    let len = u32::try_from(message.len()).ok()?;
    let mut chunks = [Bytes::copy_from_slice(&len.to_be_bytes()), message];

    stream.set_priority(priority).ok()?;
    stream.write_all_chunks(&mut chunks).await.ok()?;
    stream.finish().ok()
}
