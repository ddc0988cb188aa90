//! The transport and its sender. The receiver is a plain `Inbox`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chitchat_transport::__internal::InboxGauge;
use chitchat_transport::{
    Destination, Inbox, InboxLimits, OpenError, OpenOptions, SendError, SettingError, Transport,
    TransportSender, TransportStats, inbox,
};
use tokio::time::Instant;

use crate::config::PlainUdpConfig;
use crate::endpoint::Endpoint;
use crate::shared::{Phase, Shared};
use crate::socket::{OpenSocket, RealSockets};
use crate::{failover, mtu};

/// How long to send queued messages when the transport closes. A working socket needs far less. The
/// limit keeps a blocked or failing one from holding up the shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A transport over plain UDP, with no authentication and no encryption.
///
/// Use it only on [trusted networks](crate).
///
/// Open it in a tokio runtime with I/O and time enabled.
#[derive(Debug, Clone, Default)]
pub struct PlainUdpTransport {
    config: PlainUdpConfig,
}

impl PlainUdpTransport {
    /// Creates a transport with the default settings.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a transport with the given settings.
    ///
    /// # Errors
    ///
    /// Fails if a setting is out of range.
    pub fn with_config(config: PlainUdpConfig) -> Result<Self, SettingError> {
        config.validate()?;
        Ok(Self { config })
    }

    /// Opens the transport. This is not async, so that it is compiled here rather than in each
    /// application.
    fn open_sockets(self, options: &OpenOptions) -> Result<(PlainUdpSender, Inbox), OpenError> {
        let opener = RealSockets { buffer_bytes: self.config.socket_buffer_bytes };
        self.open_with(opener, options)
    }

    /// Opens the transport with any kind of sockets, so that tests can inject errors.
    pub(crate) fn open_with<O: OpenSocket>(
        self,
        opener: O,
        options: &OpenOptions,
    ) -> Result<(PlainUdpSender, Inbox), OpenError> {
        options.check_listen()?;
        let mut sockets = Vec::new();
        for addr in options.listen.iter().copied() {
            let opened = opener.open(addr).map_err(|error| OpenError::Bind { addr, error })?;
            sockets.push(opened);
        }

        let (inbox_sender, inbox) = inbox(InboxLimits {
            entries: self.config.receive_queue_messages,
            bytes: self.config.receive_queue_bytes,
        });
        let locals = sockets.iter().map(|(_, local)| *local).collect();
        let shared = Arc::new(Shared::new(self.config, locals, InboxGauge::of(&inbox_sender)));

        let opener = Arc::new(opener);
        for (index, (socket, local)) in sockets.into_iter().enumerate() {
            Endpoint::spawn(
                index,
                socket,
                local,
                Arc::clone(&shared),
                inbox_sender.clone(),
                Arc::clone(&opener),
            );
        }
        shared.spawn(mtu::run(Arc::clone(&shared)));
        shared.spawn(failover::run(Arc::clone(&shared)));

        tracing::debug!(node_id = %options.node_id, listening = ?shared.locals, "udp: open");
        Ok((PlainUdpSender { shared }, inbox))
    }
}

impl Transport for PlainUdpTransport {
    type Sender = PlainUdpSender;
    type Receiver = Inbox;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, Self::Receiver), OpenError> {
        self.open_sockets(&options)
    }
}

/// The sending half of a [`PlainUdpTransport`].
#[derive(Debug)]
pub struct PlainUdpSender {
    shared: Arc<Shared>,
}

impl TransportSender for PlainUdpSender {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        self.shared.send(to, message)
    }

    fn preferred_message_len(&self) -> usize {
        self.shared.config.preferred_message_len
    }

    fn max_message_len(&self) -> usize {
        self.shared.config.max_message_len
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        self.shared.locals.clone()
    }

    fn uses_host_network(&self) -> bool {
        true
    }

    fn stats(&self) -> TransportStats {
        self.shared.stats()
    }

    async fn close(&self) {
        let flushing = Phase::Flushing(Instant::now() + FLUSH_TIMEOUT);
        self.shared.phase.send_if_modified(|phase| {
            let open = *phase == Phase::Open;
            if open {
                *phase = flushing;
            }
            open
        });

        let mut running = self.shared.running.subscribe();
        // This cannot fail, because we hold the sender of the channel.
        let _ = running.wait_for(|running| *running == 0).await;
    }
}

impl Drop for PlainUdpSender {
    fn drop(&mut self) {
        self.shared.phase.send_replace(Phase::Closed);
    }
}
