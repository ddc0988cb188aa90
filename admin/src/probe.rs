//! Liveness and readiness probes.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use chitchat::NodeStatus;

use crate::error_response::ErrorResponse;
use crate::view::View;

/// If no seed responds for this long, the node counts as the first member.
const ALONE_AFTER: Duration = Duration::from_secs(10);

/// `GET /live`: whether the node is running. The state of other nodes is no reason to restart this
/// one.
pub(crate) async fn live(State(view): State<Arc<View>>) -> Result<&'static str, ErrorResponse> {
    match view.node.close_reason() {
        None => Ok("live\n"),
        Some(reason) => Err(unavailable(format!("the node has stopped: {reason}"))),
    }
}

/// `GET /ready`: whether the node has received the state of its cluster, or is the first member.
pub(crate) async fn ready(State(view): State<Arc<View>>) -> Result<&'static str, ErrorResponse> {
    live(State(Arc::clone(&view))).await?;
    let status = view.node.snapshot().self_state().map(|state| state.status());
    if status == Some(NodeStatus::Left) {
        return Err(unavailable("the node has left its cluster"));
    }
    let needed = view.access.ready_min_nodes;
    if needed > 1 && view.node.snapshot().live_nodes().count() < needed {
        Err(unavailable(format!("fewer than {needed} nodes are alive")))
    } else if view.has_joined().await {
        Ok("ready\n")
    } else if view.join_report().await.is_some()
        || view.node.health().is_ok_and(|others| !others.is_empty())
    {
        Err(unavailable("the state of the cluster has not arrived yet"))
    } else if view.since.elapsed() >= ALONE_AFTER {
        Ok("ready: no seed has responded\n")
    } else {
        Err(unavailable("no seed has responded yet"))
    }
}

fn unavailable(error: impl Into<String>) -> ErrorResponse {
    ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, error)
}
