//! Opens streams for the clients of hyper-util and tonic.

use std::sync::Arc;
use std::task::{Context, Poll};

use axum::http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tower_service::Service;

use super::uris::node_of;
use super::{BoxFuture, Error};
use crate::{ChitchatHandle, NodeId, PeerStream, StreamError, WeakChitchatHandle};

/// Opens the connections of a hyper-util client or a tonic `Channel` that you configure yourself.
///
/// Created by [`ChitchatHandle::connector`]. It connects to the node in the [URI](super::uri), unless
/// it is [bound](Self::to) to one. It does not keep its node running.
///
/// Prefer a [`Client`](super::Client), because these libraries give a connector no way to retire a
/// connection. They keep using one with an old certificate until that is no longer trusted, and the
/// requests in flight then fail. Their pools also ignore the case of a host, so never write a URI
/// by hand.
#[derive(Clone, Debug)]
pub struct Connector {
    node: WeakChitchatHandle,
    service: Arc<str>,
    target: Option<NodeId>,
}

impl ChitchatHandle {
    /// Returns a connector to `service` on any member, for hyper-util or tonic.
    ///
    /// [`http_client`](Self::http_client) is simpler, and loses no request when certificates change.
    #[must_use]
    pub fn connector(&self, service: &str) -> Connector {
        Connector { node: self.downgrade(), service: service.into(), target: None }
    }
}

impl Connector {
    /// Returns a connector that connects only to this node, whatever the URI.
    #[must_use]
    pub fn to(&self, node_id: &str) -> Connector {
        Connector { target: Some(NodeId::new(node_id)), ..self.clone() }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<PeerStream>;
    type Error = Error;
    type Future = BoxFuture<TokioIo<PeerStream>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Connector { node, service, target } = self.clone();
        Box::pin(async move {
            let target = target.map_or_else(|| node_of(&uri), Ok)?;
            let node = node.upgrade().ok_or(StreamError::Closed)?;
            Ok(TokioIo::new(node.connect(&target, &service).await?))
        })
    }
}

impl Connection for PeerStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
