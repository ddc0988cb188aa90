//! A node of the store. Each key belongs to the live node that `rank` puts first.
//!
//! | route | does |
//! | --- | --- |
//! | `GET`, `PUT /keys/KEY` | forwards the request to the key's owner |
//! | `GET`, `PUT /local/KEY` | reads or writes on this node, so nothing is forwarded twice |
//!
//! There are no replicas, so this is a cache: when a key moves to another node, its value is lost.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, Path, State};
use axum::http::{Method, StatusCode};
use axum::routing::get;
use axum::{Extension, Router};
use axum_server::Handle;
use chitchat::quic::QuicTransport;
use chitchat::tls::{PeerIdentity, TlsConfig};
use chitchat::{ChitchatConfig, ChitchatHandle, NodeId};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::task::JoinSet;

use super::client::http_client;
use super::client_cache::ClientCache;
use super::drain::drain_and_leave;
use super::server::serve;

const CLUSTER: &str = "store";
/// The key in which a node publishes the address of its HTTP server.
const ENDPOINT: &str = "endpoint";
/// With each byte escaped, such a key still fits into a URI.
const MAX_KEY_BYTES: usize = 16 << 10;
/// The same as axum's default limit for the body of a request.
const MAX_REPLY_BYTES: usize = 2 << 20;
/// How long a node that leaves waits for running requests.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;
type Reply = (StatusCode, Bytes);

pub(crate) struct Node {
    pub(crate) gossip: ChitchatHandle,
    pub(crate) store: Arc<Store>,
    server: Handle<SocketAddr>,
    server_task: JoinSet<()>,
}

impl Node {
    pub(crate) async fn start(
        name: &str,
        seeds: &[SocketAddr],
        tls: TlsConfig,
        log: impl Fn(String) + Send + Sync + 'static,
    ) -> Result<Node, Error> {
        let identity = tls.bind(CLUSTER, name)?;
        let config =
            ChitchatConfig::builder(CLUSTER, name).listen(["127.0.0.1:0"]).seeds(seeds.to_vec());
        let gossip = chitchat::spawn(config.build()?, QuicTransport::new(tls)).await?;

        let name = name.to_owned();
        let store = Arc::new(Store {
            gossip: gossip.clone(),
            clients: Mutex::new(ClientCache::new(identity.clone())),
            values: Mutex::default(),
            log: Box::new(move |line| log(format!("{name}: {line}"))),
        });
        let router = Router::new()
            .route("/keys/{key}", get(on_any_key).put(on_any_key))
            .route("/local/{key}", get(on_local_key).put(on_local_key))
            .with_state(store.clone());
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let endpoint = listener.local_addr()?;
        let server = Handle::new();
        let serving = serve(listener, identity, router, server.clone());
        let logger = store.clone();
        let mut server_task = JoinSet::new();
        server_task.spawn(async move {
            if let Err(error) = serving.await {
                (logger.log)(format!("the server failed: {error}"));
            }
        });

        // Until then, the node may see only itself, and would own every key.
        gossip.synced().await?;
        gossip.set(ENDPOINT, endpoint.to_string())?;
        Ok(Node { gossip, store, server, server_task })
    }

    pub(crate) async fn wait_for_endpoints(&self, count: usize) -> Result<(), Error> {
        let mut endpoints = self.gossip.watch_key(ENDPOINT, str::parse::<SocketAddr>);
        endpoints.wait_for(|endpoints| endpoints.len() == count).await?;
        Ok(())
    }

    pub(crate) async fn leave(self) -> Result<(), Error> {
        let finish_requests = async {
            self.server.graceful_shutdown(Some(SHUTDOWN_TIMEOUT));
            self.server_task.join_all().await;
        };
        Ok(drain_and_leave(&self.gossip, finish_requests).await?)
    }

    /// Stops without `leave`, so other nodes take this one for alive a little longer.
    pub(crate) async fn crash(self) -> Result<(), Error> {
        self.server.shutdown();
        self.server_task.join_all().await;
        Ok(self.gossip.shutdown().await?)
    }
}

pub(crate) struct Store {
    gossip: ChitchatHandle,
    clients: Mutex<ClientCache<reqwest::Client>>,
    values: Mutex<HashMap<String, Bytes>>,
    log: Box<dyn Fn(String) + Send + Sync>,
}

impl Store {
    /// The nodes that can serve a key, with their endpoints, the owner first.
    pub(crate) fn owners(&self, key: &str) -> Vec<(NodeId, SocketAddr)> {
        let snapshot = self.gossip.snapshot();
        let ranked = chitchat::rank(key, snapshot.live_nodes());
        ranked
            .filter_map(|it| Some((it.id().node_id.clone(), it.get(ENDPOINT)?.parse().ok()?)))
            .collect()
    }

    /// Gets the reply of the first node that answers. Both methods are safe to repeat.
    pub(crate) async fn request(&self, method: Method, key: &str, body: Bytes) -> Reply {
        if key.len() > MAX_KEY_BYTES {
            return (StatusCode::URI_TOO_LONG, Bytes::new());
        }
        // No escape keeps these in the path of a URL.
        if matches!(key, "" | "." | "..") {
            return (StatusCode::BAD_REQUEST, "a key cannot be empty, `.` or `..`".into());
        }
        let path = format!("/local/{}", utf8_percent_encode(key, NON_ALPHANUMERIC));
        for (owner, endpoint) in self.owners(key) {
            if owner == self.gossip.id().node_id {
                return self.apply(&method, key, body);
            }
            match self.send(&owner, endpoint, method.clone(), &path, body.clone()).await {
                Ok(reply) => return reply,
                Err(error) => {
                    let error = with_causes(&*error);
                    (self.log)(format!("{owner} failed ({error}); trying the next node"));
                }
            }
        }
        (StatusCode::SERVICE_UNAVAILABLE, Bytes::new())
    }

    /// Sends one request, and fails unless the node `to` replies.
    pub(crate) async fn send(
        &self,
        to: &NodeId,
        endpoint: SocketAddr,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Reply, Error> {
        let client = {
            let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
            clients.get(to, endpoint, |identity| http_client(identity, to))?
        };
        let url = format!("https://{endpoint}{path}");
        let response = client.request(method, url).body(body).send().await?;
        let status = response.status();
        let body = Body::new(reqwest::Body::from(response));
        Ok((status, axum::body::to_bytes(body, MAX_REPLY_BYTES).await?))
    }

    fn apply(&self, method: &Method, key: &str, body: Bytes) -> Reply {
        let mut values = self.values.lock().unwrap_or_else(PoisonError::into_inner);
        if method == Method::PUT {
            values.insert(key.to_owned(), body);
            return (StatusCode::NO_CONTENT, Bytes::new());
        }
        match values.get(key) {
            Some(value) => (StatusCode::OK, value.clone()),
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
    Extension(caller): Extension<PeerIdentity>,
    ConnectInfo(addr): ConnectInfo<SocketAddr>,
    method: Method,
    Path(key): Path<String>,
    body: Bytes,
) -> Reply {
    (store.log)(format!("{method} {key:?} from {:?} at {addr}", caller.node_id));
    store.apply(&method, &key, body)
}

/// reqwest's own message says only "error sending request". The reason is among its sources.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let _ = write!(text, ": {cause}");
    }
    text
}
