//! The transport over the simulated network.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::endpoint::Next;
use super::network::EndpointId;
use super::{MemoryNetwork, streams};
use crate::contract::{OpenOptions, Transport, TransportReceiver, TransportSender};
use crate::destination::Destination;
use crate::error::{OpenError, SendError};
use crate::inbound::Inbound;
use crate::inbox::InboxLimits;
use crate::stats::TransportStats;
use crate::streams::Streams;

/// Connects a node to a [`MemoryNetwork`].
///
/// By default, message lengths are those of UDP: 1,400 bytes preferred, 65,507 at most.
#[derive(Debug, Clone)]
pub struct MemoryTransport {
    network: MemoryNetwork,
    host_ips: Vec<IpAddr>,
    preferred: usize,
    max: usize,
    queue: InboxLimits,
    peer_capacity: Option<usize>,
}

impl MemoryTransport {
    pub(super) fn new(network: MemoryNetwork) -> Self {
        Self {
            network,
            host_ips: Vec::new(),
            preferred: 1_400,
            max: 65_507,
            queue: InboxLimits::default(),
            peer_capacity: None,
        }
    }

    /// Makes the transport behave like TCP and QUIC with their default settings.
    ///
    /// The node then streams large states, and gossips with only a few peers in a large cluster.
    ///
    /// Messages to a peer arrive once and in order, and may be up to about 1 MiB. The first waits a
    /// round trip for the handshake. One that the network loses arrives a round trip late. A
    /// limited [rate](super::Conditions::rate) delays messages instead of dropping them. A block in
    /// either direction drops them in both, as a broken connection does.
    ///
    /// This also enables the node's `listen` and `connect`. Their streams follow the same rules, but
    /// the bytes that a block holds up arrive when it is removed, unless the stream has timed out.
    #[must_use]
    pub fn with_connections(self) -> Self {
        let queue = InboxLimits { bytes: 16 << 20, ..self.queue };
        Self { peer_capacity: Some(12), queue, ..self }
            .with_message_lens(64 << 10, (1 << 20) + (64 << 10))
    }

    /// Sets the preferred and the maximum message length.
    ///
    /// The maximum is at least 1, and the preferred length is at most the maximum.
    #[must_use]
    pub fn with_message_lens(self, preferred: usize, max: usize) -> Self {
        let max = max.max(1);
        Self { preferred: preferred.clamp(1, max), max, ..self }
    }

    /// Sets the IP addresses that unspecified listen addresses stand for.
    ///
    /// The first one of the same family is used.
    #[must_use]
    pub fn with_host_ips(self, ips: impl IntoIterator<Item = IpAddr>) -> Self {
        Self { host_ips: ips.into_iter().map(|ip| ip.to_canonical()).collect(), ..self }
    }

    /// Limits the messages that are in transit to the node or waiting to be read.
    #[must_use]
    pub fn with_receive_queue(self, limits: InboxLimits) -> Self {
        Self { queue: limits, ..self }
    }
}

impl Transport for MemoryTransport {
    type Sender = MemorySender;
    type Receiver = MemoryReceiver;

    async fn open(self, options: OpenOptions) -> Result<(Self::Sender, Self::Receiver), OpenError> {
        let Self { network, host_ips, preferred, max, queue, peer_capacity } = self;
        let (id, wake) = {
            let mut state = network.lock();
            let id = state.bind(&options.listen, &host_ips, max, queue)?;
            if peer_capacity.is_some() {
                state.connections.add_user(id);
            }
            let wake = state.endpoint(id).map(|endpoint| Arc::clone(&endpoint.wake));
            (id, wake.unwrap_or_default())
        };

        let streams = peer_capacity.and_then(|_| streams::offer(&network, id, &options));
        let receiver = MemoryReceiver { network: network.clone(), id, wake };
        Ok((MemorySender { network, id, preferred, max, peer_capacity, streams }, receiver))
    }
}

/// The sending half of a [`MemoryTransport`].
#[derive(Debug)]
pub struct MemorySender {
    network: MemoryNetwork,
    id: EndpointId,
    preferred: usize,
    max: usize,
    peer_capacity: Option<usize>,
    streams: Option<Arc<Streams>>,
}

impl MemorySender {
    /// Returns the addresses at which peers see this node.
    ///
    /// They are in the order of [`local_addrs`](TransportSender::local_addrs), and differ from
    /// those if the node listens on an unspecified address. The list is empty after the transport
    /// is closed and its receiver dropped.
    #[must_use]
    pub fn network_addrs(&self) -> Vec<SocketAddr> {
        let mut state = self.network.lock();
        state.endpoint(self.id).map(|endpoint| endpoint.network.clone()).unwrap_or_default()
    }

    fn close_now(&self) {
        if let Some(streams) = &self.streams {
            streams.close_now();
        }
        self.network.lock().close(self.id);
    }
}

impl TransportSender for MemorySender {
    fn send(&self, to: &Destination, message: Bytes) -> Result<(), SendError> {
        self.network.lock().send(self.id, to, message)
    }

    fn preferred_message_len(&self) -> usize {
        self.preferred
    }

    fn max_message_len(&self) -> usize {
        self.max
    }

    fn peer_capacity(&self) -> Option<usize> {
        self.peer_capacity
    }

    fn local_addrs(&self) -> Vec<SocketAddr> {
        let mut state = self.network.lock();
        state.endpoint(self.id).map(|endpoint| endpoint.bound.clone()).unwrap_or_default()
    }

    fn stats(&self) -> TransportStats {
        let mut state = self.network.lock();
        let Some(endpoint) = state.endpoint(self.id) else { return TransportStats::default() };
        let mut stats = endpoint.stats.clone();
        stats.receive_queue_bytes = endpoint.queued_bytes();
        stats
    }

    async fn close(&self) {
        self.close_now();
    }
}

impl Drop for MemorySender {
    fn drop(&mut self) {
        self.close_now();
    }
}

/// The receiving half of a [`MemoryTransport`].
#[derive(Debug)]
pub struct MemoryReceiver {
    network: MemoryNetwork,
    id: EndpointId,
    wake: Arc<Notify>,
}

impl TransportReceiver for MemoryReceiver {
    async fn recv(&mut self) -> Option<Inbound> {
        loop {
            let next = self.network.lock().next(self.id, Instant::now());
            match next {
                Next::Ready(inbound) => return Some(inbound),
                Next::Closed => return None,
                Next::Empty => self.wake.notified().await,
                // Wake when the message is due, or when a new one is queued, which may be due
                // earlier.
                Next::Later(at) => {
                    let _ = timeout_at(at, self.wake.notified()).await;
                }
            }
        }
    }

    fn try_recv(&mut self) -> Option<Inbound> {
        match self.network.lock().next(self.id, Instant::now()) {
            Next::Ready(inbound) => Some(inbound),
            Next::Later(_) | Next::Empty | Next::Closed => None,
        }
    }
}

impl Drop for MemoryReceiver {
    fn drop(&mut self) {
        self.network.lock().stop_reading(self.id);
    }
}
