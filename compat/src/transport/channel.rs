//! A network in memory, for tests.

use std::net::SocketAddr;

use anyhow::Context as _;
use async_trait::async_trait;
use chitchat::protocol::LinkLimits;
use chitchat::transport::memory::{MemoryNetwork, MemoryReceiver, MemorySender, MemoryTransport};
use chitchat::transport::{
    self as native, Destination, Inbound, OpenOptions, TransportReceiver, TransportSender,
};
use futures_core::future::BoxFuture;

use super::{Nodes, Plan, RecvOutcome, SendOutcome, Socket, Transport};
use crate::ChitchatEnvelope;

/// The traffic of a whole [`ChannelTransport`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Statistics {
    /// Bytes of all messages that nodes have sent.
    pub num_bytes_total: u64,
    /// The number of those messages.
    pub num_messages_total: u64,
}

impl Statistics {
    /// Counts one message.
    pub fn record_message_len(&mut self, message_num_bytes: usize) {
        self.num_messages_total += 1;
        self.num_bytes_total += message_num_bytes as u64;
    }
}

/// A network in memory. Clones refer to the same network. Its nodes use tokio's clock, so tests can
/// pause time.
#[derive(Clone, Debug)]
pub struct ChannelTransport {
    network: MemoryNetwork,
    mtu: usize,
}

impl Default for ChannelTransport {
    /// Carries messages as long as those of UDP.
    fn default() -> Self {
        ChannelTransport::with_mtu(LinkLimits::default().max_message_len)
    }
}

impl ChannelTransport {
    /// A network for messages of up to `mtu` bytes. Nodes need at least 1,024.
    pub fn with_mtu(mtu: usize) -> Self {
        ChannelTransport { network: MemoryNetwork::new(0), mtu }
    }

    /// The traffic so far.
    pub fn statistics(&self) -> Statistics {
        let stats = self.network.stats();
        Statistics { num_bytes_total: stats.bytes_sent, num_messages_total: stats.messages_sent }
    }

    /// Drops all messages between two addresses, in both directions.
    pub async fn remove_link(&self, from_addr: SocketAddr, to_addr: SocketAddr) {
        self.network.partition(&[from_addr], &[to_addr]);
    }

    /// Undoes [`remove_link`](Self::remove_link).
    pub async fn add_link(&self, from_addr: SocketAddr, to_addr: SocketAddr) {
        self.network.unblock(&[from_addr], &[to_addr]);
        self.network.unblock(&[to_addr], &[from_addr]);
    }

    fn transport(&self) -> MemoryTransport {
        let preferred = LinkLimits::default().preferred_message_len;
        self.network.transport().with_message_lens(preferred, self.mtu)
    }
}

#[async_trait]
impl Transport for ChannelTransport {
    async fn open(&self, listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        // This network does not look at ids.
        let options = OpenOptions::new("", "", vec![listen_addr]);
        let (sender, receiver) = native::Transport::open(self.transport(), options).await?;
        Ok(Box::new(ChannelSocket { sender, receiver }))
    }

    fn start(&self, mut plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>> {
        plan.tokio_clock = true;
        // A node that listens on 0.0.0.0 is reached at the address that it advertises.
        let ip = Some(plan.settings.addresses.advertise.ip()).filter(|ip| !ip.is_unspecified());
        Box::pin(plan.start(self.transport().with_host_ips(ip)))
    }
}

struct ChannelSocket {
    sender: MemorySender,
    receiver: MemoryReceiver,
}

#[async_trait]
impl Socket for ChannelSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.sender.local_addrs().pop().context("the socket is closed")
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        envelope: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        let bytes = envelope.message.into_bytes();
        let num_bytes_sent = bytes.len();
        self.sender.send(&Destination::addr(to), bytes)?;
        Ok(SendOutcome { num_bytes_sent })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            let inbound = self.receiver.recv().await.context("the socket is closed")?;
            if let Inbound::Message(message) = inbound {
                return Ok(RecvOutcome {
                    from_addr: message.from.remote(),
                    num_bytes_received: message.bytes.len(),
                    envelope: ChitchatEnvelope::new(message.bytes),
                });
            }
        }
    }
}
