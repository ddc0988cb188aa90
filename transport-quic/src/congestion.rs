//! Cubic, which does not take the losses of a handshake for congestion.
//!
//! quinn drops a packet that overtakes the one with its keys. Cubic would then end its slow start at
//! the first window, and a transfer over a long link would take ten seconds to reach its speed.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn::congestion::{Controller, ControllerFactory, ControllerMetrics, CubicConfig};
use quinn_proto::RttEstimator;

/// Creates the controller of each connection.
#[derive(Debug, Default)]
pub(crate) struct Congestion(Arc<CubicConfig>);

impl ControllerFactory for Congestion {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Arc::clone(&self.0).build(now, mtu);
        Box::new(Lenient { unsent: cubic.initial_window(), first_window_until: now, cubic })
    }
}

/// Ignores losses within the first window, which every connection may send in any case.
struct Lenient {
    cubic: Box<dyn Controller>,
    /// Bytes that are left of the first window.
    unsent: u64,
    /// When its last packet so far was sent.
    first_window_until: Instant,
}

impl Controller for Lenient {
    fn on_sent(&mut self, now: Instant, bytes: u64, packet: u64) {
        if self.unsent > 0 {
            (self.unsent, self.first_window_until) = (self.unsent.saturating_sub(bytes), now);
        }
        self.cubic.on_sent(now, bytes, packet);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        if is_persistent || sent > self.first_window_until {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost);
        }
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, idle: bool, rtt: &RttEstimator) {
        self.cubic.on_ack(now, sent, bytes, idle, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, idle: bool, largest: Option<u64>) {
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
        Box::new(Lenient { cubic: self.cubic.clone_box(), ..*self })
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
    fn only_a_loss_after_the_first_window_reduces_it() {
        let (first, later) = (Instant::now(), Instant::now() + Duration::from_secs(1));
        let mut controller = Arc::new(Congestion::default()).build(first, 1_200);
        let window = controller.window();
        controller.on_sent(first, window, 9);
        controller.on_sent(later, 1_200, 10);
        controller.on_congestion_event(later, first, false, 1_200);
        assert_eq!(controller.window(), window);
        controller.on_congestion_event(later, later, false, 1_200);
        assert!(controller.window() < window);
    }
}
