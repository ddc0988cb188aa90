//! Delivers the last bytes of all streams when their node stops.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::stream::Shared;

/// How long to wait for streams that make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Polling is cheap here, because it runs only while the node stops.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Stops the streams, and waits until all of them are closed or stalled.
pub(super) async fn flush(streams: &[Arc<Shared>]) {
    streams.iter().for_each(|stream| stream.channel().stop());

    loop {
        let before = acknowledgements(streams);
        if timeout(STALL_TIMEOUT, all_closed(streams)).await.is_ok() {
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

async fn all_closed(streams: &[Arc<Shared>]) {
    for stream in streams {
        while stream.channel().is_connected() {
            sleep(CHECK_INTERVAL).await;
        }
    }
}
