//! Reports the node's own verdict on its condition.

use chitchat_admin::api::{self, NodeCondition, Problem, ProblemKind};

use super::{Finding, Findings, Level};
use crate::agent::WITH_CHANGES;
use crate::client::Client;
use crate::state::Inspection;

/// Returns the kinds of its problems. `has_agent_checked` says whether `findings` has the agent's own.
pub(super) async fn examine(
    client: &Client,
    has_agent_checked: bool,
    findings: &mut Findings,
) -> Vec<ProblemKind> {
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
            let is_unusable =
                finding.level == Level::Fault || finding.text.starts_with(Inspection::WRITES_FAIL);
            let is_same = is_unusable && finding.subject == subject(problem.kind);
            !is_same || finding.text.starts_with(WITH_CHANGES)
        });
    }

    for problem in &problems {
        // The agent's lookups for these findings are more recent than those of its node.
        if has_agent_checked && problem.kind == ProblemKind::Unresolved {
            continue;
        }
        if let Some(found) = findings.0.iter_mut().find(|found| has_found(found, problem)) {
            found.text = problem.to_string();
            continue;
        }

        // Whoever asks the doctor has waited long enough for a seed.
        let is_fault = problem.level == api::Level::Bad || problem.kind == ProblemKind::Alone;
        let level = if is_fault { Level::Fault } else { Level::Warning };
        findings.add(level, subject(problem.kind), problem);
    }
    problems.iter().map(|problem| problem.kind).collect()
}

/// Whether the check of the configuration or its seeds has found this problem too. It may have read
/// another file than the agent.
fn has_found(finding: &Finding, problem: &Problem) -> bool {
    let is_checked = matches!(problem.kind, ProblemKind::Configuration | ProblemKind::Unresolved);
    let details = problem.details.as_deref().filter(|_| is_checked);
    details.is_some_and(|details| {
        finding.level == Level::Fault
            && finding.text.contains(details.trim_start_matches(WITH_CHANGES))
    })
}

fn subject(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::Duplicate => "identity",
        ProblemKind::Clock => "clock",
        ProblemKind::Limits => "limits",
        ProblemKind::Stale => "staleness",
        ProblemKind::Storage => "state",
        ProblemKind::Unresolved => "seeds",
        ProblemKind::Configuration => "configuration",
        ProblemKind::Expired | ProblemKind::Credentials => "certificate",
        ProblemKind::Stopped | ProblemKind::Other => "agent",
        _ => "peers",
    }
}
