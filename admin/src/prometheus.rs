//! Metrics and service discovery for Prometheus.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use chitchat::{NodeState, NodeStatus};
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::time::timeout;

use crate::api::{METRICS_IP, METRICS_PORT, Targets};
use crate::error_response::{ErrorResponse, NOT_CAUGHT_UP};
use crate::json_parts::whole;
use crate::list::list;
use crate::query::{NodeFilter, Parameters};
use crate::view::View;

/// How long a request for targets waits for the node to catch up. One that is its own only seed
/// needs a moment to detect that.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// `GET /metrics`: the node's current metrics.
///
/// Uses a recorder that exists only for this response. The process-wide recorder, if any, belongs
/// to the application.
pub(crate) async fn metrics(State(view): State<Arc<View>>) -> impl IntoResponse {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || chitchat::metrics::report(&view.node));
    ([(CONTENT_TYPE, "text/plain; version=0.0.4")], recorder.handle().render())
}

/// `GET /v1/targets`: the members' metrics endpoints as [`Targets`], in the format of
/// `http_sd_configs`.
pub(crate) async fn targets(
    State(view): State<Arc<View>>,
    mut parameters: Parameters,
) -> Result<Response, ErrorResponse> {
    let filter = NodeFilter::take(&mut parameters, &view.access)?;
    let port_key = parameters.take_one("port-key")?;
    parameters.end("port-key, status, where")?;
    let port_key = port_key.ok_or_else(|| {
        ErrorResponse::bad_request(
            "port-key is missing; name the key with each node's metrics port",
        )
    })?;
    view.access.require(&port_key)?;

    // Prometheus keeps its targets after an error, but drops those that a list omits.
    let _ = timeout(CATCH_UP_TIMEOUT, view.checkup.caught_up()).await;
    let caught_up = view.checkup.update_caught_up();
    if !caught_up {
        return Err(ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, NOT_CAUGHT_UP));
    }

    let cluster_id = view.node.snapshot().cluster_id().to_owned();
    let reads_ip = port_key == METRICS_PORT && view.access.shows(METRICS_IP);
    let target = move |_: &View, state: &Arc<NodeState>| {
        // Dead nodes remain targets, so that Prometheus reports them as down.
        if !matches!(state.status(), NodeStatus::Alive | NodeStatus::Dead) {
            return None;
        }

        let port: u16 = state.get(&port_key)?.parse().ok()?;
        let mut addr = match state.get(METRICS_IP).map(str::parse) {
            Some(Ok(ip)) if reads_ip => SocketAddr::new(ip, 0),
            _ => *state.advertise_addrs().first()?,
        };
        addr.set_port(port);

        let labels = [
            ("__meta_chitchat_cluster_id", &*cluster_id),
            ("__meta_chitchat_node_id", &state.id().node_id),
        ];
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Some(whole(&Targets { targets: vec![addr.to_string()], labels: labels.map(owned).into() }))
    };

    Ok(list(view, filter, (String::new(), ""), target))
}
