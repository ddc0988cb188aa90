//! Moves values to the nodes that own their keys, because `rank` moves only the keys.
//!
//! One rule covers both directions: a node sends away each value that it holds but does not own. A
//! node that leaves owns nothing, and when it returns, the others no longer own its keys.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{Method, StatusCode};
use chitchat::NodeId;
use tokio::time::{sleep, timeout};

use super::store::{Error, READY, Store, escape};
use super::values::Value;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node that leaves tries to hand over its last values.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);

/// Hands values over whenever the ready nodes change, until the node stops.
pub(crate) async fn follow_owners(store: Arc<Store>) {
    let mut ready = store.gossip.watch_key(READY, str::parse::<bool>);
    loop {
        hand_over(&store).await;
        // The timeout covers failures, and writes from peers whose view is outdated.
        if let Ok(Err(_closed)) = timeout(RETRY_INTERVAL, ready.changed()).await {
            return;
        }
    }
}

/// Hands over the last values of a node that leaves. Its server must have stopped.
pub(crate) async fn finish(store: &Store) {
    let retries = async {
        while !hand_over(store).await {
            sleep(RETRY_INTERVAL).await;
        }
    };
    timeout(FINISH_TIMEOUT, retries).await.ok();

    let lost = store.values().keys().len();
    if lost > 0 {
        (store.log)(format!("no node has taken over {lost} values, so they are lost"));
    }
}

/// Sends away the values that belong to other nodes, and returns whether all were accepted.
async fn hand_over(store: &Store) -> bool {
    let own_id = store.gossip.id().node_id;
    let keys = store.values().keys();
    let mut failed = HashSet::new();
    for key in keys {
        let Some(owner) = store.owners(&key).into_iter().next() else { continue };
        if owner == own_id || failed.contains(&owner) {
            continue;
        }
        if let Err(error) = send(store, &key, &owner).await {
            (store.log)(format!("cannot hand values over to {owner} ({error}); will retry"));
            failed.insert(owner);
        }
    }
    failed.is_empty()
}

async fn send(store: &Store, key: &str, to: &NodeId) -> Result<(), Error> {
    let Some(value) = store.values().get(key) else { return Ok(()) };
    let path = format!("/handover/{}/{}", escape(key), value.version);
    let (status, _) = store.send(to, Method::PUT, &path, value.bytes.clone()).await?;
    if !status.is_success() {
        return Err(status.to_string().into());
    }

    store.values().release(key, &value);
    Ok(())
}

pub(crate) async fn on_handover(
    State(store): State<Arc<Store>>,
    Path((key, version)): Path<(String, u128)>,
    bytes: Bytes,
) -> StatusCode {
    store.values().merge(&key, Value { version, bytes });
    StatusCode::NO_CONTENT
}
