//! Erases the types of the application's streams, so that the tunnel is compiled only once.

use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};

use super::TunnelError;
use crate::stream::RawStream;

pub(super) trait ByteStream: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> ByteStream for S {}

pub(super) type BoxedStream = Pin<Box<dyn ByteStream>>;

impl RawStream for BoxedStream {}

/// A stream that is still being opened or accepted.
pub(super) type PendingStream =
    Pin<Box<dyn Future<Output = Result<BoxedStream, TunnelError>> + Send>>;

pub(super) fn boxed<S: ByteStream + 'static>(
    stream: impl Future<Output = Result<S, TunnelError>> + Send + 'static,
) -> PendingStream {
    Box::pin(async move { Ok(Box::pin(stream.await?) as BoxedStream) })
}
