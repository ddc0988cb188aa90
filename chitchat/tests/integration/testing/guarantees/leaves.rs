//! A leave ends in time, tells the truth, and takes every write along.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chitchat::{ChitchatHandle, ChitchatId, LeaveOutcome, NodeStatus};

use super::harness::{Harness, PACE, Run, SEEDS, version_at};
use super::schedule::Port;

/// The limit of a leave.
pub(super) const LONGEST_LEAVE: Duration = Duration::from_secs(15);
/// How long a leave waits for peers that are silent.
const SILENCE: Duration = Duration::from_secs(3);

pub(super) struct Leave {
    port: Port,
    outcome: Arc<OnceLock<LeaveOutcome>>,
    /// The nodes that it knew when it began.
    known: Vec<ChitchatId>,
    /// The runs that had all of its log when it ended, by their index.
    pub(super) holders: Vec<usize>,
}

impl Leave {
    pub(super) fn is_confirmed(&self) -> bool {
        self.outcome.get().is_some_and(|outcome| outcome.confirmed > 0)
    }
}

impl Harness<'_> {
    pub(super) fn begin_leave(&mut self, host: usize, port: Port) {
        let (node, now) = (self.cluster.app(host).node.clone(), self.now());
        let (handle, outcome) = (node.handle().clone(), Arc::new(OnceLock::new()));
        let known = handle.snapshot().nodes().map(|state| state.id().clone()).collect();
        let run = self.run_on(host);
        run.stay.end = now;
        run.leave = Some(Leave { port, outcome: Arc::clone(&outcome), known, holders: Vec::new() });
        node.spawn(async move {
            let left = handle.leave().await.expect("it runs");
            handle.shutdown().await.expect("it runs");
            outcome.get_or_init(|| left);
        });
    }

    /// Checks the leave of a host's node, and ends the process once the leave has ended.
    pub(super) fn check_leave(&mut self, host: usize) -> Result<(), String> {
        let run = self.running().find(|run| run.host == host).expect("it runs");
        let Some(leave) = &run.leave else { return Ok(()) };
        let (id, time) = (run.node.id(), run.stay.end..self.now());
        let (took, needs) = (time.end - time.start, SILENCE + self.transfer_time());
        let Some(outcome) = leave.outcome.get() else {
            // Its uplink serves several witnesses, so one transfer is only an estimate.
            let calm_limit = needs + self.transfer_time() / 2;
            // Without any witness, it waits until its peers are marked dead.
            let has_witness = self.running().any(|other| other.host != host);
            let is_prompt = has_witness && self.faults.is_calm(&time);
            let limit = if is_prompt { calm_limit } else { LONGEST_LEAVE };
            if took > limit.min(LONGEST_LEAVE) + PACE {
                return Err(format!("a leave does not end: of {id}, after {took:?}"));
            }
            return Ok(());
        };
        let holds = |other: &Run| other.host != host && self.has_all(&other.node, &id);
        let holders: Vec<_> = (0..self.runs.len()).filter(|at| holds(&self.runs[*at])).collect();
        let is_forgotten = self.exemptions.count("leave: the node is forgotten", run.is_forgotten);
        self.exemptions.count("leave: a cut or pause may delay it", !self.faults.is_calm(&time));
        if holders.len() < outcome.confirmed && !is_forgotten {
            return Err(format!("a leave claims too much: {outcome:?} of {id}"));
        }
        // A node can reach the seeds and the nodes that it knows.
        let could_confirm = |other: &&Run| {
            (other.host < SEEDS.len() && leave.known.len() == 1
                || leave.known.contains(&other.node.id()))
                && other.stays(&time)
                && self.faults.is_clear(host, other.host, &time)
        };
        let is_too_much = took >= LONGEST_LEAVE && needs > LONGEST_LEAVE;
        let witness = self.runs.iter().find(could_confirm);
        self.exemptions.count("leave: no witness is within reach", witness.is_none());
        if let Some(other) = witness
            && !self.exemptions.count("leave: the states are too large for the link", is_too_much)
            && outcome.confirmed == 0
        {
            let other = other.node.id();
            return Err(format!("a leave gave up: of {id}, after {took:?}, beside {other}"));
        }
        let port = leave.port;
        self.run_on(host).leave.as_mut().expect("it leaves").holders = holders;
        self.end(host, port);
        Ok(())
    }

    /// Once the cluster has settled: all have a confirmed leave and the writes before it, unless
    /// each node that had them is gone too, with a crash or without a confirmation of its own.
    pub(super) fn check_arrival(&self, run: &Run) -> Result<(), String> {
        let id = run.node.id();
        if run.leave.is_none()
            || self.exemptions.count("last writes: not passed on", !self.is_passed_on(run))
            || self.exemptions.count("last writes: the node is forgotten", run.is_forgotten)
            || self.exemptions.count("last writes: the node has restarted", self.is_replaced(run))
        {
            return Ok(());
        }
        match self.running().find(|other| !self.has_all(&other.node, &id)) {
            Some(other) => Err(format!("a leave was lost: of {id}, at node-{}", other.host)),
            None => Ok(()),
        }
    }

    /// Whether a run has left with confirmations, and so has each holder of its log that is gone
    /// since, unless another holder still runs.
    fn is_passed_on(&self, run: &Run) -> bool {
        let Some(leave) = run.leave.as_ref().filter(|leave| leave.is_confirmed()) else {
            return false;
        };
        let holders = || leave.holders.iter().map(|index| &self.runs[*index]);
        let mut later = holders().filter(|holder| holder.stay.end > run.stay.end);
        holders().any(Run::is_running) || later.all(|holder| self.is_passed_on(holder))
    }

    /// Whether a node has the leave of another one, and all writes before it.
    fn has_all(&self, node: &ChitchatHandle, id: &ChitchatId) -> bool {
        let snapshot = node.snapshot();
        snapshot.with_status(NodeStatus::Left).any(|state| state.id() == id)
            && version_at(&snapshot, id) > Some(self.models[id].version())
    }
}
