//! The usual silence: the time between two new heartbeats of a member, as this node sees them now.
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

/// The usual silence is at least this many intervals, so that heartbeats that a peer invents cannot
/// shorten the timeouts of other members.
const MIN_SILENCE: f32 = 2.0;

/// The usual silence on a steady network with a hundred members, in intervals. A node that has just
/// started assumes it. With less, it would mark members dead that it has heard of through others
/// only.
pub(super) const STEADY_SILENCE: f32 = 4.0;

/// Maximum number of samples per round. More would take memory and not change the percentile.
const MAX_SILENCES: usize = 10_000;

#[derive(Clone, Debug)]
pub(crate) struct Silences {
    /// Silences that ended since the last round, in seconds.
    ended: Vec<f32>,
    /// Seconds.
    usual: f32,
    /// Seconds.
    least: f32,
}

impl Silences {
    pub(crate) fn new(interval: Duration) -> Silences {
        let interval = interval.as_secs_f32();
        Silences {
            ended: Vec::new(),
            usual: STEADY_SILENCE * interval,
            least: MIN_SILENCE * interval,
        }
    }

    /// A live member was heard again after this time.
    pub(crate) fn record(&mut self, silence: Duration) {
        if self.ended.len() < MAX_SILENCES {
            self.ended.push(silence.as_secs_f32());
        }
    }

    /// Called once per round. The usual silence rises at once and falls slowly.
    pub(crate) fn update(&mut self) {
        let Some(last) = self.ended.len().checked_sub(1) else { return };
        let index = last - last / OUTLIER_ONE_IN;
        let (_, current, _) = self.ended.select_nth_unstable_by(index, f32::total_cmp);
        let current = current.max(self.least);
        self.usual = current + (self.usual - current).max(0.0) * (-1.0 / DECAY_ROUNDS).exp();
        self.ended.clear();
    }

    /// In seconds.
    pub(crate) fn usual(&self) -> f32 {
        self.usual
    }
}
