//! Decides when a quiet stream sends a blank line.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;

/// Time without events after which a blank line is sent. Clients rely on it to detect a dead
/// connection, so it must not grow.
const INTERVAL: Duration = Duration::from_secs(15);
/// The intervals after the first line of a probe. Over TCP, a write only fails once the client's
/// host has rejected an earlier one.
const PROBE_INTERVALS: &[Duration] = &[Duration::from_millis(50), Duration::from_secs(1)];

/// An extension of a response that makes its stream send a few blank lines early.
///
/// A client whose input ends has either gone, or only closed its sending side, as socat does. Only
/// a write tells which.
#[derive(Clone, Default)]
pub(crate) struct Probe(Arc<Notify>);

impl Probe {
    pub(crate) fn start(&self) {
        self.0.notify_one();
    }
}

pub(crate) struct KeepAlive {
    probe: Probe,
    next_intervals: &'static [Duration],
}

impl KeepAlive {
    pub(crate) fn new(probe: Probe) -> KeepAlive {
        KeepAlive { probe, next_intervals: &[] }
    }

    /// Waits until a blank line is due, counting from this call.
    pub(crate) async fn due(&mut self) {
        let (interval, rest) = self.next_intervals.split_first().unwrap_or((&INTERVAL, &[]));
        self.next_intervals = tokio::select! {
            () = sleep(*interval) => rest,
            () = self.probe.0.notified() => PROBE_INTERVALS,
        };
    }
}
