//! Delivers the last bytes of all streams when their node stops.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::stream::Shared;
use crate::sync::poll_until;

/// How long to wait for streams that make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Stops the streams, and waits until all of them are closed or stalled.
pub(super) async fn flush(streams: &[Arc<Shared>]) {
    streams.iter().for_each(|stream| stream.channel().stop());

    let are_closed = || streams.iter().all(|stream| !stream.channel().is_connected());
    loop {
        let before = acknowledgements(streams);
        if timeout(STALL_TIMEOUT, poll_until(are_closed)).await.is_ok() {
            return;
        }

        let after = acknowledgements(streams);
        let has_progressed = after.iter().zip(&before).any(|(after, before)| after > before);
        let may_be_delivering = streams.iter().any(|stream| stream.channel().may_be_delivering());
        if !has_progressed && !may_be_delivering {
            return;
        }
    }
}

fn acknowledgements(streams: &[Arc<Shared>]) -> Vec<Option<u64>> {
    streams.iter().map(|stream| stream.channel().acknowledgements()).collect()
}
