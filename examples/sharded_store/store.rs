//! A node of the store. Each key belongs to the live node that `rank` puts first.
//!
//! | route | does |
//! | --- | --- |
//! | `GET`, `PUT /keys/KEY` | forwards the request to the key's owner |
//! | `GET`, `PUT /local/KEY` | reads or writes on this node, so nothing is forwarded twice |
//! | `PUT /handover/KEY/VERSION` | takes over a value from the key's previous owner |
//!
//! There are no replicas, so a crash loses the node's values. A join loses none, and neither does
//! a leave while another node is ready. While a key moves, a read can miss it or get an older value.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{ConnectInfo, Path, Request, State};
use axum::http::{Method, StatusCode};
use axum::routing::{get, put};
use chitchat::{ChitchatHandle, NodeId, StreamPeer, http};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::drain::drain_and_leave;
use super::handover;
use super::values::Values;

const SERVICE: &str = "store";
/// The key that a node sets while it serves requests.
pub(crate) const READY: &str = "ready";
/// With each byte escaped, such a key still fits into the 16 KiB that axum allows for headers.
const MAX_KEY_BYTES: usize = 4 << 10;
/// The same as axum's default limit for the body of a request.
const MAX_VALUE_BYTES: usize = 2 << 20;
/// For a host that has gone silent. A node that leaves waits as long for running requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;
type Reply = (StatusCode, Bytes);

pub(crate) struct Node {
    pub(crate) gossip: ChitchatHandle,
    pub(crate) store: Arc<Store>,
    server: http::Server,
    handover_task: JoinSet<()>,
}

impl Node {
    pub(crate) async fn start(
        gossip: ChitchatHandle,
        log: impl Fn(String) + Send + Sync + 'static,
    ) -> Result<Node, Error> {
        let name = gossip.id().node_id;
        let store = Arc::new(Store {
            gossip: gossip.clone(),
            client: gossip.http_client(SERVICE),
            values: Mutex::default(),
            log: Box::new(move |line| log(format!("{name}: {line}"))),
        });

        let router = Router::new()
            .route("/keys/{key}", get(on_any_key).put(on_any_key))
            .route("/local/{key}", get(on_local_key).put(on_local_key))
            .route("/handover/{key}/{version}", put(handover::on_handover))
            .with_state(store.clone());
        let server = gossip.serve(SERVICE, router)?;

        let mut handover_task = JoinSet::new();
        handover_task.spawn(handover::follow_owners(store.clone()));

        // Until then, the node may see only itself, and would own every key.
        gossip.synced().await?;
        gossip.set(READY, "true")?;
        Ok(Node { gossip, store, server, handover_task })
    }

    pub(crate) async fn wait_for_ready_nodes(&self, count: usize) -> Result<(), Error> {
        let mut ready = self.gossip.watch_key(READY, str::parse::<bool>);
        ready.wait_for(|ready| ready.len() == count).await?;
        Ok(())
    }

    pub(crate) async fn leave(mut self) -> Result<(), Error> {
        let finish_requests = async {
            self.server.drain(REQUEST_TIMEOUT).await;
            self.handover_task.shutdown().await;
            handover::finish(&self.store).await;
        };
        Ok(drain_and_leave(&self.gossip, finish_requests).await?)
    }

    /// Stops without `leave`, so other nodes list this one as alive a little longer.
    pub(crate) async fn crash(self) -> Result<(), Error> {
        Ok(self.gossip.shutdown().await?)
    }
}

pub(crate) struct Store {
    pub(crate) gossip: ChitchatHandle,
    client: http::Client,
    values: Mutex<Values>,
    pub(crate) log: Box<dyn Fn(String) + Send + Sync>,
}

impl Store {
    /// The nodes that can serve a key, the owner first.
    pub(crate) fn owners(&self, key: &str) -> Vec<NodeId> {
        let snapshot = self.gossip.snapshot();
        let ready = snapshot.live_nodes().filter(|state| state.get(READY).is_some());
        chitchat::rank(key, ready).map(|state| state.id().node_id.clone()).collect()
    }

    /// Gets the reply of the first node that answers.
    ///
    /// A write that may have run is not repeated, because its first copy could still replace a later
    /// write. Its caller gets status 502.
    pub(crate) async fn request(&self, method: Method, key: &str, body: Bytes) -> Reply {
        if key.len() > MAX_KEY_BYTES {
            return (StatusCode::URI_TOO_LONG, Bytes::new());
        }
        // No other node would take over such a value.
        if body.len() > MAX_VALUE_BYTES {
            return (StatusCode::PAYLOAD_TOO_LARGE, Bytes::new());
        }
        if key.is_empty() {
            return (StatusCode::BAD_REQUEST, "a key cannot be empty".into());
        }

        let path = format!("/local/{}", escape(key));
        for owner in self.owners(key) {
            if owner == self.gossip.id().node_id {
                return self.apply(&method, key, body);
            }
            match self.send(&owner, method.clone(), &path, body.clone()).await {
                Ok(reply) => return reply,
                Err(error) if method == Method::PUT && may_have_run(&error) => {
                    return (StatusCode::BAD_GATEWAY, error.to_string().into());
                }
                Err(error) => (self.log)(format!("{owner} failed ({error}); trying the next node")),
            }
        }
        (StatusCode::SERVICE_UNAVAILABLE, Bytes::new())
    }

    pub(crate) async fn send(
        &self,
        to: &NodeId,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Reply, Error> {
        let request = Request::builder().method(method).uri(http::uri(to, path)?);
        let exchange = async {
            let response = self.client.request(request.body(Body::from(body))?).await?;
            Ok((response.status(), to_bytes(response.into_body(), MAX_VALUE_BYTES).await?))
        };
        timeout(REQUEST_TIMEOUT, exchange).await?
    }

    pub(crate) fn values(&self) -> MutexGuard<'_, Values> {
        self.values.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, method: &Method, key: &str, body: Bytes) -> Reply {
        let mut values = self.values();
        if method == Method::PUT {
            values.write(key, body);
            return (StatusCode::NO_CONTENT, Bytes::new());
        }
        match values.get(key) {
            Some(value) => (StatusCode::OK, value.bytes.clone()),
            None => (StatusCode::NOT_FOUND, Bytes::new()),
        }
    }
}

async fn on_any_key(
    State(store): State<Arc<Store>>,
    method: Method,
    Path(key): Path<String>,
    body: Bytes,
) -> Reply {
    store.request(method, &key, body).await
}

async fn on_local_key(
    State(store): State<Arc<Store>>,
    ConnectInfo(caller): ConnectInfo<StreamPeer>,
    method: Method,
    Path(key): Path<String>,
    body: Bytes,
) -> Reply {
    (store.log)(format!("{method} {key:?} from {}", caller.node_id));
    store.apply(&method, &key, body)
}

/// After a timeout, or an error in the response's body, the request may have run too.
fn may_have_run(error: &Error) -> bool {
    error.downcast_ref().is_none_or(http::Error::may_have_run)
}

/// Escapes a key for the path of a URL.
pub(crate) fn escape(key: &str) -> String {
    utf8_percent_encode(key, NON_ALPHANUMERIC).to_string()
}
