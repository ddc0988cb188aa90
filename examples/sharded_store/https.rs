//! HTTP between nodes, with the credentials of gossip.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{Request, StatusCode};
use axum::response::IntoResponse as _;
use chitchat::NodeId;
use chitchat::tls::{NodeTls, TlsError};
use hyper::service::{Service as _, service_fn};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;

const ALPN: &[&str] = &["http/1.1"];
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A crashed process refuses at once. This is for a host that has gone silent.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The same as axum's default limit for the body of a request.
const MAX_REPLY_BYTES: usize = 2 << 20;

/// The node that has sent a request. Handlers get it as an `Extension`.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) node_id: Arc<str>,
    pub(crate) addr: SocketAddr,
}

/// Serves the nodes of the cluster, and nobody else.
#[derive(Clone)]
pub(crate) struct Server {
    identity: NodeTls,
    acceptor: TlsAcceptor,
    router: Router,
}

impl Server {
    pub(crate) fn new(identity: NodeTls, router: Router) -> Result<Server, TlsError> {
        let acceptor = TlsAcceptor::from(Arc::new(identity.server_config(ALPN)?));
        Ok(Server { identity, acceptor, router })
    }

    /// Never returns. Dropping the future closes all connections.
    pub(crate) async fn run(self, listener: TcpListener, on_error: impl Fn(Error)) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    // Each handshake has its own task, so that a slow one delays no other.
                    Ok((stream, addr)) => {
                        connections.spawn(self.clone().serve(stream, addr));
                    }
                    Err(error) => {
                        on_error(error.into());
                        // The usual cause is a lack of file descriptors, which takes time to end.
                        sleep(Duration::from_millis(100)).await;
                    }
                },
                Some(ended) = connections.join_next() => {
                    if let Ok(Err(error)) = ended {
                        on_error(error);
                    }
                }
            }
        }
    }

    async fn serve(self, stream: TcpStream, addr: SocketAddr) -> Result<(), Error> {
        stream.set_nodelay(true)?;
        let stream = timeout(HANDSHAKE_TIMEOUT, self.acceptor.accept(stream)).await??;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let router = TowerToHyperService::new(self.router);
        let service = service_fn(|mut request: Request<_>| {
            // For each request, because a connection outlasts the revocation of its client.
            let routed = self.identity.authorize_client(&chain).map(|peer| {
                request.extensions_mut().insert(Caller { node_id: peer.node_id, addr });
                router.call(request)
            });
            async move {
                match routed {
                    Ok(response) => response.await,
                    // The client's next connection shows the certificate that it has by then.
                    Err(error) => {
                        let close = [("connection", "close")];
                        Ok((StatusCode::FORBIDDEN, close, error.to_string()).into_response())
                    }
                }
            }
        });
        let http = hyper::server::conn::http1::Builder::new();
        Ok(http.serve_connection(TokioIo::new(stream), service).await?)
    }
}

type Pool = Client<HttpsConnector<HttpConnector>, Body>;

/// A pool of connections for each node. A pool connects to no other node than its own.
pub(crate) struct Peers {
    identity: NodeTls,
    /// The pools, and the version of the credentials with which they were created.
    pools: Mutex<(u64, HashMap<NodeId, Pool>)>,
}

impl Peers {
    pub(crate) fn new(identity: NodeTls) -> Peers {
        Peers { identity, pools: Mutex::default() }
    }

    /// Sends a request with an `https` URI, and fails unless the node `to` answers it.
    pub(crate) async fn send(
        &self,
        to: &NodeId,
        request: Request<Body>,
    ) -> Result<(StatusCode, Bytes), Error> {
        let exchange = async {
            let (head, body) = self.pool(to)?.request(request).await?.into_parts();
            Ok((head.status, axum::body::to_bytes(Body::new(body), MAX_REPLY_BYTES).await?))
        };
        timeout(REQUEST_TIMEOUT, exchange).await?
    }

    fn pool(&self, node_id: &NodeId) -> Result<Pool, TlsError> {
        let (epoch, pools) = &mut *self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        // Connect again after a reload, so that both sides verify the current certificates.
        // Running requests finish on their connections.
        let current = self.identity.current().epoch();
        if std::mem::replace(epoch, current) != current {
            pools.clear();
        }
        if let Some(pool) = pools.get(node_id) {
            return Ok(pool.clone());
        }
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let mut https = HttpsConnector::from((tcp, self.identity.client_config(node_id, ALPN)?));
        https.enforce_https();
        let pool = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(https);
        pools.insert(node_id.clone(), pool.clone());
        Ok(pool)
    }
}
