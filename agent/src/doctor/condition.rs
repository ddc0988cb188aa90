//! Reports the node's own verdict on its condition.

use chitchat_admin::api::{self, NodeCondition, ProblemKind};

use super::{Findings, Level};
use crate::client::Client;

/// Older nodes do not have the route. The other checks find some of the same in their counters.
pub(super) async fn examine(client: &Client, findings: &mut Findings) {
    let Ok(NodeCondition { problems, .. }) = client.get("/v1/condition").await else { return };
    for problem in problems {
        let subject = match problem.kind {
            ProblemKind::Duplicate => "identity",
            ProblemKind::Clock => "clock",
            ProblemKind::Limits => "limits",
            ProblemKind::Storage => "state",
            ProblemKind::Stopped | ProblemKind::Other => "agent",
            _ => "peers",
        };
        // Whoever asks the doctor has waited long enough for a seed.
        let is_fault = problem.level == api::Level::Bad || problem.kind == ProblemKind::Alone;
        if !findings.has_fault(subject) || problem.kind != ProblemKind::Storage {
            findings.add(if is_fault { Level::Fault } else { Level::Warning }, subject, problem);
        }
    }
}
