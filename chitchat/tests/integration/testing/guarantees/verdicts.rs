//! A node is reported as failed only if it has failed, or the network has hidden it.

use super::leaves::LONGEST_LEAVE;
use super::reader::Failure;
use super::stage::{DETECTION, Run, Stage};

impl Stage<'_> {
    /// The node on `host` has just reported a run as failed.
    pub(super) fn check_verdict(&self, host: usize, failure: &Failure) -> Result<(), String> {
        let Failure { id, is_hearsay } = failure;
        let run = self.runs.iter().find(|run| run.node.id() == *id).expect("it has run");
        let health = self.cluster.node(host).node_health(&*id.node_id).ok().flatten();
        let lately = self.now().saturating_sub(DETECTION)..self.now();
        let is_clear = |other: &Run| match is_hearsay {
            true => self.troubles.is_calm(&lately),
            false => self.troubles.is_clear(host, other.host, &lately),
        };
        if run.is_running() && health.is_some_and(|health| health.port_closed) {
            return Err(format!("dead by a refusal while it runs: {id} at node-{host}"));
        }
        if run.is_running() && is_clear(run) {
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
        if is_clear(run) && leave.holders.iter().any(can_tell) && is_in_time {
            return Err(format!("a leave was taken for a crash: of {id} at node-{host}"));
        }
        Ok(())
    }
}
