//! A conservative estimate of a connection's round-trip time, which is added to its timeouts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The maximum supported round-trip time, in milliseconds.
///
/// Handshake timeouts are sized for it. Without this cap, one sample taken while the peer is paused
/// would extend the connection's timeouts permanently.
const MAX_MILLIS: u64 = 2_000;

/// The longer of two samples: the duration of the dial, and the wait for the peer's first message.
#[derive(Debug, Default)]
pub(crate) struct RoundTrip(AtomicU64);

impl RoundTrip {
    /// Adds a sample: the duration of a step that may have needed a round trip.
    pub(crate) fn took(&self, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap_or(MAX_MILLIS);
        self.0.fetch_max(millis.min(MAX_MILLIS), Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}
