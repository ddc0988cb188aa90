//! Metrics and service discovery for Prometheus.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, HOST};
use axum::http::uri::Authority;
use axum::response::{IntoResponse, Response};
use chitchat::{ClusterStateSnapshot, NodeId, NodeState, NodeStatus};
use metrics_exporter_prometheus::PrometheusBuilder;

use crate::access::OnUnixSocket;
use crate::api::{METRICS_IP, METRICS_PORT, Targets};
use crate::error_response::ErrorResponse;
use crate::routes::json_parts::whole;
use crate::routes::list::list;
use crate::routes::query::{NodeFilter, Parameters};
use crate::routes::view::View;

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
    request: Request,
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

    let endpoints = Endpoints {
        reads_ip: port_key == METRICS_PORT && view.access.shows(METRICS_IP),
        port_key,
        own_id: view.node.id().node_id,
        own_host: requested_host(&request),
    };
    wait_for_members(&view).await?;

    let snapshot = view.node.snapshot();
    let cluster_id = snapshot.cluster_id().to_owned();
    let superseded = endpoints.superseded(&snapshot, &filter);
    let target = move |_: &View, state: &Arc<NodeState>| {
        if superseded.contains(&state.id().node_id) {
            return None;
        }

        let targets = vec![endpoints.of(state)?];
        let labels = [
            ("__meta_chitchat_cluster_id", &*cluster_id),
            ("__meta_chitchat_node_id", &state.id().node_id),
        ];
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Some(whole(&Targets { targets, labels: labels.map(owned).into() }))
    };

    Ok(list(view, filter, (String::new(), ""), target))
}

/// Fails while members may be missing. Prometheus keeps its targets after an error, but drops those
/// that a list omits.
async fn wait_for_members(view: &View) -> Result<(), ErrorResponse> {
    view.require_caught_up("try again later, or check its seeds").await?;
    view.require_rejoined()
}

/// Returns the name or IP address under which the client has reached this server.
fn requested_host(request: &Request) -> String {
    let header = request.headers().get(HOST);
    let from_header = header.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    // HTTP/2 has the host in the URI.
    let authority = from_header.as_ref().or(request.uri().authority());

    let is_on_unix_socket = request.extensions().get::<OnUnixSocket>().is_some();
    match authority {
        Some(authority) if !is_on_unix_socket => authority.host().to_owned(),
        _ => "localhost".to_owned(),
    }
}

/// Determines where each member serves its metrics.
struct Endpoints {
    port_key: String,
    /// Whether [`METRICS_IP`] overrides the advertised address.
    reads_ip: bool,
    own_id: NodeId,
    /// A node that listens on all interfaces advertises no address until a peer has replied, so it
    /// lists itself under this host.
    own_host: String,
}

impl Endpoints {
    /// Returns `host:port`, or `None` if the member is not a target.
    fn of(&self, state: &NodeState) -> Option<String> {
        // Dead nodes remain targets, so that Prometheus reports them as down.
        if !matches!(state.status(), NodeStatus::Alive | NodeStatus::Dead) {
            return None;
        }

        let port: u16 = state.get(&self.port_key)?.parse().ok()?;
        let addr = match state.get(METRICS_IP).map(str::parse) {
            Some(Ok(ip)) if self.reads_ip => Some(SocketAddr::new(ip, 0)),
            _ => state.advertise_addrs().first().copied(),
        };

        let Some(mut addr) = addr else {
            let is_self = state.id().node_id == self.own_id;
            return is_self.then(|| format!("{}:{port}", self.own_host));
        };
        addr.set_port(port);
        Some(addr.to_string())
    }

    /// Returns the members whose endpoint is listed for another member.
    ///
    /// An address may have passed to a new node, which Prometheus would then also scrape under the
    /// old one's name. A live member takes precedence even if `filter` omits it. Otherwise, the
    /// selected member that started last does.
    fn superseded(&self, snapshot: &ClusterStateSnapshot, filter: &NodeFilter) -> BTreeSet<NodeId> {
        let mut members: Vec<_> = snapshot.nodes().collect();
        members.sort_by_cached_key(|state| {
            let is_alive = state.status() == NodeStatus::Alive;
            Reverse((is_alive, filter.admits(state), state.id().generation_id))
        });

        let mut taken = BTreeSet::new();
        let mut superseded = BTreeSet::new();
        for state in members {
            let Some(endpoint) = self.of(state) else { continue };
            let is_first = taken.insert(endpoint);
            if !is_first {
                superseded.insert(state.id().node_id.clone());
            }
        }
        superseded
    }
}
