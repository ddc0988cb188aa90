//! The transport that falls back to TCP, and how it opens its sockets.

mod protocol;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use chitchat_tls::TlsConfig;
use chitchat_transport::connections::{ConnectionSender, OpenSockets};
use chitchat_transport::{Inbox, OpenError, OpenOptions, SettingError, Transport};
use chitchat_transport_tcp::__internal::{Listener, Tcp, listen};

use crate::socket::BoundSocket;
use crate::{QuicConfig, QuicTransport};
use protocol::Auto;

/// With port 0, how many free UDP ports are tried to find one that is also free over TCP.
const PORT_ATTEMPTS: usize = 64;

/// QUIC where it works, and TLS over TCP where it does not. Requires the feature `auto`.
///
/// It listens on the same port number over UDP and TCP, and chooses for each peer: it prefers QUIC,
/// falls back to TCP if a dial fails or a connection goes silent, and returns to QUIC by itself.
/// Peers may also use [`QuicTransport`] or `TlsTcpTransport`.
///
/// Both protocols share one set of credentials and limits, so a fallback never weakens security.
/// [`peer_transports`](chitchat_transport::TransportStats::peer_transports) shows which one reaches
/// each peer.
///
/// ```no_run
/// use chitchat_tls::TlsConfig;
/// use chitchat_transport_quic::AutoTransport;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let identity = TlsConfig::from_pem_files("ca.pem", "node.pem", "node.key")?;
/// let transport = AutoTransport::new(identity);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AutoTransport {
    quic: QuicTransport,
}

impl AutoTransport {
    /// Creates the transport with the default settings.
    ///
    /// `identity` holds this node's certificate and the CAs that it trusts.
    #[must_use]
    pub fn new(identity: TlsConfig) -> Self {
        Self { quic: QuicTransport::new(identity) }
    }

    /// Creates the transport with the given settings.
    ///
    /// The limits in [`QuicConfig::connections`] apply to both protocols together.
    ///
    /// # Errors
    ///
    /// Returns a [`SettingError`] that names the first setting that is out of range.
    pub fn with_config(identity: TlsConfig, config: QuicConfig) -> Result<Self, SettingError> {
        Ok(Self { quic: QuicTransport::with_config(identity, config)? })
    }

    /// Binds the sockets and starts the hub. This is not async, so that it is compiled here rather
    /// than in each application.
    fn open_hub(mut self, options: OpenOptions) -> Result<(ConnectionSender, Inbox), OpenError> {
        let quic = self.quic.protocol(&options)?;
        let tcp = Tcp::with_tls(quic.tls.clone());

        let config = &mut self.quic.config;
        Tcp::apply_limits(&options.node_id, &mut config.connections)?;
        // Forged addresses must not be able to take all the handshakes that TCP's limit leaves.
        config.max_unproven_handshakes =
            config.max_unproven_handshakes.min(config.connections.max_handshakes.div_ceil(2));

        let bind_udp = |addr| BoundSocket::bind(addr, config.socket_buffer_bytes);
        let pairs = options.listen.iter().map(|addr| bind_both(*addr, &quic.sockets, bind_udp));
        let (bound, listeners): (Vec<_>, Vec<_>) = pairs.collect::<Result<_, _>>()?;

        let (sender, hub, inbox) = self.quic.start(Auto { quic, tcp }, &options, bound)?;
        for listener in listeners {
            hub.spawn_essential(listen(Arc::clone(&hub), listener));
        }
        Ok((sender, inbox))
    }
}

impl Transport for AutoTransport {
    type Sender = ConnectionSender;
    type Receiver = Inbox;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, Inbox), OpenError> {
        self.open_hub(options)
    }
}

/// Binds one port number over UDP and TCP.
fn bind_both(
    addr: SocketAddr,
    sockets: &OpenSockets,
    mut bind_udp: impl FnMut(SocketAddr) -> io::Result<BoundSocket>,
) -> Result<(BoundSocket, Listener), OpenError> {
    let mut attempts_left = if addr.port() == 0 { PORT_ATTEMPTS } else { 1 };
    loop {
        attempts_left -= 1;
        let udp = bind_udp(addr).map_err(|error| bind_error(addr, "UDP", error))?;
        match Listener::open(udp.local, sockets) {
            Ok(tcp) => return Ok((udp, tcp)),
            Err(error) if attempts_left > 0 && concerns_port(&error) => {}
            Err(error) => return Err(bind_error(addr, "TCP", error)),
        }
    }
}

/// Returns whether another port might work. Windows denies permission for a reserved port.
fn concerns_port(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied)
}

/// Converts a bind error, and names the protocol if the port is the problem.
///
/// Other errors keep their number, which selects the advice in the message.
fn bind_error(addr: SocketAddr, protocol: &str, mut error: io::Error) -> OpenError {
    if concerns_port(&error) {
        error = io::Error::new(error.kind(), format!("{protocol} port unavailable: {error}"));
    }
    OpenError::Bind { addr, error }
}
