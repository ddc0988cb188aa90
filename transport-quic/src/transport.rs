//! The public transport type, and how it opens its sockets.

use std::net::SocketAddr;
use std::sync::Arc;

use chitchat_tls::TlsConfig;
use chitchat_transport::__internal::{Includes, offer_streams};
use chitchat_transport::connections::{ConnectionSender, Hub};
use chitchat_transport::{Inbox, OpenError, OpenOptions, SettingError, Transport};
use quinn::Endpoint;

use crate::accept::listen;
use crate::config::QuicConfig;
use crate::protocol::{Listener, Observer, Quic};
use crate::reset_key::ResetKey;
use crate::setup::{NoCipherSuite, Setup};
use crate::socket::{BoundSocket, SteadySocket, VirtualNetwork};

/// QUIC with mutual TLS, over IPv4 and IPv6.
///
/// ```no_run
/// use chitchat_tls::TlsConfig;
/// use chitchat_transport_quic::QuicTransport;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let identity = TlsConfig::from_pem_files("ca.pem", "node.pem", "node.key")?;
/// let transport = QuicTransport::new(identity);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct QuicTransport {
    identity: TlsConfig,
    pub(crate) config: QuicConfig,
    network: Option<Arc<dyn VirtualNetwork>>,
    has_streams: bool,
}

impl QuicTransport {
    /// Creates the transport with the default settings.
    ///
    /// `identity` holds this node's certificate and the CAs that it trusts.
    #[must_use]
    pub fn new(identity: TlsConfig) -> Self {
        Self { identity, config: QuicConfig::default(), network: None, has_streams: true }
    }

    /// Creates the transport with the given settings.
    ///
    /// # Errors
    ///
    /// Returns a [`SettingError`] that names the first setting that is out of range.
    pub fn with_config(identity: TlsConfig, config: QuicConfig) -> Result<Self, SettingError> {
        config.validate()?;
        Ok(Self { config, ..Self::new(identity) })
    }
}

/// Makes `transport` take all sockets from `network` instead of the operating system. Its connection
/// ids are then predictable.
#[cfg(feature = "__test-hooks")]
#[must_use]
pub fn on_network(transport: QuicTransport, network: Arc<dyn VirtualNetwork>) -> QuicTransport {
    QuicTransport { network: Some(network), ..transport }
}

/// Makes `transport` reject the ALPN protocol of streams, as a release without them does.
#[cfg(feature = "__test-hooks")]
#[must_use]
pub fn without_streams(transport: QuicTransport) -> QuicTransport {
    QuicTransport { has_streams: false, ..transport }
}

fn config_error(error: impl std::error::Error + Send + Sync + 'static) -> OpenError {
    OpenError::Config(Box::new(error))
}

impl Transport for QuicTransport {
    type Sender = ConnectionSender;
    type Receiver = Inbox;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, Inbox), OpenError> {
        let (sender, _, inbox) = self.open_hub(options)?;
        Ok((sender, inbox))
    }
}

impl QuicTransport {
    /// Binds the sockets and starts the hub. This is not async, so that it is compiled here rather
    /// than in each application.
    fn open_hub(
        self,
        options: OpenOptions,
    ) -> Result<(ConnectionSender, Arc<Hub<Quic>>, Inbox), OpenError> {
        let quic = self.protocol(&options)?;
        let bind = |addr: &SocketAddr| {
            quic.bind(*addr, self.config.socket_buffer_bytes)
                .map_err(|error| OpenError::Bind { addr: *addr, error })
        };
        let bound = options.listen.iter().map(bind).collect::<Result<Vec<_>, _>>()?;
        self.start(quic, &options, bound)
    }

    /// Creates the protocol's state, after checking the options, and that the certificate belongs
    /// to their node.
    pub(crate) fn protocol(&self, options: &OpenOptions) -> Result<Quic, OpenError> {
        options.check_listen()?;
        let tls =
            self.identity.bind(&options.cluster_id, &options.node_id).map_err(config_error)?;
        let mut setup = Setup::new(&self.config);
        setup.has_streams = self.has_streams;
        Ok(Quic::new(tls, setup, self.network.clone()))
    }

    /// Starts a hub that accepts QUIC connections on the `bound` sockets.
    pub(crate) fn start<P: Includes<Quic>>(
        self,
        protocol: P,
        options: &OpenOptions,
        bound: Vec<BoundSocket>,
    ) -> Result<(ConnectionSender, Arc<Hub<P>>, Inbox), OpenError> {
        let locals = bound.iter().map(|socket| socket.local).collect();
        let QuicConfig { connections, max_unproven_handshakes, .. } = self.config;
        let node_id = Arc::clone(&options.node_id);
        let sockets = protocol.part().sockets.clone();
        let (hub, inbox) =
            Hub::new(protocol, connections, node_id, locals, sockets, max_unproven_handshakes);

        let quic = hub.protocol.part();
        let server = Arc::new(quic.setup.server(&quic.tls.current()).map_err(config_error)?);
        let sender = ConnectionSender::start(Arc::clone(&hub))?;

        let mut listeners = Vec::new();
        for socket in bound {
            let local = socket.local;
            let bind_error = |error| OpenError::Bind { addr: local, error };
            let reset_key = ResetKey::new(&quic.tls, local);
            let reset_key = reset_key.ok_or(NoCipherSuite).map_err(config_error)?;

            let observer = Arc::new(Observer(Arc::downgrade(&hub)));
            let socket = Arc::new(SteadySocket::new(socket, observer, &quic.sockets));
            let endpoint = Endpoint::new_with_abstract_socket(
                quic.setup.endpoint(Arc::new(reset_key), quic.network.clone()),
                Some((*server).clone()),
                socket.clone(),
                quic.quinn_tasks.clone(),
            );
            listeners.push(Listener { local, endpoint: endpoint.map_err(bind_error)?, socket });
        }

        quic.set_listeners(listeners.clone());
        for listener in listeners {
            hub.spawn_essential(listen(Arc::clone(&hub), listener, Arc::clone(&server)));
        }
        offer_streams(&hub, options);
        Ok((sender, hub, inbox))
    }
}

#[cfg(test)]
mod tests;
