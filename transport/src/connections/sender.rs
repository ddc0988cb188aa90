//! Implements [`TransportSender`] on top of a [`Hub`].
//!
//! The hub holds the transport's connections and tasks. Dropping the sender closes the transport
//! without waiting.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use chitchat_notary::Notary;

use crate::connections::config::ConnectionConfig;
use crate::connections::hub::Hub;
use crate::connections::janitor;
use crate::connections::protocol::Protocol;
use crate::{Destination, OpenError, SendError, TransportSender, TransportStats};

/// The sending half of a transport with connections.
#[derive(Debug)]
pub struct ConnectionSender {
    hub: Arc<dyn AnyHub>,
    notary: Option<Arc<dyn Notary>>,
    uses_host_network: bool,
}

impl ConnectionSender {
    /// Starts the tasks that maintain the connections and the certificates.
    ///
    /// # Errors
    ///
    /// Returns an error if the node's credentials cannot be used for signing.
    pub fn start<P: Protocol>(hub: Arc<Hub<P>>) -> Result<Self, OpenError> {
        #[cfg_attr(not(feature = "tls"), allow(unused_mut))]
        let mut notary = None;
        #[cfg(feature = "tls")]
        if let Some(tls) = hub.protocol.tls() {
            let tls_notary = tls.notary().map_err(|error| OpenError::Config(Box::new(error)))?;
            notary = Some(tls_notary);
            crate::connections::trust::start(&hub, tls);
        }

        if let Some(seed) = hub.protocol.jitter_seed() {
            hub.connections().backoffs.seed_jitter(seed);
        }
        let uses_host_network = hub.protocol.uses_host_network();

        hub.spawn_essential(janitor::run(Arc::clone(&hub)));
        Ok(Self { hub, notary, uses_host_network })
    }
}

impl TransportSender for ConnectionSender {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        Arc::clone(&self.hub).send(to, message)
    }

    fn preferred_message_len(&self) -> usize {
        self.hub.config().preferred_message_len
    }

    fn max_message_len(&self) -> usize {
        self.hub.config().max_message_len
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.hub.locals().to_vec()
    }

    fn uses_host_network(&self) -> bool {
        self.uses_host_network
    }

    fn peer_capacity(&self) -> Option<usize> {
        Some(self.hub.config().gossip_connections)
    }

    fn max_connections(&self) -> Option<usize> {
        Some(self.hub.config().max_connections)
    }

    fn notary(&self) -> Option<Arc<dyn Notary>> {
        self.notary.clone()
    }

    fn stats(&self) -> TransportStats {
        self.hub.stats()
    }

    async fn close(&self) {
        self.hub.close().await;
    }
}

impl Drop for ConnectionSender {
    fn drop(&mut self) {
        self.hub.close_now();
    }
}

/// A [`Hub`] with its protocol erased. Behind a trait object, the hub's code is compiled once with
/// its transport, and not again in each application.
trait AnyHub: Debug + Send + Sync {
    fn send(self: Arc<Self>, to: &Destination, message: Bytes) -> Result<(), SendError>;
    fn config(&self) -> &ConnectionConfig;
    fn locals(&self) -> &[SocketAddr];
    fn stats(&self) -> TransportStats;
    fn close(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
    /// Closes without waiting for anything.
    fn close_now(&self);
}

impl<P: Protocol> AnyHub for Hub<P> {
    fn send(self: Arc<Self>, to: &Destination, message: Bytes) -> Result<(), SendError> {
        Hub::send(&self, to, message)
    }

    fn config(&self) -> &ConnectionConfig {
        &self.config
    }

    fn locals(&self) -> &[SocketAddr] {
        &self.locals
    }

    fn stats(&self) -> TransportStats {
        Hub::stats(self)
    }

    fn close(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.close_gracefully())
    }

    fn close_now(&self) {
        Hub::close_now(self);
    }
}
