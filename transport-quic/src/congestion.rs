//! Cubic congestion control, with four adjustments for short transfers.
//!
//! # A larger initial window
//!
//! RFC 9002, section 7.2, recommends an initial window of 10 packets. Gossip alone never grows it,
//! so a rare write of 30 KB would need a second round trip on each hop. We use 32 packets. The node
//! limits the first flights of all its streams together (rule T9), so this does not multiply the
//! burst by the number of connections.
//!
//! # Losses in the first window
//!
//! quinn drops a packet that arrives before the keys to decrypt it, so reordering during the
//! handshake looks like loss. Cubic would then leave slow start in its first window, and a transfer
//! over a long link would need ten seconds to reach full speed.
//!
//! This departs from RFC 9002, section 7.4, once per connection. That section lets a sender ignore
//! the loss of packets for which the peer may have had no keys yet, but not of packets sent after
//! the earliest acknowledged one. We ignore any loss in the first 10 packets, except persistent
//! congestion.
//!
//! # Growth after the last flight
//!
//! quinn grows the window only while more data is waiting. A write that recurs would therefore never
//! fit into one flight, and always cost an extra round trip. Like Linux's TCP, we let slow start
//! continue until the window is twice the largest flight.
//!
//! # Slow start after a pause
//!
//! Each lost gossip packet shrinks the window, and gossip is too small to grow it again, so an old
//! outage would slow down the next large write, however much later it comes. Once a connection has
//! neither lost a packet nor filled its window for a while, we return to slow start, with at least
//! the initial window. A new connection would start the same way.
//!
//! RFC 9002, section 7.8, forbids growing an underutilized window, and has no such restart. RFC 7661
//! also regards an unused window as outdated, but only ever reduces it. We apply that reasoning to a
//! window that is smaller than the initial one. In return, a link that really is slow is probed
//! again after each pause, within the limits of rule T9.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::Connection;
use quinn::congestion::{Controller, ControllerFactory, ControllerMetrics, CubicConfig};
use quinn_proto::RttEstimator;

use crate::acknowledgements::Acknowledgements;

/// The initial congestion window, in packets.
const INITIAL_PACKETS: u64 = 32;

/// The size of the first window, whose losses are ignored, in packets.
const LENIENT_PACKETS: u64 = 10;

/// A connection returns to slow start after this time without congestion, plus
/// `RESTART_ROUND_TRIPS`. With a single second, lossy links were measured to be about as fast, but
/// a series of large writes over a slow link took longer.
const RESTART_AFTER: Duration = Duration::from_secs(3);

/// A transfer can pause for a few round trips while it waits for credit, and must keep its window.
const RESTART_ROUND_TRIPS: u32 = 4;

/// Creates the controllers of one connection, which gets a new one whenever its peer moves.
#[derive(Debug, Default)]
pub(crate) struct Congestion {
    acknowledgements: Arc<Acknowledgements>,
}

impl ControllerFactory for Congestion {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(LenientCubic {
            first_window_left: LENIENT_PACKETS * u64::from(mtu),
            first_window_until: now,
            acknowledgements: Arc::clone(&self.acknowledgements),
            min_round_trip: Duration::MAX,
            latest_round_trip: Duration::ZERO,
            in_flight: 0,
            largest_flight: 0,
            congested_at: now,
            round_trip: Duration::ZERO,
            mtu,
            cubic: slow_start(now, mtu, 0),
        })
    }
}

/// Returns a controller in slow start, with the initial window or `window`, whichever is larger.
fn slow_start(now: Instant, mtu: u16, window: u64) -> Box<dyn Controller> {
    let mut config = CubicConfig::default();
    config.initial_window(window.max(INITIAL_PACKETS * u64::from(mtu)));
    Arc::new(config).build(now, mtu)
}

/// Wraps Cubic. It can ignore losses in the first window, because every connection may send that
/// window regardless of congestion.
struct LenientCubic {
    cubic: Box<dyn Controller>,
    /// Bytes of the first window that are not sent yet.
    first_window_left: u64,
    /// When the latest packet of the first window was sent.
    first_window_until: Instant,
    acknowledgements: Arc<Acknowledgements>,
    min_round_trip: Duration,
    /// The round trip of the last packet that quinn has reported, which is the newest of an
    /// acknowledgement. Older ones also look late if an earlier acknowledgement was lost.
    latest_round_trip: Duration,
    /// The number of unacknowledged bytes.
    in_flight: u64,
    /// The maximum of `in_flight` since the last congestion event.
    largest_flight: u64,
    /// When a packet was last lost, or data was last waiting for the window.
    congested_at: Instant,
    /// The latest estimate of the round-trip time.
    round_trip: Duration,
    mtu: u16,
}

