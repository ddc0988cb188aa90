//! Statistics of one peer's heartbeats: a mean and a variance in 12 bytes.

use std::time::Duration;

/// Exponentially weighted mean and variance of the time between heartbeats (Welford's update with a
/// constant weight; Finch, "Incremental calculation of weighted mean and variance", 2009).
#[derive(Clone, Copy, Debug)]
pub(crate) struct ArrivalStats {
    /// Seconds.
    mean: f32,
    /// Seconds squared.
    variance: f32,
    samples: u8,
    /// Normal samples since the last outage.
    normal_streak: u8,
}

/// After this many normal samples, an unusual one is treated as an outage, and not as the peer's
/// new rhythm.
const STEADY_SAMPLES: u8 = 16;

/// The weight of a new sample never falls below this, so that the statistics keep adapting.
const MIN_WEIGHT: f32 = 1.0 / 32.0;

/// The first sample has the weight 1/5, the next 1/6, and so on (rule D3).
const FIRST_WEIGHT_DIVISOR: f32 = 5.0;

impl ArrivalStats {
    /// Initial estimate for a new peer: two intervals on average. With more, joining nodes would
    /// show dead ones as alive.
    pub(crate) fn prior(interval: Duration) -> ArrivalStats {
        let interval = interval.as_secs_f32();
        ArrivalStats {
            mean: 2.0 * interval,
            variance: (interval / 2.0).powi(2),
            samples: 0,
            normal_streak: 0,
        }
    }

    /// Adds a sample. Early samples have more weight, so that the initial estimate is soon
    /// replaced. An outage counts as no more than `outage_limit` seconds. Otherwise the next death
    /// would be detected late. A silence that other members have shared is an outage in any case.
    pub(crate) fn sample(&mut self, interval: Duration, outage_limit: f32, is_shared: bool) {
        let interval = interval.as_secs_f32();
        let is_normal = interval <= outage_limit;
        let interval = if is_shared || self.normal_streak >= STEADY_SAMPLES {
            interval.min(outage_limit)
        } else {
            interval
        };
        self.normal_streak = if is_normal { self.normal_streak.saturating_add(1) } else { 0 };
        let weight = MIN_WEIGHT.max(1.0 / (f32::from(self.samples) + FIRST_WEIGHT_DIVISOR));
        let difference = interval - self.mean;
        let increment = weight * difference;
        self.mean += increment;
        self.variance = (1.0 - weight) * (self.variance + difference * increment);
        self.samples = self.samples.saturating_add(1);
    }

    /// Seconds.
    pub(crate) fn mean(&self) -> f32 {
        self.mean
    }

    /// Seconds.
    pub(crate) fn deviation(&self) -> f32 {
        self.variance.max(0.0).sqrt()
    }
}
