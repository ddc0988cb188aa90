//! Tells the log and the service manager how the node is doing.

use std::collections::BTreeSet;
use std::time::Duration;

use chitchat::ChitchatHandle;
use chitchat_admin::api::{Level, NodeCondition, ProblemKind};
use chitchat_admin::{Access, Admin};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};

use super::service;
use crate::output::printable;

/// How long after its start the process counts as started at the latest. systemd waits 90 s.
pub(super) const MAX_START: Duration = Duration::from_secs(75);
/// Time between two looks while the node starts, and after that.
const STARTING_INTERVAL: Duration = Duration::from_millis(100);
const INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Reporter {
    pub(super) node: ChitchatHandle,
    pub(super) admin: Admin,
    pub(super) access: Access,
    /// Why the last reload has failed, in whole or in part.
    pub(super) reload_error: watch::Receiver<Option<String>>,
}

impl Reporter {
    /// Signals `started` when the node has the state of its seeds, when it is clear that it cannot, or at the
    /// deadline.
    pub(super) async fn run(mut self, started: oneshot::Sender<()>, deadline: Instant) {
        let mut started = Some(started);
        let mut has_joined = false;
        let mut logged = BTreeSet::new();
        let mut last_status = String::new();

        loop {
            let condition = self.admin.condition(&self.access);
            logged = log_changes(&condition, &logged);
            let status = status(&condition, self.reload_error.borrow_and_update().as_deref());
            if status != last_status {
                service::status(&status);
                last_status = status;
            }

            let has_started =
                self.node.is_ready() || condition.caught_up || cannot_join(&condition);
            let is_start_over = has_started || Instant::now() >= deadline;
            if is_start_over && let Some(started) = started.take() {
                // The agent may be stopping.
                let _ = started.send(());
            }

            tokio::select! {
                () = sleep(if started.is_some() { STARTING_INTERVAL } else { INTERVAL }) => {}
                Ok(_) = self.node.joined(), if !has_joined => has_joined = true,
                Ok(()) = self.node.synced(), if !condition.caught_up => {}
                Ok(()) = self.reload_error.changed() => {}
            }
        }
    }
}

fn cannot_join(condition: &NodeCondition) -> bool {
    use ProblemKind::{Configuration, Credentials, Limits, Storage, Unresolved};

    let mut faults = condition.problems.iter().filter(|problem| problem.level == Level::Bad);
    faults.any(|fault| {
        !matches!(fault.kind, Configuration | Credentials | Limits | Storage | Unresolved)
    })
}

/// Logs each kind of fault when it begins and when it ends. Returns the present ones.
fn log_changes(condition: &NodeCondition, logged: &BTreeSet<ProblemKind>) -> BTreeSet<ProblemKind> {
    let mut present = BTreeSet::new();
    for problem in &condition.problems {
        let is_fault = match problem.kind {
            // To stop is no fault of an agent.
            ProblemKind::Stopped => false,
            // Files that are replaced one by one do not match in between. The library logs it if
            // that lasts.
            ProblemKind::Credentials => false,
            // The library logs when it begins and ends.
            ProblemKind::Unresolved => false,
            // Unlike the other warnings, this is no part of a normal start.
            ProblemKind::Stale => true,
            _ => problem.level == Level::Bad,
        };
        let is_new = is_fault && present.insert(problem.kind) && !logged.contains(&problem.kind);
        let is_logged_by_library = problem.kind == ProblemKind::Stale;
        if is_new && !is_logged_by_library {
            tracing::warn!(ready = condition.ready, "{}", printable(&problem.to_string()));
        }
    }
    for kind in logged.difference(&present) {
        tracing::info!(?kind, ready = condition.ready, "a problem of this node is over");
    }
    present
}

fn status(condition: &NodeCondition, reload_error: Option<&str>) -> String {
    let ready = if condition.ready { "ready" } else { "not ready" };
    // That problem lags behind reloads by seconds, and could contradict their outcome.
    let problem =
        condition.problems.iter().find(|problem| problem.kind != ProblemKind::Configuration);
    let problem = problem.map(|problem| format!(": {problem}"));
    let reload = reload_error.map(|error| format!("; the last reload failed: {error}"));
    printable(&format!("{ready}{}{}", problem.unwrap_or_default(), reload.unwrap_or_default()))
}
