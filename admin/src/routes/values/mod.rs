//! `GET /v1/values`: the keys of the live nodes as one list, once or whenever it changes.
//!
//! Each stream has a task that keeps its list up to date, however slowly the client reads. A single
//! read has no kept entries.

pub(crate) mod follower;
mod isolation;
mod listed;
mod selection;
mod tracker;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use chitchat::Error;
use futures_util::stream;
use serde_json::json;
use tokio::sync::watch::{Sender, channel};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until, timeout_at};

use self::selection::Selection;
use self::tracker::{List, Tracker};
use crate::error_response::ErrorResponse;
use crate::routes::json_parts::{self, Parts, concat, string, text};
use crate::routes::query::Parameters;
use crate::routes::view::View;
use crate::routes::watch;

/// The average time between two new snapshots that a stream examines is at least this. It bounds
/// the cost of frequent writes to other keys.
const SNAPSHOT_SPACING: Duration = Duration::from_millis(50);
/// How far a stream may run ahead of that rate, so that changes in a calm cluster are not delayed.
const SNAPSHOT_BURST: Duration = Duration::from_secs(1);
/// How often per gossip interval a stream checks for silent nodes, which no snapshot shows.
const REVIEWS_PER_INTERVAL: u32 = 2;

/// `GET /v1/values`: one or many [`Values`](crate::api::Values).
pub(crate) async fn values(
    State(view): State<Arc<View>>,
    mut parameters: Parameters,
    headers: HeaderMap,
) -> Result<Response, ErrorResponse> {
    let selection = Selection::take(&mut parameters, &view)?;
    let is_stream = parameters.take_bool("watch")?.unwrap_or(false);
    parameters.end("prefix, where, watch")?;

    if !is_stream {
        view.require_caught_up("try again later").await?;
        let tracker = Tracker::new(&view, &selection)?;
        return Ok(json_parts::respond(describe(Arc::new(tracker.list()))));
    }

    let (sender, receiver) = channel(Arc::default());
    tokio::spawn(async move {
        tokio::select! {
            _ = follow(&view, &selection, &sender) => {}
            () = sender.closed() => {}
        }
    });
    let lists = stream::unfold(receiver, |mut receiver| async move {
        receiver.changed().await.ok()?;
        let list = Arc::clone(&receiver.borrow_and_update());
        Some((describe(list), receiver))
    });
    Ok(watch::respond(Box::pin(lists), &headers))
}

/// Publishes the list whenever it changes, until the node stops.
async fn follow(
    view: &View,
    selection: &Selection,
    lists: &Sender<Arc<List>>,
) -> Result<(), Error> {
    view.checkup.caught_up().await?;

    let mut snapshots = view.node.watcher();
    let mut tracker = Tracker::new(view, selection)?;
    tracker.recall()?;
    lists.send_replace(Arc::new(tracker.list()));

    let review_interval = view.node.gossip_interval() / REVIEWS_PER_INTERVAL;
    let mut review_at = Instant::now() + review_interval;
    let mut paid_until = Instant::now();
    loop {
        let changed = timeout_at(review_at, snapshots.changed()).await;
        let cost = if changed.is_ok() { SNAPSHOT_SPACING } else { Duration::ZERO };
        let snapshot = changed.unwrap_or_else(|_| Ok(snapshots.current()))?;

        let has_changed = if Instant::now() < review_at {
            tracker.advance(snapshot)?
        } else {
            review_at = Instant::now() + review_interval;
            tracker.review(snapshot)?
        };
        if has_changed {
            lists.send_replace(Arc::new(tracker.list()));
        }

        paid_until = paid_until.max(Instant::now()) + cost;
        if paid_until > Instant::now() + SNAPSHOT_BURST {
            sleep_until(paid_until - SNAPSHOT_BURST).await;
        } else {
            // If a large list takes long to update, the next snapshot is always ready.
            yield_now().await;
        }
    }
}

/// The JSON of a list, without copies of its values.
fn describe(list: Arc<List>) -> Parts {
    let head = format!(r#"{{"stale":{},"values":["#, list.is_stale);
    let entries = (0..list.entries.len()).flat_map(move |index| {
        let (key, node_id, value) = &list.entries[index];
        let separator = if index == 0 { "" } else { "," };
        let (node_id, key) = (json!(node_id), json!(**key));
        let before = format!(r#"{separator}{{"node_id":{node_id},"key":{key},"value":"#);
        text(before).chain(string(Arc::clone(value))).chain(text("}"))
    });
    concat(vec![text(head), Parts::new(entries), text("]}")])
}
