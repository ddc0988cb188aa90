//! The model of a link: its bandwidth, queue, delay, reordering and loss.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use crate::codel::Codel;

/// The size of the largest datagram, in bytes.
const MTU: usize = 1_500;

/// The properties of one direction of a link.
#[derive(Clone, Copy, Debug)]
pub struct LinkProfile {
    /// Bits per second. `None` for no limit.
    pub rate: Option<u64>,
    /// One-way delay.
    pub delay: Duration,
    /// Each datagram is delayed by up to this much more, so that later ones overtake it.
    pub jitter: Duration,
    /// Bytes that can wait for the link. More are dropped.
    pub buffer: usize,
    /// Bytes that pass without waiting after an idle period, as with a token bucket.
    pub burst: usize,
    /// Fraction of datagrams that are lost, from 0 to 1.
    pub loss: f64,
    /// Whether the queue drops datagrams early, with CoDel.
    pub has_codel: bool,
}

impl Default for LinkProfile {
    fn default() -> Self {
        Self {
            rate: None,
            delay: Duration::ZERO,
            jitter: Duration::ZERO,
            buffer: 1 << 20,
            burst: 0,
            loss: 0.0,
            has_codel: false,
        }
    }
}

impl LinkProfile {
    /// Returns the time that the link takes to transmit `bytes`.
    #[must_use]
    pub fn transmission(&self, bytes: usize) -> Duration {
        Duration::from_nanos(self.rate.map_or(0, |rate| bytes as u64 * 8_000_000_000 / rate))
    }
}

/// The state of one direction of a link.
#[derive(Debug)]
pub struct Lane {
    rng: SmallRng,
    /// When the last datagram in the queue has been transmitted.
    free_at: Instant,
    codel: Codel,
}

impl Lane {
    /// Creates an idle lane, whose losses and jitter follow from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            rng: SmallRng::seed_from_u64(seed),
            free_at: Instant::now(),
            codel: Codel::default(),
        }
    }

    /// Queues a datagram of `len` bytes. Returns when it arrives, or `None` if it is lost.
    pub fn pass(&mut self, profile: &LinkProfile, len: usize) -> Option<Instant> {
        let now = Instant::now();
        let idle_time = now.saturating_duration_since(self.free_at);
        let start = self.free_at + idle_time.saturating_sub(profile.transmission(profile.burst));

        let wait = start.saturating_duration_since(now);
        if wait > profile.transmission(profile.buffer) {
            return None;
        }
        if profile.has_codel {
            // A queue of one datagram is never too long, however slow the link is.
            let excess = if wait > profile.transmission(MTU) { wait } else { Duration::ZERO };
            let is_dropped = self.codel.drops(now + wait, excess);
            if is_dropped {
                return None;
            }
        }
        let is_lost = self.rng.random_bool(profile.loss);
        if is_lost {
            return None;
        }

        self.free_at = start + profile.transmission(len);
        let delay = profile.delay + profile.jitter.mul_f64(self.rng.random());
        Some(self.free_at.max(now) + delay)
    }
}
