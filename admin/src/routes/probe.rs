//! Liveness and readiness probes.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;

use crate::api::{NodeCondition, Problem};
use crate::error_response::ErrorResponse;
use crate::routes::view::View;

/// `GET /live`: whether the node is running. The state of other nodes is no reason to restart this
/// one.
pub(crate) async fn live(State(view): State<Arc<View>>) -> Result<&'static str, ErrorResponse> {
    match view.node.close_reason() {
        None => Ok("live\n"),
        Some(reason) => Err(ErrorResponse::failed_probe(format!("the node has stopped: {reason}"))),
    }
}

/// `GET /ready`: the node's condition as a status. Without the details, because any web page can
/// read the probes.
pub(crate) async fn ready(State(view): State<Arc<View>>) -> Result<String, ErrorResponse> {
    let Json(NodeCondition { ready, problems, .. }) = condition(State(view)).await;
    match problems.first() {
        None => Ok("ready\n".to_owned()),
        Some(Problem { reason, .. }) if ready => Ok(format!("ready: {reason}\n")),
        Some(Problem { reason, remedy, .. }) => {
            Err(ErrorResponse::failed_probe(format!("{reason}; {remedy}")))
        }
    }
}

/// `GET /v1/condition`
pub(crate) async fn condition(State(view): State<Arc<View>>) -> Json<NodeCondition> {
    Json(view.checkup.condition(&view.access))
}
