//! An HTTP client that replaces its connections before their certificates become invalid.
//!
//! hyper-util can `poison` a connection, but only through a request, not from its connector. So each
//! node has a pool of its own, which is replaced as a whole.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Request, Response, Uri};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tower_service::Service;

use super::uris::node_of;
use super::{BoxFuture, Connector, Error};
use crate::{ChitchatHandle, NodeId, PeerStream};

/// An HTTP/2 client for one service on all members.
///
/// Created by [`ChitchatHandle::http_client`]. It keeps one connection to each node that it calls,
/// for up to 90 s after the last request. Clones share these connections, and do not keep the node
/// running.
///
/// When either end gets a new certificate, new requests use a new connection, while those in flight
/// finish on the old one. A request has no timeout, and is never sent twice.
///
/// For gRPC, pass it to the `with_origin` of a client that tonic has generated, together with the
/// node's [URI](super::uri).
#[derive(Clone, Debug)]
pub struct Client {
    connector: Connector,
    pools: Arc<Mutex<BTreeMap<NodeId, Arc<Pool>>>>,
}

impl ChitchatHandle {
    /// Returns an HTTP client for `service` on any member. Keep it, to reuse its connections.
    #[must_use]
    pub fn http_client(&self, service: &str) -> Client {
        Client { connector: self.connector(service), pools: Arc::default() }
    }
}

impl Client {
    /// Sends a request to the node in its [URI](super::uri), and returns the start of the response.
    ///
    /// # Errors
    ///
    /// Fails if the URI names no node, no stream can be opened, or the stream fails. A response with
    /// any status is a success.
    pub fn request<B>(
        &self,
        request: Request<B>,
    ) -> impl Future<Output = Result<Response<Body>, Error>> + Send + use<B>
    where
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.clone().send(request.map(Body::new))
    }

    async fn send(self, request: Request<Body>) -> Result<Response<Body>, Error> {
        let node_id = node_of(request.uri())?;
        let response = self.pool_for(&node_id).client.request(request);
        let response = response.await.map_err(|error| Error::of_request(node_id, &error))?;
        Ok(response.map(Body::new))
    }

    fn pool_for(&self, node_id: &NodeId) -> Arc<Pool> {
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pool) = pools.get(node_id).filter(|pool| pool.is_current()) {
            return Arc::clone(pool);
        }

        pools.retain(|_, pool| pool.is_current());
        let pool = Arc::new(Pool::new(self.connector.clone()));
        pools.insert(node_id.clone(), Arc::clone(&pool));
        pool
    }
}

impl<B> Service<Request<B>> for Client
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<Response<Body>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        Box::pin(self.request(request))
    }
}

/// The connection to one node. Once this is dropped, it closes after its last request.
#[derive(Debug)]
struct Pool {
    client: legacy::Client<PoolConnector, Body>,
    is_retired: Arc<AtomicBool>,
}

impl Pool {
    fn new(connector: Connector) -> Pool {
        let is_retired = Arc::new(AtomicBool::new(false));
        let connector = PoolConnector { connector, is_retired: Arc::clone(&is_retired) };

        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder.http2_only(true).pool_timer(TokioTimer::new());
        Pool { client: builder.build(connector), is_retired }
    }

    fn is_current(&self) -> bool {
        !self.is_retired.load(Ordering::Relaxed)
    }
}

/// Retires its pool when a stream is superseded, ends, or is not opened.
#[derive(Clone)]
struct PoolConnector {
    connector: Connector,
    is_retired: Arc<AtomicBool>,
}

impl Service<Uri> for PoolConnector {
    type Response = TokioIo<PeerStream>;
    type Error = Error;
    type Future = BoxFuture<TokioIo<PeerStream>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.connector.poll_ready(cx)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let retire = |is_retired: Arc<AtomicBool>| is_retired.store(true, Ordering::Relaxed);
        let retirement = DropGuard::new(Arc::clone(&self.is_retired), retire);
        let connecting = self.connector.call(uri);
        Box::pin(async move {
            let stream = connecting.await?;
            let superseded = stream.inner().superseded();
            tokio::spawn(async move {
                superseded.await;
                drop(retirement);
            });
            Ok(stream)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ChitchatConfig;
    use crate::transport::memory::MemoryNetwork;

    #[tokio::test(start_paused = true)]
    async fn requests_to_unknown_nodes_leave_no_pools_behind() {
        let config = ChitchatConfig::builder("c", "n").listen(["10.0.0.1:0"]).tokio_clock();
        let transport = MemoryNetwork::new(1).transport().with_connections();
        let node = crate::spawn(config.build().unwrap(), transport).await.unwrap();
        let client = node.http_client("api");

        for number in 0..10 {
            let request = Request::get(format!("http://node-{number}/")).body(Body::empty());
            client.request(request.unwrap()).await.unwrap_err();
        }
        assert_eq!(client.pools.lock().unwrap().len(), 1);
    }
}
