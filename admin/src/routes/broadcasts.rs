//! Routes that send broadcasts, and follow a topic.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures_util::StreamExt as _;

use crate::api::{Broadcast, BroadcastSent};
use crate::error_response::ErrorResponse;
use crate::health::Checkup;
use crate::routes::json_parts::whole;
use crate::routes::query::Parameters;
use crate::routes::view::{View, milliseconds};

/// Outlasts a restart and a short outage, and is soon out of the way of readers that start later.
const DEFAULT_TTL: Duration = Duration::from_mins(1);

/// `POST /v1/broadcasts/{topic}?ttl=30s`
pub(crate) async fn send(
    State(checkup): State<Arc<Checkup>>,
    Path(topic): Path<String>,
    parameters: Parameters,
    text: String,
) -> Result<Json<BroadcastSent>, ErrorResponse> {
    let ttl = crate::routes::keys::ttl(parameters)?.unwrap_or(DEFAULT_TTL);
    let id = checkup.node.broadcast(topic, text, ttl)?.to_string();
    Ok(Json(BroadcastSent { id, held_back: checkup.held_back() }))
}

/// `GET /v1/broadcasts/{topic}?new=true`
pub(crate) async fn follow(
    State(view): State<Arc<View>>,
    Path(topic): Path<String>,
    mut parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ErrorResponse> {
    let is_new_only = parameters.take_bool("new")?.unwrap_or(false);
    parameters.end("new")?;
    if !view.access.shows_all() {
        let error = "broadcasts are not shown here; follow them over the node's Unix socket";
        return Err(ErrorResponse::new(StatusCode::FORBIDDEN, error));
    }
    let all = view.node.broadcasts(topic)?;
    let broadcasts = if is_new_only { all.new_only() } else { all };
    let events = broadcasts.map(|broadcast| whole(&describe(broadcast)));
    Ok(crate::routes::watch::respond(events, &headers))
}

fn describe(broadcast: chitchat::Broadcast) -> Broadcast {
    Broadcast {
        topic: broadcast.topic.to_string(),
        text: broadcast.text.to_string(),
        node_id: broadcast.sender.node_id.to_string(),
        generation_id: broadcast.sender.generation_id,
        id: broadcast.id.to_string(),
        relay: broadcast.relay.map(|relay| relay.to_string()),
        time_left_ms: milliseconds(broadcast.time_left),
        age_ms: milliseconds(broadcast.age),
        late: broadcast.is_late,
        missed: broadcast.missed,
    }
}
