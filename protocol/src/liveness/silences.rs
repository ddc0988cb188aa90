//! Estimates the *usual silence*: how old a member's heartbeat gets before the next one arrives.
//! All timeouts of the failure detector are based on it (rule D3).
//!
//! Packet loss, pauses and the size of the cluster delay the heartbeats of all members alike. So
//! their samples are pooled: one round of all members shows what a single member would show only
//! after a minute.

use std::time::Duration;

/// One silence in this many may exceed the usual silence, which is thus the 90th percentile.
const OUTLIER_ONE_IN: usize = 10;

/// The time constant with which the usual silence falls: after this many rounds, about a third of
/// its excess is left.
const DECAY_ROUNDS: f32 = 20.0;

/// The minimum usual silence, in intervals. It keeps forged heartbeats from shortening the timeouts
/// of other members.
const MIN_SILENCE: f32 = 2.0;

/// The usual silence on a steady network with a hundred members, in intervals.
///
/// This is the initial estimate. With a lower one, a new node would wrongly mark members dead whose
/// heartbeats it only receives through others.
pub(super) const STEADY_SILENCE: f32 = 4.0;

/// Maximum number of samples per round. More would take memory and not change the percentile.
const MAX_SILENCES: usize = 10_000;

/// The estimate of the usual silence, and the samples for its next update.
#[derive(Clone, Debug)]
pub(crate) struct Silences {
    /// Silences that ended since the last round, in seconds.
    ended: Vec<f32>,
    /// The current estimate, in seconds. It never falls below `min`.
    usual: f32,
    /// [`MIN_SILENCE`] in seconds.
    min: f32,
}

impl Silences {
    pub(crate) fn new(interval: Duration) -> Silences {
        let interval = interval.as_secs_f32();
        Silences {
            ended: Vec::new(),
            usual: STEADY_SILENCE * interval,
            min: MIN_SILENCE * interval,
        }
    }

    /// Records that a live member's next heartbeat arrived after this much silence.
    pub(crate) fn record(&mut self, silence: Duration) {
        if self.ended.len() < MAX_SILENCES {
            self.ended.push(silence.as_secs_f32());
        }
    }

    /// Updates the estimate from this round's samples. It rises immediately, and decays slowly.
    pub(crate) fn update(&mut self) {
        let Some(last) = self.ended.len().checked_sub(1) else { return };
        let index = last - last / OUTLIER_ONE_IN;
        let (_, percentile, _) = self.ended.select_nth_unstable_by(index, f32::total_cmp);
        let current = percentile.max(self.min);

        let excess = (self.usual - current).max(0.0);
        self.usual = current + excess * (-1.0 / DECAY_ROUNDS).exp();
        self.ended.clear();
    }

    /// Returns the usual silence, in seconds.
    pub(crate) fn usual(&self) -> f32 {
        self.usual
    }
}
