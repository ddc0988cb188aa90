//! Streams the current state and every change to clients.
//!
//! Each client has a task that writes events to a short queue. When the client can take more, the
//! task compares the latest snapshot with the last one it has sent. So a slow client skips
//! intermediate changes, and costs only one snapshot, which shares its data with others. It must not
//! keep that for long, because all that has been replaced since stays in memory, hidden keys too.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse, Response};
use chitchat::protocol::diff_prefix;
use chitchat::{ChitchatId, ClusterStateSnapshot, Event, NodeId, NodeState, NodeStatus};
use futures_util::{Stream, StreamExt as _, stream};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

use crate::api::WatchEvent;
use crate::error_response::ErrorResponse;
use crate::routes::absence::Absence;
use crate::routes::json_parts::{Parts, concat, string, text, whole};
use crate::routes::monitor::{Position, Records};
use crate::routes::query::{KeyFilter, Parameters};
use crate::routes::view::{View, certificate};

/// Maximum number of queued events per client.
const QUEUE_LEN: usize = 16;
/// Clients that take longer to read the first snapshot, or the changes between two, are disconnected.
const MAX_DELIVERY: Duration = Duration::from_mins(1);
/// Time without events after which a blank line is sent. Clients rely on it to detect a dead
/// connection. The server does too, so a client that has gone keeps its place among the streams
/// for about this long.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

/// How a stream separates its events.
struct Framing {
    content_type: &'static str,
    before: &'static str,
    after: &'static str,
    keep_alive: &'static str,
}

const LINES: Framing =
    Framing { content_type: "application/x-ndjson", before: "", after: "\n", keep_alive: "\n" };
/// axum's type for these needs each event in one piece.
const SERVER_SENT_EVENTS: Framing = Framing {
    content_type: "text/event-stream",
    before: "data: ",
    after: "\n\n",
    keep_alive: ":\n\n",
};

