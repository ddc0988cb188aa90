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

use std::fmt::Write as _;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, Path, State};
use axum::http::{Method, StatusCode};
use axum::routing::{get, put};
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
use super::endpoints::endpoints;
use super::handover;
use super::server::serve;
use super::values::Values;

pub(crate) const CLUSTER: &str = "store";
/// The key in which a node publishes the port of its HTTP server.
pub(crate) const PORT: &str = "port";
/// With each byte escaped, such a key still fits into a URI.
const MAX_KEY_BYTES: usize = 16 << 10;
/// The same as axum's default limit for the body of a request.
const MAX_VALUE_BYTES: usize = 2 << 20;
/// How long a node that leaves waits for running requests.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;
type Reply = (StatusCode, Bytes);

pub(crate) struct Node {
    pub(crate) gossip: ChitchatHandle,
    pub(crate) store: Arc<Store>,
    server: Handle<SocketAddr>,
    server_tasks: JoinSet<()>,
    handover_task: JoinSet<()>,
}

impl Node {
    pub(crate) async fn start(
        config: ChitchatConfig,
        tls: TlsConfig,
        log: impl Fn(String) + Send + Sync + 'static,
    ) -> Result<Node, Error> {
        let gossip = chitchat::spawn(config, QuicTransport::new(tls.clone())).await?;
        let name = gossip.id().node_id.to_string();
        let identity = tls.bind(CLUSTER, &name)?;

        let store = Arc::new(Store {
            gossip: gossip.clone(),
            clients: Mutex::new(ClientCache::new(identity.clone())),
            values: Mutex::default(),
            log: Box::new(move |line| log(format!("{name}: {line}"))),
        });
        let router = Router::new()
            .route("/keys/{key}", get(on_any_key).put(on_any_key))
            .route("/local/{key}", get(on_local_key).put(on_local_key))
            .route("/handover/{key}/{version}", put(handover::on_handover))
            .with_state(store.clone());
        let (port, listeners) = listen(gossip.local_addrs())?;
        let server = Handle::new();
        let mut server_tasks = JoinSet::new();
        for listener in listeners {
            let serving = serve(listener, identity.clone(), router.clone(), server.clone());
            let logger = store.clone();
            server_tasks.spawn(async move {
                if let Err(error) = serving.await {
                    (logger.log)(format!("the server failed: {error}"));
                }
            });
        }

        let mut handover_task = JoinSet::new();
        handover_task.spawn(handover::follow_owners(store.clone()));

        // Until then, the node may see only itself, and would own every key.
        gossip.synced().await?;
        gossip.set(PORT, port.to_string())?;
        Ok(Node { gossip, store, server, server_tasks, handover_task })
    }

    pub(crate) async fn wait_for_endpoints(&self, count: usize) -> Result<(), Error> {
        let mut ports = self.gossip.watch_key(PORT, str::parse::<u16>);
        ports.wait_for(|ports| ports.len() == count).await?;
        Ok(())
    }

    pub(crate) async fn leave(mut self) -> Result<(), Error> {
        let finish_requests = async {
            self.server.graceful_shutdown(Some(SHUTDOWN_TIMEOUT));
            self.server_tasks.join_all().await;
            self.handover_task.shutdown().await;
            handover::finish(&self.store).await;
        };
        Ok(drain_and_leave(&self.gossip, finish_requests).await?)
    }

    /// Stops without `leave`, so other nodes take this one for alive a little longer.
    pub(crate) async fn crash(mut self) -> Result<(), Error> {
        self.handover_task.shutdown().await;
        self.server.shutdown();
        self.server_tasks.join_all().await;
        Ok(self.gossip.shutdown().await?)
    }
}

