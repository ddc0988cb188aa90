//! The pace of the trains from one peer: how much to request, and how long to wait (rule P4).
//!
//! The next train is requested when the last one has arrived, and is as long as the link carries in
//! a short time. So nothing is on its way twice, and no queue grows, even if the transport has no
//! congestion control.

use std::time::Duration;

use crate::time::Timestamp;
use crate::transfers::{Arrivals, Settings};
use crate::tuning::{
    FIRST_WINDOW, LEAST_PATIENCE, LEAST_WINDOW, LOSSY_WINDOW, MAX_ROUND_TRIP,
    MAX_TRAIN_TIME_FACTOR, MIN_REORDERING_WAIT, RETRANSMISSION, TRAIN_ROUND_TRIPS, train_time,
};

/// A window grows by at most this factor. Many links let a short burst pass at any speed.
const GROWTH: f64 = 3.0;

/// After a loss, a window grows by this factor, because it is near the size of a queue.
const CAREFUL_GROWTH: f64 = 1.125;

/// A train of datagrams is over after a silence in which this many would have arrived. Random loss
/// rarely takes that many in a row.
const MISSED_DATAGRAMS: usize = 8;

/// After a queue has overflowed, the window is this many eighths of what got through. The margin is
/// for the gossip that shares the queue.
const EIGHTHS_AFTER_OVERFLOW: usize = 7;

#[derive(Clone, Debug)]
pub(crate) struct Pace {
    /// Bytes of deltas to request.
    pub(crate) window: usize,
    /// The part of a train's duration that does not depend on its length. Unlike a round trip, it
    /// includes the time that the peer needs to prepare and send the first part.
    lead_time: Duration,
    /// The window grows fast up to this size, and carefully beyond it, like TCP's `ssthresh`.
    safe_window: usize,
    /// The window was measured during an earlier transfer.
    is_inherited: bool,
    /// How long the last train took.
    pub(crate) took: Duration,
    pub(crate) used_at: Timestamp,
}

impl Pace {
    /// If the round trip is unknown, the first train measures it.
    pub(crate) fn new(round_trip: Option<Duration>, now: Timestamp) -> Pace {
        Pace {
            window: if round_trip.is_some() { FIRST_WINDOW } else { LEAST_WINDOW },
            lead_time: round_trip.unwrap_or_default(),
            safe_window: usize::MAX,
            is_inherited: false,
            took: Duration::ZERO,
            used_at: now,
        }
    }

    /// Records the time from a request to the first part of its train.
    pub(crate) fn record_first_part(&mut self, sample: Duration) {
        self.lead_time = self.lead_time.min(sample);
    }

    /// Adapts the window after a train has ended or stalled. `window` is what was requested.
    pub(crate) fn record_train(&mut self, train: &Arrivals, window: usize, settings: &Settings) {
        if train.progressed {
            self.adapt(train, window, settings);
            self.is_inherited = train.is_exhaustive();
        } else if self.is_inherited && !train.is_complete() {
            // The link may have slowed down since. Within a transfer, a lost request is more likely.
            self.window = self.window.min(FIRST_WINDOW);
        }
        if !train.is_complete() && settings.link.retransmits() {
            // The train may still be in a queue, so the next request must add little to it.
            self.window = LEAST_WINDOW;
        }
    }

    fn adapt(&mut self, train: &Arrivals, window: usize, settings: &Settings) {
        let (took, usual) = (train.active_at().since(train.started), train_time(settings.interval));
        // If even the shortest train is slow, the path has become longer.
        self.lead_time = if window <= LEAST_WINDOW { took } else { self.lead_time.min(took) };
        self.took = took;
        let target_time = self.lead_time
            + (self.lead_time * TRAIN_ROUND_TRIPS).clamp(usual, usual * MAX_TRAIN_TIME_FACTOR);
        let fitting = (window as f64 * target_time.div_duration_f64(took).min(GROWTH)) as usize;
        let arrived = train.count().saturating_mul(settings.link.preferred_message_len);
        let max_window = if train.is_exhaustive() {
            window.max(FIRST_WINDOW)
        } else if train.is_complete() {
            self.safe_window.max((window as f64 * CAREFUL_GROWTH) as usize)
        } else if train.has_last() {
            // Some loss may be random, and says nothing against a window of moderate size.
            self.safe_window = (window / 2).max((arrived.saturating_mul(3) / 2).min(LOSSY_WINDOW));
            self.safe_window
        } else {
            // The end is missing, so a queue was full.
            self.safe_window = arrived.min(window) / 8 * EIGHTHS_AFTER_OVERFLOW;
            self.safe_window
        };
        self.window = fitting.min(max_window).max(LEAST_WINDOW);
    }
}

impl Settings {
    /// When to stop waiting for the next part of a train with this window. `took` is the
    /// duration of the previous train.
    pub(crate) fn end_of_train(
        &self,
        train: &Arrivals,
        window: usize,
        round_trip: Duration,
        took: Duration,
    ) -> Timestamp {
        let (short_wait, took) = ((round_trip * 2).max(LEAST_PATIENCE), took.min(MAX_ROUND_TRIP));
        let long_wait = RETRANSMISSION + (round_trip + took) * 2;
        let patience = if self.link.retransmits() {
            long_wait
        } else if train.is_empty() {
            short_wait + took.max(train_time(self.interval))
        } else if train.has_last() {
            // The missing parts may have been overtaken.
            round_trip.clamp(MIN_REORDERING_WAIT, short_wait / 2)
        } else {
            let missed = MISSED_DATAGRAMS * self.link.preferred_message_len;
            let share = (missed as f64 / window.max(1) as f64).min(2.0);
            short_wait.max(train_time(self.interval).mul_f64(share))
        };
        // The second limit keeps a peer from holding a request open by trickling parts.
        (train.active_at() + patience).min(train.started + patience + long_wait * 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{Limits, LinkLimits};
    use crate::message::Part;

    #[test]
    fn the_window_is_what_the_link_carries_in_the_time_of_a_train() {
        let settings =
            Settings::new(&Limits::default(), LinkLimits::default(), Duration::from_secs(1));
        for bytes_per_ms in [32, 125, 1_250] {
            let mut pace = Pace::new(Some(Duration::from_millis(1)), Timestamp::ZERO);
            for _ in 0..8 {
                let end = Timestamp::from_millis(1 + (pace.window / bytes_per_ms) as i64);
                let mut train = Arrivals::new(Timestamp::ZERO);
                train.record(Part { more: true, ..Part::default() }, pace.window, true, end);
                pace.record_train(&train, pace.window, &settings);
            }
            assert!((195..205).contains(&(pace.window / bytes_per_ms)));
        }
    }
}
