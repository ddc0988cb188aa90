//! The task that reads and writes a connection, and closes it gracefully.
//!
//! The side that closes first sends a *goodbye* frame with its reason. Both sides then keep reading
//! briefly, because closing a socket with unread bytes sends a reset, which can discard that frame.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use chitchat_transport::connections::{CloseCode, End, Hub, Protocol};
use chitchat_transport::errno::classify;
use tokio::io::split;
use tokio::time::timeout;

use crate::link::TcpLink;
use crate::link::read::Reader;
use crate::link::write::Writer;
use crate::stream::{RawStream, Stream};

/// How long to wait for the peer to close after we have. Messages that it has already sent are
/// still accepted, so this covers the round trip of an ordinary link. Much longer, and peers that
/// never close would tie up sockets.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until the connection ends. Returns the reason, and the messages that were not sent.
pub(crate) async fn drive<P: Protocol>(
    hub: &Hub<P>,
    link: &TcpLink<'_, P::Wire>,
    stream: Stream<impl RawStream>,
    input: BytesMut,
) -> (End, Vec<Bytes>) {
    let (read_half, write_half) = split(stream);
    let mut reader = Reader::new(read_half, input);
    let mut writer = Writer::new(write_half);

    // `end` is `None` if this node is closing the connection.
    let end = tokio::select! {
        end = reader.run(link, hub) => Some(end),
        error = writer.run(link, hub) => {
            // The peer may have sent a goodbye before it closed.
            let peer_end = timeout(CLOSE_TIMEOUT, reader.run(link, hub)).await;
            Some(peer_end.unwrap_or(End::Lost(classify(&error).name)))
        }
        () = link.wire.close_now.notified() => None,
    };

    let mut unsent = link.queue.close();
    unsent.extend(writer.unsent());

    let Some(end) = end else {
        close(&mut reader, &mut writer, link, hub).await;
        return (End::Orderly, unsent);
    };
    if matches!(end, End::Lost(_)) {
        // The peer may have crashed: its system then closes the connection without a goodbye.
        hub.sink.connection_lost(Arc::clone(link.node_id()));
    } else {
        let closed = async {
            // Flush the frames that have left the queue, and shut down our direction, so that the
            // peer can close cleanly.
            let _ = writer.end(None).await;
            if matches!(end, End::Orderly | End::RejectedByPeer(_)) {
                reader.drain().await;
            }
        };
        let _ = timeout(CLOSE_TIMEOUT, closed).await;
    }

    (end, unsent)
}

/// Sends the peer the code and the reason, and waits until it closes its end too.
async fn close<P: Protocol, R, W>(
    reader: &mut Reader<R>,
    writer: &mut Writer<W>,
    link: &TcpLink<'_, P::Wire>,
    hub: &Hub<P>,
) where
    R: tokio::io::AsyncRead + Unpin,
    W: tokio::io::AsyncWrite + Unpin,
{
    let Some((code, reason)) = link.wire.closing() else { return };
    let closed = async {
        // If this fails, the peer detects the closed connection by itself.
        let _ = writer.end(Some((code, &reason))).await;
        if code == CloseCode::Unanswered {
            return;
        }

        if code.is_rejection() {
            // Ignore what a rejected peer still sends, but read it: to close with unread bytes
            // would send a reset, which discards our explanation.
            reader.drain().await;
        } else {
            // Accept messages that are on their way, until the peer closes as well.
            reader.run(link, hub).await;
            reader.drain().await;
        }
    };

    let _ = timeout(CLOSE_TIMEOUT, closed).await;
}
