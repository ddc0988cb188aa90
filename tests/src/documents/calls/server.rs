//! An HTTP server for the nodes of the cluster, and nobody else. It needs axum-server's feature
//! `tls-rustls-no-provider`.
//!
//! chitchat logs a warning when a handshake rejects a certificate, at most once a minute per reason.
//! Clients without a certificate or TLS are reported only to `accept_error_handler`.

use std::{error::Error, net::SocketAddr, sync::Arc};

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{Response, Result};
use axum::{Extension, Router, http::StatusCode};
use axum_server::tls_rustls::{RustlsAcceptor, RustlsConfig};
use axum_server::{ConnectionShutdown, Handle, accept::NoDelayAcceptor, tls::TlsInfo};
use chitchat::tls::NodeTls;

/// Serves until `handle` shuts it down. Handlers get their caller as `Extension<PeerIdentity>`.
pub(crate) async fn serve(
    listener: std::net::TcpListener,
    identity: NodeTls,
    router: Router,
    handle: Handle<SocketAddr>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let tls = RustlsConfig::from_config(Arc::new(identity.server_config(&["h2", "http/1.1"])?));
    let router = router.layer(from_fn_with_state(identity, authorize));
    axum_server::from_tcp(listener)?
        .acceptor(RustlsAcceptor::new(tls).acceptor(NoDelayAcceptor))
        .accept_error_handler(|addr, error| tracing::debug!(?addr, %error, "connection failed"))
        .handle(handle)
        .serve(router.into_make_service_with_connect_info::<SocketAddr>())
        .await?;
    Ok(())
}

async fn authorize(
    State(identity): State<NodeTls>,
    Extension(tls): Extension<Arc<TlsInfo>>,
    Extension(connection): Extension<ConnectionShutdown>,
    mut request: Request,
    next: Next,
) -> Result<Response> {
    let chain: Vec<_> = tls.peer_certificates.iter().map(|der| der.as_slice().into()).collect();
    let caller = identity.authorize_client(&chain).map_err(|error| {
        // The client's next connection shows the certificate that it has by then.
        connection.graceful_shutdown();
        let for_grpc = [("grpc-status", "7"), ("grpc-message", error.kind())];
        (StatusCode::FORBIDDEN, for_grpc, error.to_string())
    })?;
    request.extensions_mut().insert(caller);
    Ok(next.run(request).await)
}
