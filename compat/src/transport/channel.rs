//! A network in memory, for tests.

use std::net::SocketAddr;

use chitchat::protocol::LinkLimits;
use chitchat::transport::memory::MemoryNetwork;
use futures_core::future::BoxFuture;

use super::{Nodes, Plan, Transport};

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
}

impl Transport for ChannelTransport {
    fn start(&self, mut plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>> {
        plan.tokio_clock = true;
        let preferred = LinkLimits::default().preferred_message_len;
        let transport = self.network.transport().with_message_lens(preferred, self.mtu);
        // A node that listens on 0.0.0.0 is reached at the address that it advertises.
        let ip = Some(plan.settings.addresses.advertise.ip()).filter(|ip| !ip.is_unspecified());
        Box::pin(plan.start(transport.with_host_ips(ip)))
    }
}
