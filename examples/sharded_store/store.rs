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
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::{Method, Request, StatusCode};
use axum::routing::get;
use axum::{Extension, Router};
use chitchat::quic::QuicTransport;
use chitchat::tls::TlsConfig;
use chitchat::{ChitchatConfig, ChitchatHandle, NodeId};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

pub(crate) use super::https::Error;
use super::https::{Caller, Peers, Server};

const CLUSTER: &str = "store";
/// The key in which a node publishes the address of its HTTP server.
const ENDPOINT: &str = "endpoint";

type Reply = (StatusCode, Bytes);

pub(crate) struct Node {
    pub(crate) gossip: ChitchatHandle,
    pub(crate) store: Arc<Store>,
    server: JoinSet<()>,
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
            peers: Peers::new(identity.clone()),
            values: Mutex::default(),
            log: Box::new(move |line| log(format!("{name}: {line}"))),
        });
        let router = Router::new()
            .route("/keys/{key}", get(on_any_key).put(on_any_key))
            .route("/local/{key}", get(on_local_key).put(on_local_key))
            .with_state(store.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = listener.local_addr()?;
        let (mut server, logger) = (JoinSet::new(), store.clone());
        server.spawn(Server::new(identity, router)?.run(listener, move |error| {
            (logger.log)(format!("connection failed: {}", with_causes(&*error)));
        }));

        // Until then, the node may see only itself, and would own every key.
        gossip.synced().await?;
        gossip.set(ENDPOINT, endpoint.to_string())?;
        Ok(Node { gossip, store, server })
    }

    pub(crate) async fn wait_for_endpoints(&self, count: usize) -> Result<(), Error> {
        let mut endpoints = self.gossip.watch(|snapshot| {
            snapshot.live_nodes().filter(|state| state.get(ENDPOINT).is_some()).count()
        });
        endpoints.wait_for(|endpoints| *endpoints == count).await?;
        Ok(())
    }

    /// Stops without `leave`, so other nodes take this one for alive a little longer.
    pub(crate) async fn crash(mut self) -> Result<(), Error> {
        self.server.shutdown().await;
        Ok(self.gossip.shutdown().await?)
    }
}

pub(crate) struct Store {
    gossip: ChitchatHandle,
    peers: Peers,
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
        for (owner, endpoint) in self.owners(key) {
            if owner == self.gossip.id().node_id {
                return self.apply(&method, key, body);
            }
            let path = utf8_percent_encode(key, NON_ALPHANUMERIC);
            let uri = format!("https://{endpoint}/local/{path}");
            let request = Request::builder().method(&method).uri(uri);
            let Ok(request) = request.body(Body::from(body.clone())) else {
                return (StatusCode::URI_TOO_LONG, Bytes::new());
            };
            match self.peers.send(&owner, request).await {
                Ok(reply) => return reply,
                Err(error) => {
                    let error = with_causes(&*error);
                    (self.log)(format!("{owner} failed ({error}); trying the next node"));
                }
            }
        }
        (StatusCode::SERVICE_UNAVAILABLE, Bytes::new())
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
    Extension(caller): Extension<Caller>,
    method: Method,
    Path(key): Path<String>,
    body: Bytes,
) -> Reply {
    (store.log)(format!("{method} {key:?} from {:?} at {}", caller.node_id, caller.addr));
    store.apply(&method, &key, body)
}

/// hyper's own message says only "client error (Connect)". The reason is among its sources.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let _ = write!(text, ": {cause}");
    }
    text
}