/// Listens on one free port at the IP address of each of `addrs`, and returns that port too.
fn listen(addrs: &[SocketAddr]) -> io::Result<(u16, Vec<TcpListener>)> {
    let (first, others) = addrs.split_first().ok_or(ErrorKind::AddrNotAvailable)?;
    for _ in 0..100 {
        let listener = TcpListener::bind((first.ip(), 0))?;
        let port = listener.local_addr()?.port();
        let others = others.iter().map(|addr| TcpListener::bind((addr.ip(), port)));
        match others.chain([Ok(listener)]).collect() {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            listeners => return Ok((port, listeners?)),
        }
    }
    Err(ErrorKind::AddrInUse.into())
}

pub(crate) struct Store {
    pub(crate) gossip: ChitchatHandle,
    clients: Mutex<ClientCache<reqwest::Client>>,
    values: Mutex<Values>,
    pub(crate) log: Box<dyn Fn(String) + Send + Sync>,
}

impl Store {
    /// The nodes that can serve a key, with their endpoints, the owner first.
    pub(crate) fn owners(&self, key: &str) -> Vec<(NodeId, Vec<SocketAddr>)> {
        let own_addrs = self.gossip.local_addrs();
        let has_family =
            |addr: &SocketAddr| own_addrs.iter().any(|it| it.is_ipv6() == addr.is_ipv6());

        let snapshot = self.gossip.snapshot();
        let ranked = chitchat::rank(key, snapshot.live_nodes()).filter_map(|state| {
            let mut endpoints = endpoints(state);
            // An address family that this node does not use is unlikely to work, so it comes last.
            endpoints.sort_by_key(|addr| !has_family(addr));
            (!endpoints.is_empty()).then(|| (state.id().node_id.clone(), endpoints))
        });
        ranked.collect()
    }

    /// Gets the reply of the first node that answers. Both methods are safe to repeat.
    pub(crate) async fn request(&self, method: Method, key: &str, body: Bytes) -> Reply {
        if key.len() > MAX_KEY_BYTES {
            return (StatusCode::URI_TOO_LONG, Bytes::new());
        }
        // No other node would take over such a value.
        if body.len() > MAX_VALUE_BYTES {
            return (StatusCode::PAYLOAD_TOO_LARGE, Bytes::new());
        }
        // No escape keeps these in the path of a URL.
        if matches!(key, "" | "." | "..") {
            return (StatusCode::BAD_REQUEST, "a key cannot be empty, `.` or `..`".into());
        }
        let path = format!("/local/{}", escape(key));
        for (owner, endpoints) in self.owners(key) {
            if owner == self.gossip.id().node_id {
                return self.apply(&method, key, body);
            }
            match self.send(&owner, &endpoints, method.clone(), &path, body.clone()).await {
                Ok(reply) => return reply,
                Err(error) => (self.log)(format!("{owner} failed ({error}); trying the next node")),
            }
        }
        (StatusCode::SERVICE_UNAVAILABLE, Bytes::new())
    }

    /// Tries the endpoints in turn, and fails unless the node `to` replies at one of them.
    pub(crate) async fn send(
        &self,
        to: &NodeId,
        endpoints: &[SocketAddr],
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Reply, Error> {
        let mut errors = Vec::new();
        for endpoint in endpoints {
            match self.send_to(to, *endpoint, method.clone(), path, body.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(error) => errors.push(with_causes(&*error)),
            }
        }
        Err(errors.join("; ").into())
    }

    async fn send_to(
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
        Ok((status, axum::body::to_bytes(body, MAX_VALUE_BYTES).await?))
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
    Extension(caller): Extension<PeerIdentity>,
    ConnectInfo(addr): ConnectInfo<SocketAddr>,
    method: Method,
    Path(key): Path<String>,
    body: Bytes,
) -> Reply {
    (store.log)(format!("{method} {key:?} from {:?} at {addr}", caller.node_id));
    store.apply(&method, &key, body)
}

/// Escapes a key for the path of a URL.
pub(crate) fn escape(key: &str) -> String {
    utf8_percent_encode(key, NON_ALPHANUMERIC).to_string()
}

/// reqwest's own message says only "error sending request". The reason is among its sources.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let _ = write!(text, ": {cause}");
    }
    text
}