/// `GET /v1/watch`
pub(crate) async fn watch(
    State(view): State<Arc<View>>,
    mut parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ErrorResponse> {
    let keys = KeyFilter::take(&mut parameters, &headers, &view)?;
    let monitor = parameters.take_bool("monitor")?.unwrap_or(false);
    let waits = parameters.take_bool("wait")?.unwrap_or(!monitor);
    let marks_batches = parameters.take_bool("batches")?.unwrap_or(false);
    parameters.end("prefix, monitor, wait, batches")?;
    let (queue, mut events) = mpsc::channel(QUEUE_LEN);
    let watcher = Watcher { view, keys, monitor, waits, marks_batches, queue: queue.clone() };
    tokio::spawn(async move {
        tokio::select! {
            _ = watcher.run() => {}
            () = queue.closed() => {}
        }
    });
    Ok(respond(stream::poll_fn(move |cx| events.poll_recv(cx)), &headers))
}

/// Streams events in the form that the client accepts.
pub(crate) fn respond(
    events: impl Stream<Item = Parts> + Send + Unpin + 'static,
    headers: &HeaderMap,
) -> Response {
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let framing =
        if accept.contains(SERVER_SENT_EVENTS.content_type) { &SERVER_SENT_EVENTS } else { &LINES };

    let frames = stream::unfold(events, move |mut events| async move {
        let frame = match timeout(KEEP_ALIVE, events.next()).await {
            Ok(event) => concat(vec![text(framing.before), event?, text(framing.after)]),
            Err(_) => text(framing.keep_alive),
        };
        Some((frame, events))
    });

    let headers = [
        (CONTENT_TYPE, framing.content_type),
        (CACHE_CONTROL, "no-cache"),
        // By default, nginx holds events back until they fill its buffer.
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    (headers, Body::from_stream(frames.flat_map(stream::iter))).into_response()
}

/// Waits for records after `position`. `None` for a client that wants none.
async fn next_records(
    records: Option<&mut Receiver<Records>>,
    position: &mut Position,
) -> Option<Vec<WatchEvent>> {
    let records = records?;
    records.changed().await.ok()?;
    Some(records.borrow_and_update().read(position))
}

/// Why each member was not alive when a client was last told.
type Deaths = BTreeMap<NodeId, Absence>;

/// The client or the node is gone.
struct Gone;

struct Watcher {
    view: Arc<View>,
    keys: KeyFilter,
    monitor: bool,
    /// Whether the snapshot waits until the node has caught up.
    waits: bool,
    /// Whether the client has asked for [`WatchEvent::BatchEnd`].
    marks_batches: bool,
    queue: mpsc::Sender<Parts>,
}

impl Watcher {
    async fn run(&self) -> Result<(), Gone> {
        if self.waits {
            self.view.checkup.caught_up().await.map_err(|_| Gone)?;
        }

        let mut changes = self.view.node.watcher();
        let mut records = self.monitor.then(|| self.view.records.subscribe());
        let mut sent = changes.current();
        let mut deaths = Deaths::new();
        if self.monitor {
            self.changed_causes(&sent, &mut deaths);
        }
        self.send_snapshot(&sent).await?;

        let mut position = Position::default();
        if let Some(records) = &mut records {
            self.view.monitored.notify_one();
            let history;
            (history, position) = records.borrow_and_update().history();
            self.send([whole(&history)]).await?;
        }

        loop {
            tokio::select! {
                newest = changes.changed() => {
                    let before = std::mem::replace(&mut sent, newest.map_err(|_| Gone)?);
                    let mut events = diff_prefix(&before, &sent, &self.keys.prefix);
                    // Release the old snapshot first, because sending to a slow client can take
                    // long.
                    drop(before);
                    events.retain(|event| self.sees(event));
                    events.shrink_to_fit();
                    self.send_batch(events, &sent).await?;
                }
                Some(events) = next_records(records.as_mut(), &mut position) => {
                    let causes = self.changed_causes(&sent, &mut deaths);
                    self.send(events.into_iter().chain(causes).map(|event| whole(&event))).await?;
                }
            }
        }
    }

    /// Returns the status of each dead member whose cause differs from that in `deaths`, and updates
    /// those. A member can start or stop being rejected without any change of the snapshot.
    fn changed_causes(&self, sent: &ClusterStateSnapshot, deaths: &mut Deaths) -> Vec<WatchEvent> {
        let before = std::mem::take(deaths);
        let mut events = Vec::new();
        for state in sent.nodes().filter(|state| state.status() != NodeStatus::Alive) {
            let Some(absence) = self.view.absence_of(state) else { continue };
            let node_id = &state.id().node_id;
            if before.get(node_id) != Some(&absence) {
                events.push(status(state, Some(absence.clone())));
            }
            deaths.insert(node_id.clone(), absence);
        }
        events
    }

    async fn send(&self, events: impl IntoIterator<Item = Parts>) -> Result<(), Gone> {
        let delivery = async {
            for event in events {
                self.queue.send(event).await.map_err(|_| Gone)?;
            }
            Ok(())
        };
        timeout(MAX_DELIVERY, delivery).await.unwrap_or(Err(Gone))
    }

    async fn send_snapshot(&self, snapshot: &ClusterStateSnapshot) -> Result<(), Gone> {
        let begin = WatchEvent::Snapshot {
            cluster_id: snapshot.cluster_id().to_owned(),
            self_node_id: snapshot.self_id().node_id.to_string(),
            node_count: snapshot.len(),
            hides_keys: !self.view.access.shows_all(),
        };
        let nodes = snapshot.nodes().cloned();
        let nodes = nodes.map(|state| self.view.describe(&state, &self.keys, WatchEvent::Node));
        self.send(once(whole(&begin)).chain(nodes).chain(once(whole(&WatchEvent::SnapshotEnd))))
            .await
    }

    async fn send_batch(
        &self,
        events: Vec<Event>,
        after: &ClusterStateSnapshot,
    ) -> Result<(), Gone> {
        let mut events = events.into_iter().filter_map(|event| self.describe(event, after));
        // An empty batch would reveal that a hidden key has changed.
        let Some(first) = events.next() else { return Ok(()) };
        let end = self.marks_batches.then(|| whole(&WatchEvent::BatchEnd));
        self.send(once(first).chain(events).chain(end)).await
    }

    fn sees(&self, event: &Event) -> bool {
        match event {
            Event::KeySet { key, .. } | Event::KeyDeleted { key, .. } => {
                self.view.access.shows(key)
            }
            _ => true,
        }
    }

    /// `None` if it is not for clients.
    fn describe(&self, event: Event, after: &ClusterStateSnapshot) -> Option<Parts> {
        let node_id = |id: ChitchatId| id.node_id.to_string();
        let described = match event {
            Event::Joined { state } => {
                return Some(self.view.describe(&state, &self.keys, WatchEvent::Joined));
            }
            Event::Removed { id, forgotten_by } => WatchEvent::Removed {
                node_id: node_id(id),
                forgotten_by: forgotten_by.map(|it| it.to_string()),
            },
            Event::AddressesChanged { id, addrs } => {
                WatchEvent::Addresses { node_id: node_id(id), addrs: addrs.to_vec() }
            }
            Event::CertificateChanged { id } => WatchEvent::Certificate {
                certificate: certificate(after.node(&id.node_id)?),
                node_id: node_id(id),
            },
            Event::KeySet { id, key, value, version } => {
                return Some(key_set(&id.node_id, &key, value, version));
            }
            Event::KeyDeleted { id, key } => {
                WatchEvent::KeyDeleted { node_id: node_id(id), key: key.to_string() }
            }
            Event::Left { id }
            | Event::Failed { id }
            | Event::Recovered { id }
            | Event::Duplicate { id }
            | Event::ScheduledForDeletion { id } => {
                let state = after.node(&id.node_id)?;
                status(state, self.view.absence_of(state))
            }
            _ => return None,
        };
        Some(whole(&described))
    }
}

fn status(state: &NodeState, absence: Option<Absence>) -> WatchEvent {
    let (cause, reason) = Absence::fields(absence);
    WatchEvent::Status {
        node_id: state.id().node_id.to_string(),
        status: state.status().into(),
        since: state.status_since(),
        reason,
        cause,
    }
}

/// The JSON of a [`WatchEvent::KeySet`], without a copy of the value.
fn key_set(node_id: &str, key: &str, value: Arc<str>, version: u64) -> Parts {
    let (node_id, key) = (json!(node_id), json!(key));
    let before = format!(r#"{{"type":"key_set","node_id":{node_id},"key":{key},"value":"#);
    let after = format!(r#","version":{version}}}"#);
    concat(vec![text(before), string(value), text(after)])
}
