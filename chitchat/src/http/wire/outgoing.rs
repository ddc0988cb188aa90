//! Sends the headers and the body of a request or a response.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::BoxError;
use axum::body::{Body, HttpBody as _};
use axum::http::header::{CONNECTION, CONTENT_LENGTH, TE, TRANSFER_ENCODING, UPGRADE};
use axum::http::{HeaderMap, request};
use bytes::Bytes;
use h2::{Reason, SendStream};

use super::MAX_FRAME;

/// The maximum size of the headers, or the trailers, of one message. It is hyper's default.
pub(in crate::http) const MAX_HEADERS: usize = 16 << 10;
/// What HTTP/2 counts for each field, besides its name and value (RFC 9113, section 6.5.2).
const FIELD_OVERHEAD: usize = 32;

/// Returns the size of some headers. Never send more than [`MAX_HEADERS`], because the receiver may
/// then close the whole connection.
pub(in crate::http) fn header_size(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len() + FIELD_OVERHEAD).sum()
}

/// Returns the size of a request's headers, including its path.
pub(in crate::http) fn head_size(head: &request::Parts) -> usize {
    let path = head.uri.path_and_query().map_or("", |path| path.as_str());
    header_size(&head.headers) + path.len()
}

/// Removes the headers that HTTP/2 forbids (RFC 9113, section 8.2.2), and announces a known length.
pub(in crate::http) fn prepare_headers(headers: &mut HeaderMap, body: &Body) {
    for name in [CONNECTION, TRANSFER_ENCODING, UPGRADE] {
        headers.remove(name);
    }
    headers.remove("keep-alive");
    headers.remove("proxy-connection");
    if headers.get(TE).is_some_and(|value| value != "trailers") {
        headers.remove(TE);
    }

    if let Some(len @ 1..) = body.size_hint().exact() {
        headers.entry(CONTENT_LENGTH).or_insert_with(|| len.into());
    }
}

/// Sends a body until it ends, or the peer stops reading it. If the body itself fails, this resets
/// the request, so that the peer does not mistake a part for the whole.
pub(in crate::http) async fn send_body(
    mut body: Body,
    stream: &mut SendStream<Bytes>,
) -> Result<(), BoxError> {
    let mut chunk = Bytes::new();
    let sent = poll_fn(|cx| poll_send(cx, &mut body, &mut chunk, stream)).await;
    sent.inspect_err(|_| stream.send_reset(Reason::INTERNAL_ERROR))
}

/// An error of h2 means that the request has ended, which the receiving direction reports.
fn poll_send(
    cx: &mut Context<'_>,
    body: &mut Body,
    chunk: &mut Bytes,
    stream: &mut SendStream<Bytes>,
) -> Poll<Result<(), BoxError>> {
    while stream.poll_reset(cx).is_pending() && ready!(poll_room(cx, stream)) {
        // A whole chunk could reserve megabytes of the connection's window, ahead of small requests.
        if !chunk.is_empty() {
            let data = chunk.split_to(chunk.len().min(MAX_FRAME as usize));
            let is_last = chunk.is_empty() && body.is_end_stream();
            _ = stream.send_data(data, is_last);
            if is_last {
                break;
            }
            continue;
        }

        let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(cx)).transpose()? else {
            _ = stream.send_data(Bytes::new(), true);
            break;
        };
        match frame.into_data().map_err(|frame| frame.into_trailers()) {
            Ok(data) => *chunk = data,
            Err(Ok(trailers)) if header_size(&trailers) > MAX_HEADERS => {
                return Poll::Ready(Err("its trailers are larger than 16 KiB".into()));
            }
            Err(Ok(trailers)) => {
                _ = stream.send_trailers(trailers);
                break;
            }
            Err(Err(_unknown)) => {}
        }
    }
    Poll::Ready(Ok(()))
}

/// Waits until the window and the send buffer have room. Returns `false` if the request has ended.
fn poll_room(cx: &mut Context<'_>, stream: &mut SendStream<Bytes>) -> Poll<bool> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        if !matches!(ready!(stream.poll_capacity(cx)), Some(Ok(_))) {
            return Poll::Ready(false);
        }
    }
    Poll::Ready(true)
}
