//! Reports the node's own verdict on its condition.

use chitchat_admin::api::{self, NodeCondition, ProblemKind};

use super::{Findings, Level};
use crate::agent::WITH_CHANGES;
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

    // The check of the files has found these too.
    let of_files = [ProblemKind::Storage, ProblemKind::Credentials];
    for problem in problems.iter().filter(|problem| of_files.contains(&problem.kind)) {
        findings.0.retain(|finding| {
            let is_same = finding.level == Level::Fault && finding.subject == subject(problem.kind);
            !is_same || finding.text.starts_with(WITH_CHANGES)
        });
    }

    for problem in &problems {
        // Whoever asks the doctor has waited long enough for a seed.
        let is_fault = problem.level == api::Level::Bad || problem.kind == ProblemKind::Alone;
        let level = if is_fault { Level::Fault } else { Level::Warning };
        findings.add(level, subject(problem.kind), problem);
    }
    problems.iter().map(|problem| problem.kind).collect()
}

fn subject(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::Duplicate => "identity",
        ProblemKind::Clock => "clock",
        ProblemKind::Limits => "limits",
        ProblemKind::Stale => "staleness",
        ProblemKind::Storage => "state",
        ProblemKind::Expired | ProblemKind::Credentials => "certificate",
        ProblemKind::Stopped | ProblemKind::Other => "agent",
        _ => "peers",
    }
}
