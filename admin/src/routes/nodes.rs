//! Routes that return members.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use chitchat::Stats;
use serde_json::json;

use crate::api;
use crate::error_response::{ErrorResponse, NOT_CAUGHT_UP};
use crate::routes::json_parts::{concat, respond};
use crate::routes::list::list;
use crate::routes::query::{KeyFilter, NodeFilter, Parameters};
use crate::routes::view::View;

/// The remedy for a read from a node that has not caught up.
const WAIT_OR_NOT: &str =
    "try again later, or ask for the partial view with wait=false (--no-wait)";

/// `GET /v1/nodes`: an [`api::Nodes`].
pub(crate) async fn all(
    State(view): State<Arc<View>>,
    mut parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ErrorResponse> {
    let filter = NodeFilter::take(&mut parameters, &view.access)?;
    let keys = KeyFilter::take(&mut parameters, &headers, &view)?;
    let waits = parameters.take_bool("wait")?.unwrap_or(true);
    parameters.end("status, where, prefix, wait")?;

    if waits {
        view.require_caught_up(WAIT_OR_NOT).await?;
    }
    let caught_up = view.checkup.update_caught_up();
    let snapshot = view.node.snapshot();
    let (cluster_id, self_node_id) = (json!(snapshot.cluster_id()), json!(view.node.id().node_id));
    let before = format!(
        r#"{{"cluster_id":{cluster_id},"self_node_id":{self_node_id},"caught_up":{caught_up},"nodes":"#
    );

    let transports = view.node.stats().transport.peer_transports;
    Ok(list(view, filter, (before, "}"), move |view, state| {
        let transport = transports.get(&*state.id().node_id).map(ToString::to_string);
        Some(view.describe(state, &keys, |node| api::Node { transport, ..node }))
    }))
}

/// `GET /v1/nodes/{id}`: an [`api::Node`].
pub(crate) async fn one(
    State(view): State<Arc<View>>,
    Path(node_id): Path<String>,
    mut parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ErrorResponse> {
    let keys = KeyFilter::take(&mut parameters, &headers, &view)?;
    let waits = parameters.take_bool("wait")?.unwrap_or(true);
    parameters.end("prefix, wait")?;

    if waits && may_report_absence(&view, &node_id, &keys.prefix) {
        view.require_caught_up(WAIT_OR_NOT).await?;
    }

    let stats = view.node.stats();
    let transport = stats.transport.peer_transports.get(&*node_id).map(ToString::to_string);
    let mut transfers = stats.transfers.into_iter();
    let transfer = transfers.find(|transfer| transfer.owner == node_id).map(api::Transfer::from);

    let caught_up = view.checkup.update_caught_up();
    let snapshot = view.node.snapshot();
    let Some(state) = snapshot.node(&node_id) else {
        if waits && transfer.is_none() {
            view.require_rejoined()?;
        }

        let error = match &transfer {
            Some(transfer) => {
                format!("the state of {node_id:?} is still arriving: {transfer}; try again later")
            }
            None if !caught_up => {
                format!("there is no node {node_id:?} yet: {NOT_CAUGHT_UP}; try again later")
            }
            None => format!("there is no node {node_id:?}; check the name"),
        };
        let is_awaited = waits && transfer.is_some();
        let status =
            if is_awaited { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::NOT_FOUND };
        return Err(ErrorResponse::new(status, error));
    };

    let node = view.describe(state, &keys, |node| api::Node { transport, transfer, ..node });
    Ok(respond(concat(vec![node])))
}

/// Whether the response could omit a member or key that exists. It cannot if it is about this node,
/// or if the member or the single key that it asks for has arrived.
fn may_report_absence(view: &View, node_id: &str, prefix: &str) -> bool {
    let snapshot = view.node.snapshot();
    let Some(state) = snapshot.node(node_id) else { return true };

    let names_known_key = view.access.shows(prefix) && state.get(prefix).is_some();
    !(snapshot.is_self(state.id()) || prefix.is_empty() || names_known_key)
}

/// `GET /v1/self`
pub(crate) async fn own(
    State(view): State<Arc<View>>,
    parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ErrorResponse> {
    let node_id = view.node.id().node_id.to_string();
    one(State(view), Path(node_id), parameters, headers).await
}

/// `GET /v1/stats`
pub(crate) async fn stats(State(view): State<Arc<View>>) -> Json<Stats> {
    Json(view.node.stats())
}

/// `GET /v1/seeds`
pub(crate) async fn seeds(State(view): State<Arc<View>>) -> Json<api::Seeds> {
    let joined = view.checkup.has_joined();
    Json(api::Seeds { seeds: view.node.snapshot().seeds().to_vec(), joined })
}
