//! The table of routes, their handlers, and what those share.

mod absence;
mod broadcasts;
mod control;
mod json_parts;
mod keys;
mod list;
mod monitor;
mod nodes;
mod notice;
mod page;
mod probe;
mod prometheus;
mod query;
mod transfers;
mod trust;
pub(crate) mod values;
mod view;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::middleware::{from_fn_with_state, map_response};
use axum::routing::{get, post, put};
use chitchat::__internal::restart_on_panic;
use tokio::sync::watch::Sender;
use tower_http::timeout::TimeoutLayer;

use self::monitor::Records;
use self::view::View;
use crate::access::{self, Access};
use crate::health::Checkup;
use crate::{api, error_response};

/// Time limit for requests that change state, including their body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the routes that change nothing, and starts recording events for their clients.
pub(crate) fn read_only(checkup: &Arc<Checkup>, access: Access) -> Router {
    let access = Arc::new(access);
    let view = Arc::new(View {
        node: checkup.node.clone(),
        access: Arc::clone(&access),
        checkup: Arc::clone(checkup),
        records: Sender::new(Records::new()),
        monitored: Arc::default(),
    });
    let weak = Arc::downgrade(&view);
    tokio::spawn(restart_on_panic("recording events", move || monitor::run(weak.clone())));

    Router::new()
        .route("/", get(page::page))
        .route("/v1/nodes", get(nodes::all))
        .route("/v1/nodes/{node_id}", get(nodes::one))
        .route("/v1/self", get(nodes::own))
        .route("/v1/values", get(values::values))
        .route("/v1/watch", get(watch::watch))
        .route("/v1/broadcasts/{*topic}", get(broadcasts::follow))
        .route("/v1/condition", get(probe::condition))
        .route("/v1/trust", get(trust::trust))
        .route("/v1/stats", get(nodes::stats))
        .route("/v1/transfers", get(transfers::all))
        .route("/v1/seeds", get(nodes::seeds))
        .route("/v1/targets", get(prometheus::targets))
        .route("/metrics", get(prometheus::metrics))
        .route("/openapi.json", get(page::openapi))
        .layer((from_fn_with_state(access, access::guard), map_response(error_response::as_json)))
        // Probes show nothing of the cluster, and their clients use any name. HAProxy checks
        // with OPTIONS by default.
        .route("/live", get(probe::live).options(probe::live))
        .route("/ready", get(probe::ready).options(probe::ready))
        .with_state(view)
}

/// Returns the routes that change state.
pub(crate) fn control(checkup: &Arc<Checkup>, access: Access) -> Router {
    Router::new()
        .route("/v1/forget/{node_id}", post(control::forget))
        .route("/v1/leave", post(control::leave))
        .with_state(checkup.node.clone())
        .route("/v1/broadcasts/{*topic}", post(broadcasts::send))
        .route("/v1/keys", post(keys::change))
        .route("/v1/keys/{*key}", put(keys::set).delete(keys::delete))
        .layer((
            TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, REQUEST_TIMEOUT),
            DefaultBodyLimit::max(api::MAX_BODY_LEN),
        ))
        // It reads no body, and waits for as long as the system's resolver does.
        .route("/v1/join", post(control::join).with_state(checkup.node.clone()))
        .layer((
            from_fn_with_state(Arc::new(access), access::guard),
            map_response(error_response::as_json),
        ))
        .with_state(Arc::clone(checkup))
}
