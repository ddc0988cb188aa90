//! The pace of the trains from one peer: how much to request, and when (rule P4).
//!
//! The next train is requested when the last one has arrived, and is as long as the link carries in
//! a short time. So nothing is on its way twice, and no queue grows, whatever the transport.

use std::time::Duration;

use crate::time::Timestamp;
use crate::tuning::{
    FIRST_BACK_OFF, FIRST_WINDOW, LEAST_WINDOW, LONGEST_TRAIN, LOSSY_WINDOW, TRAIN_ROUND_TRIPS,
};

/// A window grows by at most this factor. Many links let a short burst pass at any speed.
const GROWTH: f64 = 3.0;

/// After a loss, a window grows by this factor, because it is near the size of a queue.
const CAREFUL_GROWTH: f64 = 1.125;

/// How a train has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// All parts have arrived, and the peer has more.
    Full,
    /// All parts have arrived, and there is no more.
    Last,
    /// Parts are missing. The others had about so many bytes.
    Incomplete(usize),
    /// The end is missing, after about so many bytes: a queue was full.
    Cut(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Pace {
    /// Bytes of deltas to request.
    pub(super) window: usize,
    /// The round trip without the queue that the trains themselves cause.
    round_trip: Duration,
    /// Up to here, the window grows fast.
    safe_window: usize,
    /// How long the last train took.
    pub(super) took: Duration,
    /// Pulls since the last one that has brought anything.
    pub(super) failures: u32,
    /// No pull is sent before this time.
    pub(super) ready_at: Timestamp,
    pub(super) used_at: Timestamp,
}

impl Pace {
    /// If the round trip is unknown, the first train measures it.
    pub(super) fn new(round_trip: Option<Duration>, now: Timestamp) -> Pace {
        Pace {
            window: if round_trip.is_some() { FIRST_WINDOW } else { LEAST_WINDOW },
            round_trip: round_trip.unwrap_or_default(),
            safe_window: usize::MAX,
            took: Duration::ZERO,
            failures: 0,
            ready_at: now,
            used_at: now,
        }
    }

    /// Adapts the window to a train that was requested with this one.
    pub(super) fn adapt(&mut self, window: usize, took: Duration, ending: Ending, usual: Duration) {
        // If even the shortest train is slow, the path has become longer.
        self.round_trip = if window <= LEAST_WINDOW { took } else { self.round_trip.min(took) };
        self.took = took;
        let wanted = self.round_trip
            + (self.round_trip * TRAIN_ROUND_TRIPS).clamp(usual, usual * LONGEST_TRAIN);
        let fitting = (window as f64 * wanted.div_duration_f64(took).min(GROWTH)) as usize;
        let most = match ending {
            Ending::Full => self.safe_window.max((window as f64 * CAREFUL_GROWTH) as usize),
            Ending::Last => window.max(FIRST_WINDOW),
            Ending::Cut(arrived) => {
                self.safe_window = arrived.min(window) / 8 * 7;
                self.safe_window
            }
            // Some loss may be random, and says nothing against a window of moderate size.
            Ending::Incomplete(arrived) => {
                self.safe_window =
                    (window / 2).max((arrived.saturating_mul(3) / 2).min(LOSSY_WINDOW));
                self.safe_window
            }
        };
        self.window = fitting.min(most).max(LEAST_WINDOW);
    }

    /// The first part of a train has arrived after this time.
    pub(super) fn record_round_trip(&mut self, sample: Duration) {
        self.round_trip = self.round_trip.min(sample);
    }

    /// A pull counts as failed until it brings something. Chance, from the `nonce`, keeps the
    /// readers of a busy peer from coming back together.
    pub(super) fn record_pull(&mut self, nonce: u64, longest: Duration, now: Timestamp) {
        let pause = FIRST_BACK_OFF.saturating_mul(3_u32.saturating_pow(self.failures)).min(longest);
        self.ready_at = now + pause * (8 + (nonce % 8) as u32) / 16;
        self.failures = self.failures.saturating_add(1);
    }
}
