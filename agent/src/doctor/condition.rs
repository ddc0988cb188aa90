//! Reports the node's own verdict on its condition.

use chitchat_admin::api::{self, NodeCondition, ProblemKind};

use super::{Findings, Level};
use crate::client::Client;

/// Returns the kinds of its problems.
pub(super) async fn examine(client: &Client, findings: &mut Findings) -> Vec<ProblemKind> {
    let problems = match client.get("/v1/condition").await {
        Ok(NodeCondition { problems, .. }) => problems,
        Err(error) => {
            let text = format!("cannot read the health status: {error}");
            findings.add(Level::Skipped, "condition", text);
            Vec::new()
        }
    };
    for problem in &problems {
        let subject = match problem.kind {
            ProblemKind::Duplicate => "identity",
            ProblemKind::Clock => "clock",
            ProblemKind::Limits => "limits",
            ProblemKind::Stale => "staleness",
            ProblemKind::Storage => "state",
            ProblemKind::Expired => "certificate",
            ProblemKind::Stopped | ProblemKind::Other => "agent",
            _ => "peers",
        };
        // Whoever asks the doctor has waited long enough for a seed.
        let is_fault = problem.level == api::Level::Bad || problem.kind == ProblemKind::Alone;
        if !findings.has_fault(subject) || problem.kind != ProblemKind::Storage {
            findings.add(if is_fault { Level::Fault } else { Level::Warning }, subject, problem);
        }
    }
    problems.iter().map(|problem| problem.kind).collect()
}
