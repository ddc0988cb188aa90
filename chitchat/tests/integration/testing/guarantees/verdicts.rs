//! A node is reported as failed only if it has failed, or the network has hidden it. One that has
//! ended is not shown as alive again.

use super::deadlines::INTERVAL;
use super::harness::{DETECTION, Harness, Run};
use super::leaves::LONGEST_LEAVE;
use super::reader::{Appearance, Failure};

impl Harness<'_> {
    /// The node on `host` has just begun to show a run as alive.
    pub(super) fn check_appearance(
        &self,
        host: usize,
        appearance: &Appearance,
    ) -> Result<(), String> {
        let (Appearance::Joined(id) | Appearance::Recovered(id)) = appearance;
        let run = self.run_of(id);
        if run.is_running() {
            return Ok(());
        }
        let observer = self.run_of(&self.cluster.node(host).id());
        let is_recent = observer.stay.start < run.ended_at + self.plain_timeout();
        let is_exempt = match appearance {
            Appearance::Joined(_) => self
                .exemptions
                .count("an ended node joins: its last heartbeat was recent", is_recent),
            Appearance::Recovered(_) => {
                // The verdict was then about the network, and the last heartbeats correct it.
                let before_end =
                    run.ended_at.saturating_sub(self.plain_timeout())..run.ended_at + INTERVAL;
                // A node that started around that time has its verdict from any of its peers.
                let was_hidden = match is_recent && observer.stay.start > before_end.start {
                    true => !self.faults.is_calm(&before_end),
                    false => !self.faults.is_clear(host, run.host, &before_end),
                };
                self.exemptions
                    .count("an ended node recovers: it was hidden at its end", was_hidden)
            }
        };
        if is_exempt {
            return Ok(());
        }
        let ago = self.now() - run.ended_at;
        Err(format!("shown as alive again: {id} at node-{host}, {ago:?} after its end"))
    }

    /// The node on `host` has just reported a run as failed.
    pub(super) fn check_verdict(&self, host: usize, failure: &Failure) -> Result<(), String> {
        let Failure { id, is_hearsay } = failure;
        let run = self.run_of(id);
        if !run.is_running() {
            let observer = self.run_of(&self.cluster.node(host).id());
            for (exemption, delay) in self.allowed_delays(observer, run) {
                self.exemptions.count(exemption, !delay.is_zero());
            }
        }
        let health = self.cluster.node(host).node_health(&*id.node_id).ok().flatten();
        let lately = self.now().saturating_sub(DETECTION)..self.now();
        let is_clear = |other: &Run| match is_hearsay {
            true => self.faults.is_calm(&lately),
            false => self.faults.is_clear(host, other.host, &lately),
        };
        if run.is_running() && health.is_some_and(|health| health.port_closed) {
            return Err(format!("dead by a refusal while it runs: {id} at node-{host}"));
        }
        if run.is_running()
            && !self.exemptions.count("a running node is dead: it was hidden", !is_clear(run))
        {
            return Err(format!("dead while it answers: {id} at node-{host}"));
        }
        let Some(leave) = run.leave.as_ref().filter(|leave| leave.is_confirmed()) else {
            return Ok(());
        };
        let since_end = run.ended_at..self.now();
        let can_tell = |holder: &usize| {
            let holder = &self.runs[*holder];
            holder.stays(&since_end) && is_clear(holder)
        };
        let is_in_time = since_end.end.saturating_sub(since_end.start) < LONGEST_LEAVE;
        let is_hidden = !(is_clear(run) && leave.holders.iter().any(can_tell) && is_in_time);
        if !self.exemptions.count("a leave is taken for a crash: it was hidden", is_hidden) {
            return Err(format!("a leave was taken for a crash: of {id} at node-{host}"));
        }
        Ok(())
    }
}
