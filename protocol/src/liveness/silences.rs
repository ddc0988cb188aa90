//! The usual silence: the time between two new heartbeats of a member, as this node sees them now.
//!
//! Packet loss, pauses and the size of the cluster delay the heartbeats of all members alike. All
//! of them together show within one round what a single member would show after a minute.

use std::time::Duration;

/// One silence of this many may be longer than the usual one.
const LONGER: usize = 10;

/// After this many intervals the excess of a long silence counts for a third.
const FADING: f32 = 20.0;

/// The usual silence is at least this many intervals, so that heartbeats that a peer invents do not
/// make the node impatient with others.
const LEAST: f32 = 2.0;

/// The usual silence on a steady network with a hundred members, in intervals. A node that has just
/// started assumes it. With less, it would mark members dead that it has heard of through others
/// only.
pub(super) const CALM_SILENCE: f32 = 4.0;

/// More silences than this in one round say nothing more.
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
        Silences { ended: Vec::new(), usual: CALM_SILENCE * interval, least: LEAST * interval }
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
        let index = last - last / LONGER;
        let (_, present, _) = self.ended.select_nth_unstable_by(index, f32::total_cmp);
        let present = present.max(self.least);
        self.usual = present + (self.usual - present).max(0.0) * (-1.0 / FADING).exp();
        self.ended.clear();
    }

    /// In seconds.
    pub(crate) fn usual(&self) -> f32 {
        self.usual
    }
}