impl LenientCubic {
    /// Returns the window at which slow start ends, or `None` if nothing has been lost since it began.
    fn threshold(&self) -> Option<u64> {
        self.metrics().ssthresh.filter(|threshold| *threshold < u64::MAX)
    }

    /// Returns whether slow start continues although no more data is waiting.
    fn may_grow(&self) -> bool {
        let threshold = self.threshold().unwrap_or(u64::MAX);
        self.window() < threshold.min(self.largest_flight.saturating_mul(2))
    }

    /// Returns whether the window is the result of congestion that is long past.
    fn is_outdated(&self, now: Instant) -> bool {
        let pause = RESTART_AFTER + self.round_trip * RESTART_ROUND_TRIPS;
        let has_paused = now.saturating_duration_since(self.congested_at) > pause;
        // During an outage, no loss is detected, but the window stays full.
        let is_underutilized = self.in_flight < self.window() / 2;

        has_paused && is_underutilized && self.threshold().is_some()
    }
}

/// Returns what the controllers of a connection share. This clones the controller, so call it once.
pub(crate) fn acknowledgements(connection: &Connection) -> Arc<Acknowledgements> {
    let controller = connection.congestion_state().into_any().downcast::<LenientCubic>();
    controller.map(|cubic| cubic.acknowledgements).unwrap_or_default()
}

impl Controller for LenientCubic {
    fn on_sent(&mut self, now: Instant, bytes: u64, packet: u64) {
        if self.first_window_left > 0 {
            self.first_window_left = self.first_window_left.saturating_sub(bytes);
            self.first_window_until = now;
        }

        if self.is_outdated(now) {
            self.cubic = slow_start(now, self.mtu, self.window());
        }

        self.in_flight = self.in_flight.saturating_add(bytes);
        self.largest_flight = self.largest_flight.max(self.in_flight);
        self.cubic.on_sent(now, bytes, packet);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        if is_persistent || sent > self.first_window_until {
            self.largest_flight = 0;
            self.congested_at = now;
            self.cubic.on_congestion_event(now, sent, is_persistent, lost);
        }
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, idle: bool, rtt: &RttEstimator) {
        self.latest_round_trip = now.saturating_duration_since(sent);
        self.min_round_trip = self.min_round_trip.min(self.latest_round_trip);

        self.round_trip = rtt.get();
        if !idle {
            self.congested_at = now;
        }

        let idle = idle && !self.may_grow();
        self.cubic.on_ack(now, sent, bytes, idle, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, idle: bool, largest: Option<u64>) {
        self.acknowledgements.record(self.latest_round_trip, self.min_round_trip);

        self.in_flight = in_flight;
        self.cubic.on_end_acks(now, in_flight, idle, largest);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn metrics(&self) -> ControllerMetrics {
        self.cubic.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        let acknowledgements = Arc::clone(&self.acknowledgements);
        Box::new(LenientCubic { cubic: self.cubic.clone_box(), acknowledgements, ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_of_32_kib_fits_in_the_initial_window() {
        let controller = Arc::new(Congestion::default()).build(Instant::now(), 1_200);
        assert!(controller.window() > 34 << 10);
    }

    #[test]
    fn only_a_loss_after_the_first_window_reduces_it() {
        let (first, later) = (Instant::now(), Instant::now() + Duration::from_secs(1));
        let mut controller = Arc::new(Congestion::default()).build(first, 1_200);
        let window = controller.window();
        controller.on_sent(first, 10 * 1_200, 9);
        controller.on_sent(later, 1_200, 10);
        controller.on_congestion_event(later, first, false, 1_200);
        assert_eq!(controller.window(), window);
        controller.on_congestion_event(later, later, false, 1_200);
        assert!(controller.window() < window);
    }

    /// Returns a controller whose window a loss at `at` has reduced to the minimum.
    fn after_outage(at: Instant) -> Box<dyn Controller> {
        let mut controller = Arc::new(Congestion::default()).build(at, 1_200);
        controller.on_congestion_event(at, at, true, 1_200);
        assert_eq!(controller.window(), 2_400);
        controller
    }

    #[test]
    fn the_window_is_restored_only_after_a_pause() {
        let lost_at = Instant::now();
        let mut controller = after_outage(lost_at);

        controller.on_sent(lost_at + RESTART_AFTER, 100, 1);
        assert_eq!(controller.window(), 2_400);

        controller.on_sent(lost_at + RESTART_AFTER * 2, 100, 2);
        assert_eq!(controller.window(), INITIAL_PACKETS * 1_200);
    }

    #[test]
    fn a_window_that_stays_full_is_not_restored() {
        let lost_at = Instant::now();
        let mut controller = after_outage(lost_at);

        controller.on_sent(lost_at, 2_400, 1);
        controller.on_sent(lost_at + RESTART_AFTER * 2, 100, 2);

        assert_eq!(controller.window(), 2_400);
    }
}
