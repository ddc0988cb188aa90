//! The checks that a running agent does for `chitchat doctor`. Only the agent has the settings in
//! effect and its environment, and can tell which files and names it can reach.

use std::sync::Arc;

use axum::routing::get;
use axum::{Json, Router};
use chitchat::__internal::{lookup_troubles, repeat_lookups};
use chitchat::ChitchatHandle;
use chitchat::tls::TlsConfig;

use super::files::Examiner;
use super::network::NodeFacts;
use super::{Findings, Level, blocking, examine_seeds, examine_validity, fallback, files};
use crate::agent::{FileChecks, WITH_CHANGES};
use crate::config::Config;

pub(super) const PATH: &str = "/v1/doctor";
/// The subject of findings about changes that are not in effect.
pub(super) const PENDING: &str = "pending";
/// The subject of findings about the credentials in use that their files do not reveal.
pub(super) const CREDENTIALS: &str = "credentials";

/// Routes for the agent's socket. They check the TCP fallback, the configuration in effect, and the
/// one that a reload would read.
pub(crate) fn router(node: ChitchatHandle, checks: FileChecks) -> Router {
    let prober = node.clone();
    let probe = async move || Json(fallback::probe(&prober).await.0);

    let examine = async move || {
        let mut findings = Findings::default();
        let source = Arc::clone(&checks.source);
        let loaded = files::read("configuration", move || source.load(), &mut findings).await;
        let running = Arc::clone(&checks.in_effect.borrow());
        if let Some(loaded) = &loaded {
            let ids = (running.node.cluster_id(), running.node.node_id());
            examine_validity(loaded, Some(ids), &mut findings);
        }

        // `live_nodes` includes this node.
        let has_live_peer = node.snapshot().live_nodes().nth(1).is_some();
        let facts = NodeFacts { troubles: lookup_troubles(&node), has_live_peer };
        if !facts.troubles.is_empty() {
            // Otherwise, the live page could show a problem for long after this has found it fixed.
            repeat_lookups(&node);
        }

        let examination = files::examine(&running, Examiner::Agent, &mut findings);
        tokio::join!(examination, update_condition(&checks));
        examine_credentials(checks.tls.as_ref(), &mut findings);
        examine_seeds(&running, &facts, &mut findings).await;

        if let Some(Ok(new)) = &loaded {
            examine_changes(&running, new, &facts, &mut findings).await;
        }
        Json(findings.0)
    };
    Router::new().route(PATH, get(examine)).route(fallback::PATH, get(probe))
}

/// Makes the node's condition as recent as the findings, so that the live page agrees with them.
async fn update_condition(checks: &FileChecks) {
    let run = |check: fn(&FileChecks)| {
        let checks = checks.clone();
        blocking::run(move || check(&checks))
    };
    // If they hang, so does the examination of the same files, which reports that.
    let _ = tokio::join!(
        run(FileChecks::check_configuration),
        run(FileChecks::check_credentials),
        run(FileChecks::check_state)
    );
}

/// Adds the warnings that depend on the certificates of peers.
fn examine_credentials(tls: Option<&TlsConfig>, findings: &mut Findings) {
    for warning in tls.into_iter().flat_map(TlsConfig::warnings) {
        let is_new = findings.0.iter().all(|finding| finding.text != warning);
        if is_new {
            findings.add(Level::Warning, CREDENTIALS, warning);
        }
    }
}

/// Names the changes that are not in effect, and the problems that they would add.
async fn examine_changes(
    running: &Config,
    new: &Config,
    facts: &NodeFacts,
    findings: &mut Findings,
) {
    let mut changed = Vec::new();
    for (names, remedy) in [
        (running.awaiting_restart(new), "restart the agent"),
        (running.awaiting_reload(new), "reload the agent"),
    ] {
        if !names.is_empty() {
            let text = format!("changes to `{}` are not in effect; {remedy}", names.join("`, `"));
            findings.add(Level::Warning, PENDING, text);
        }
        changed.extend(names);
    }
    if changed.is_empty() {
        return;
    }

    let mut future = Findings::default();
    files::examine(new, Examiner::Agent, &mut future).await;
    // Lookups can be slow, so repeat them only if the verdict can differ.
    if changed.contains(&"seeds") || changed.contains(&"listen") {
        // The node's peers say nothing about seeds that it does not use yet.
        let has_live_peer = facts.has_live_peer && !changed.contains(&"seeds");
        let facts = NodeFacts { troubles: facts.troubles.clone(), has_live_peer };
        examine_seeds(new, &facts, &mut future).await;
    }

    for mut finding in future.0 {
        let is_new_problem = finding.level != Level::Good && !findings.0.contains(&finding);
        if is_new_problem {
            finding.text.insert_str(0, WITH_CHANGES);
            findings.0.push(finding);
        }
    }
}
