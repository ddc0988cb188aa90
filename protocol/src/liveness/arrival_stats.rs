//! Running statistics of the time between one member's heartbeats (rule D3).
//!
//! The failure detector derives the member's timeout from them. An *outage* is a sample far above
//! the mean. Its effect is limited, so that it does not delay the detection of the next failure.

use std::time::Duration;

/// Exponentially weighted mean and variance of the time between heartbeats (Welford's update with a
/// constant weight; Finch, "Incremental calculation of weighted mean and variance", 2009).
#[derive(Clone, Copy, Debug)]
pub(crate) struct ArrivalStats {
    /// In seconds.
    mean: f32,
    /// In seconds squared.
    variance: f32,
    /// The number of samples so far, saturating.
    samples: u8,
    /// The number of normal samples since the last outage, saturating.
    normal_streak: u8,
}

/// After this many consecutive normal samples, an unusual one is assumed to be a one-off outage
/// rather than a lasting change.
const STEADY_SAMPLES: u8 = 16;

/// The weight of a new sample never falls below this, so that the statistics keep adapting.
const MIN_WEIGHT: f32 = 1.0 / 32.0;

/// The first sample has the weight 1/5, the next 1/6, and so on (rule D3).
const FIRST_WEIGHT_DIVISOR: f32 = 5.0;

impl ArrivalStats {
    /// Returns the initial estimate for a new member, whose mean is two gossip intervals.
    ///
    /// With a higher mean, joining nodes would list dead members as alive.
    pub(crate) fn prior(interval: Duration) -> ArrivalStats {
        let interval = interval.as_secs_f32();
        ArrivalStats {
            mean: 2.0 * interval,
            variance: (interval / 2.0).powi(2),
            samples: 0,
            normal_streak: 0,
        }
    }

    /// Adds the time between two heartbeats as a sample.
    ///
    /// The sample is capped at `outage_limit` seconds if the member has been steady so far, or if
    /// other members were silent at the same time (`is_shared`).
    pub(crate) fn sample(&mut self, interval: Duration, outage_limit: f32, is_shared: bool) {
        let interval = interval.as_secs_f32();
        let is_normal = interval <= outage_limit;
        let interval = if is_shared || self.normal_streak >= STEADY_SAMPLES {
            interval.min(outage_limit)
        } else {
            interval
        };
        self.normal_streak = if is_normal { self.normal_streak.saturating_add(1) } else { 0 };

        // Early samples weigh more, so that they soon replace the initial estimate.
        let weight = MIN_WEIGHT.max(1.0 / (f32::from(self.samples) + FIRST_WEIGHT_DIVISOR));
        let difference = interval - self.mean;
        let increment = weight * difference;
        self.mean += increment;
        self.variance = (1.0 - weight) * (self.variance + difference * increment);
        self.samples = self.samples.saturating_add(1);
    }

    /// Returns the mean, in seconds.
    pub(crate) fn mean(&self) -> f32 {
        self.mean
    }

    /// Returns the standard deviation, in seconds.
    pub(crate) fn deviation(&self) -> f32 {
        self.variance.max(0.0).sqrt()
    }
}
