//! An open transport with its type erased.
//!
//! The node's task (the *driver*) uses its transport through these two traits. It is therefore
//! compiled once, instead of again in each application for each transport that it uses.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use chitchat_protocol::{CertificateInfo, LinkLimits, Notary};
use chitchat_transport::{
    Destination, Inbound, SendError, TransportReceiver, TransportSender, TransportStats,
};
use futures_core::future::BoxFuture;

/// A dyn-compatible [`TransportSender`].
pub(crate) trait Sender: Send + Sync {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError>;
    fn limits(&self) -> LinkLimits;
    fn local_addrs(&self) -> Vec<SocketAddr>;
    fn uses_host_network(&self) -> bool;
    fn notary(&self) -> Option<Arc<dyn Notary>>;
    fn stats(&self) -> TransportStats;
    fn close(&self) -> BoxFuture<'_, ()>;

    /// Returns the certificate details that the node announces, if the transport has a certificate.
    fn certificate(&self) -> Option<CertificateInfo> {
        let stats = self.stats();
        let expires_at = stats.credentials_expire_at?;
        Some(CertificateInfo::new(expires_at, stats.trust_anchors, stats.certificate_issuer))
    }
}

impl<S: TransportSender> Sender for S {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        TransportSender::send(self, to, message)
    }

    fn limits(&self) -> LinkLimits {
        LinkLimits::new(self.preferred_message_len(), self.max_message_len())
            .with_max_peers(self.peer_capacity())
            .with_max_connections(self.max_connections())
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        TransportSender::local_addrs(self)
    }

    fn uses_host_network(&self) -> bool {
        TransportSender::uses_host_network(self)
    }

    fn notary(&self) -> Option<Arc<dyn Notary>> {
        TransportSender::notary(self)
    }

    fn stats(&self) -> TransportStats {
        TransportSender::stats(self)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(TransportSender::close(self))
    }
}

/// A wait for the next message or report. The future owns the receiver, and hands it back.
pub(crate) type Receiving = BoxFuture<'static, (Box<dyn Receiver>, Option<Inbound>)>;

/// A dyn-compatible [`TransportReceiver`].
pub(crate) trait Receiver: Send {
    /// Waits for the next item.
    ///
    /// This takes ownership, so that the driver can keep the future across iterations of its loop
    /// instead of allocating a new one for each.
    fn recv(self: Box<Self>) -> Receiving;
    fn try_recv(&mut self) -> Option<Inbound>;
}

impl<R: TransportReceiver> Receiver for R {
    fn recv(mut self: Box<Self>) -> Receiving {
        Box::pin(async move {
            let inbound = TransportReceiver::recv(&mut *self).await;
            (self as Box<dyn Receiver>, inbound)
        })
    }

    fn try_recv(&mut self) -> Option<Inbound> {
        TransportReceiver::try_recv(self)
    }
}
