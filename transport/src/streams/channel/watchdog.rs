//! Decides when to give up on the connection of a stream.
//!
//! Timeouts count ticks, so that a pause of this process does not look like the peer's silence.

use std::time::Duration;

use super::Failure;

/// The interval of a stream's checks. Each one sends a ping.
pub const TICK: Duration = Duration::from_secs(5);
/// A stream fails after this many ticks without a byte from the peer. TCP doubles the wait for each
/// retransmission, so an outage of 25 s can hold up a ping for 50 s.
const SILENT_TICKS: u32 = 12;
/// The interval of the checks once the peer has restarted. The first silent one fails the stream.
/// Until then, the old run's bytes may still arrive from its host.
const TICK_AFTER_RESTART: Duration = Duration::from_secs(1);
/// The maximum number of ticks for which a connection lingers without an end. After an end, it
/// lingers as long as the peer responds.
pub(in crate::streams) const LINGER_TICKS: u32 = 24;

/// The state of a stream at a tick.
#[derive(Clone, Copy)]
pub(super) struct Status {
    /// All bytes that were taken from the connection.
    pub(super) received: u64,
    /// Whether the peer's pings may be waiting behind bytes that the application has yet to read.
    pub(super) is_backed_up: bool,
    pub(super) has_sent_end: bool,
}

#[derive(Default)]
pub(super) struct Watchdog {
    /// [`Status::received`] at the last tick.
    received: u64,
    silent_ticks: u32,
    /// For how many ticks the connection has lingered, if it does.
    linger_ticks: Option<u32>,
    has_peer_restarted: bool,
}

impl Watchdog {
    /// Returns the time between two ticks.
    pub(super) fn interval(&self) -> Duration {
        if self.has_peer_restarted { TICK_AFTER_RESTART } else { TICK }
    }

    /// Counts a tick, and fails if the connection should be closed.
    pub(super) fn tick(&mut self, status: Status) -> Result<(), Failure> {
        let is_silent = status.received == self.received && !status.is_backed_up;
        self.received = status.received;
        self.silent_ticks = if is_silent { self.silent_ticks + 1 } else { 0 };
        self.linger_ticks = self.linger_ticks.map(|ticks| ticks.saturating_add(1));

        let has_lingered_too_long = self.linger_ticks > Some(LINGER_TICKS) && !status.has_sent_end;
        if is_silent && self.has_peer_restarted {
            Err(Failure::restarted())
        } else if self.silent_ticks >= SILENT_TICKS || has_lingered_too_long {
            Err(Failure::timed_out())
        } else {
            Ok(())
        }
    }

    /// Expects further bytes than the `received` ones at every tick, because the peer has restarted.
    pub(super) fn note_restart(&mut self, received: u64) {
        self.has_peer_restarted = true;
        self.received = received;
    }

    pub(super) fn start_lingering(&mut self) {
        self.linger_ticks.get_or_insert(0);
    }

    pub(super) fn is_lingering(&self) -> bool {
        self.linger_ticks.is_some()
    }

    /// Returns whether the peer's pings arrive. A single one may just miss its tick.
    pub(super) fn is_peer_responding(&self) -> bool {
        self.silent_ticks <= 1
    }
}
