//! A generous estimate of a connection's round trip, by which waits for its peer are extended.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The longest round trip that is supported, in milliseconds.
const LONGEST: u64 = 2_000;

/// The longer of the times that the dial and the peer's first message took.
#[derive(Debug, Default)]
pub(crate) struct RoundTrip(AtomicU64);

impl RoundTrip {
    /// A step that may need a round trip has taken this long.
    pub(crate) fn took(&self, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap_or(LONGEST);
        self.0.fetch_max(millis.min(LONGEST), Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }
}
