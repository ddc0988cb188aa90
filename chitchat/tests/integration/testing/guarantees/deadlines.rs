//! Each verdict has a deadline, which follows from what the test has done.

use std::time::Duration;

use chitchat::NodeStatus;

use super::harness::{DETECTION, Harness, Run};
use super::leaves::LONGEST_LEAVE;
use super::schedule::{Links, Port};

pub(super) const INTERVAL: Duration = Duration::from_millis(500);
/// The default of `shared_silence_grace_period`.
const SHARED_SILENCE: Duration = Duration::from_secs(7);
/// The default of `max_interval`: a longer stall counts as this in a member's statistics.
const LONGEST_STALL: Duration = Duration::from_secs(10);
/// Four round trips over [`Links::Long`].
const LONG_HANDSHAKE: Duration = Duration::from_millis(2_400);

impl Harness<'_> {
    /// The timeout of a new node, and its probe. Loss and delay lengthen both.
    pub(super) fn plain_timeout(&self) -> Duration {
        let is_steady = self.schedule.links == Links::Local && !self.schedule.is_lossy;
        INTERVAL * if is_steady { 8 } else { 14 }
    }

    /// No node shows an ended run as alive after its deadline.
    pub(super) fn check_deadlines(&self) -> Result<(), String> {
        for observer in self.running() {
            for state in observer.node.snapshot().with_status(NodeStatus::Alive) {
                let run = self.run_of(state.id());
                let taken = self.now().saturating_sub(run.ended_at);
                if taken <= self.plain_timeout() {
                    continue;
                }
                let delays = self.allowed_delays(observer, run);
                if taken
                    > self.plain_timeout() + delays.iter().map(|(_, delay)| delay).sum::<Duration>()
                {
                    return Err(format!(
                        "a verdict is late: on {} at node-{}, after {taken:?}, with {delays:?}",
                        state.id(),
                        observer.host
                    ));
                }
            }
        }
        Ok(())
    }

    /// What may delay a verdict on an ended run beyond the plain timeout, and by how much.
    pub(super) fn allowed_delays(
        &self,
        observer: &Run,
        run: &Run,
    ) -> [(&'static str, Duration); 5] {
        let own_pauses = self.faults.pauses(observer.host, run.ended_at..self.now());
        let own_pauses = own_pauses.into_iter().map(|pause| pause + INTERVAL).sum();

        let lately = run.ended_at.saturating_sub(DETECTION)..self.now();
        let is_silent_too = |other: &Run| {
            let is_other = other.host != run.host && other.host != observer.host;
            let may_be_silent = other.port == Port::Silent || self.is_replaced(other);
            let has_ended = lately.contains(&other.ended_at) && may_be_silent;
            is_other && (has_ended || !self.faults.pauses(other.host, lately.clone()).is_empty())
        };
        let is_shared = self.faults.has_cut(&lately) || self.runs.iter().any(is_silent_too);

        let stall = self.faults.time_apart(observer.host, run.host, run.stay.start..run.ended_at);
        let lacked_writes = !run.holders_at_end.contains(&observer.node.id());
        let last_writes = LONGEST_LEAVE.min(self.transfer_time() * 2);
        let is_dial_long = self.schedule.has_connections && self.schedule.links == Links::Long;
        [
            ("a verdict may wait: its node was paused", own_pauses),
            ("a verdict may wait: the probe has to dial", LONG_HANDSHAKE * u32::from(is_dial_long)),
            ("a verdict may wait: the silence is shared", SHARED_SILENCE * u32::from(is_shared)),
            ("a verdict may wait: the member has stalled before", stall.min(LONGEST_STALL) * 2),
            (
                "a verdict may wait: last writes were missing",
                last_writes * u32::from(lacked_writes),
            ),
        ]
    }
}
