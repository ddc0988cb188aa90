//! Serves HTTP/1, for WebSockets and for clients that use a [`Connector`](crate::http::Connector).

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::BufReader;

use super::Shared;
use crate::PeerStream;

/// Serves a connection, and returns `false` if a drain has cancelled its request.
pub(super) async fn serve(stream: BufReader<PeerStream>, shared: Arc<Shared>) -> bool {
    let caller = stream.get_ref().peer().clone();
    let service = service_fn(|request: Request<Incoming>| {
        let response = shared.handle(request.map(Body::new), caller.clone());
        async { Ok::<_, Infallible>(response.await) }
    });
    let connection = Builder::new().serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection.with_upgrades());

    // The caller sees any failure.
    tokio::select! {
        biased;
        _ = &mut connection => return true,
        () = shared.drain_begun() => connection.as_mut().graceful_shutdown(),
    }
    tokio::select! {
        biased;
        _ = connection => true,
        () = shared.drain_timed_out() => false,
    }
}
