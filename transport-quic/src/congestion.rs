//! Cubic congestion control, with three adjustments for short transfers.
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

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn::Connection;
use quinn::congestion::{Controller, ControllerFactory, ControllerMetrics, CubicConfig};
use quinn_proto::RttEstimator;

/// The initial congestion window, in packets.
const INITIAL_PACKETS: u64 = 32;

/// The size of the first window, whose losses are ignored, in packets.
const LENIENT_PACKETS: u64 = 10;

/// Creates the controller of each connection.
#[derive(Debug, Default)]
pub(crate) struct Congestion(CubicConfig);

impl ControllerFactory for Congestion {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let mut config = self.0.clone();
        config.initial_window(INITIAL_PACKETS * u64::from(mtu));
        let cubic = Arc::new(config).build(now, mtu);

        Box::new(LenientCubic {
            first_window_left: LENIENT_PACKETS * u64::from(mtu),
            first_window_until: now,
            acknowledgements: 0,
            in_flight: 0,
            largest_flight: 0,
            cubic,
        })
    }
}

/// Wraps Cubic. It can ignore losses in the first window, because every connection may send that
/// window regardless of congestion.
struct LenientCubic {
    cubic: Box<dyn Controller>,
    /// Bytes of the first window that are not sent yet.
    first_window_left: u64,
    /// When the latest packet of the first window was sent.
    first_window_until: Instant,
    /// The counter behind [`acknowledgements`].
    acknowledgements: u64,
    /// The number of unacknowledged bytes.
    in_flight: u64,
    /// The maximum of `in_flight` since the last congestion event.
    largest_flight: u64,
}

impl LenientCubic {
    /// Returns whether slow start continues although no more data is waiting.
    fn may_grow(&self) -> bool {
        let threshold = self.metrics().ssthresh.unwrap_or(u64::MAX);
        self.window() < threshold.min(self.largest_flight.saturating_mul(2))
    }
}

/// Returns a number that changes whenever the peer acknowledges a packet for the first time.
///
/// quinn tells only the controller. Its statistics also count repeated ACK frames, which keep
/// arriving while all our packets are lost.
pub(crate) fn acknowledgements(connection: &Connection) -> u64 {
    let controller = connection.congestion_state().into_any();
    controller.downcast_ref::<LenientCubic>().map_or(0, |cubic| cubic.acknowledgements)
}

impl Controller for LenientCubic {
    fn on_sent(&mut self, now: Instant, bytes: u64, packet: u64) {
        if self.first_window_left > 0 {
            self.first_window_left = self.first_window_left.saturating_sub(bytes);
            self.first_window_until = now;
        }

        self.in_flight = self.in_flight.saturating_add(bytes);
        self.largest_flight = self.largest_flight.max(self.in_flight);
        self.cubic.on_sent(now, bytes, packet);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        if is_persistent || sent > self.first_window_until {
            self.largest_flight = 0;
            self.cubic.on_congestion_event(now, sent, is_persistent, lost);
        }
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, idle: bool, rtt: &RttEstimator) {
        let idle = idle && !self.may_grow();
        self.cubic.on_ack(now, sent, bytes, idle, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, idle: bool, largest: Option<u64>) {
        self.acknowledgements += 1;
        self.in_flight = in_flight;
        self.cubic.on_end_acks(now, in_flight, idle, largest);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn metrics(&self) -> ControllerMetrics {
        self.cubic.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(LenientCubic { cubic: self.cubic.clone_box(), ..*self })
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
    use std::time::Duration;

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
}
