//! What [`spawn_chitchat`](crate::spawn_chitchat) gossips over: the transports of 0.13, and every
//! transport of the library.

mod adapter;
mod backlog;
mod channel;
mod faults;
mod socket;
pub(crate) mod start;

use std::net::SocketAddr;

use async_trait::async_trait;
use futures_core::future::BoxFuture;

#[cfg(feature = "bridge")]
pub use crate::bridge::Bridge;
pub use channel::{ChannelTransport, Statistics};
pub use faults::TransportExt;
pub use socket::{RecvOutcome, SendOutcome, Socket, UdpSocket};
use start::{Nodes, Plan};

/// Something that a node can run on.
///
/// Implement [`open`](Self::open), as in 0.13. A [transport of the
/// library](chitchat::transport::Transport) that is `Clone` and `Sync` implements this trait
/// already.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// Opens a socket on this address.
    ///
    /// # Errors
    ///
    /// If the address cannot be used. Always for a bridge and for the library's transports: a socket
    /// cannot carry their second cluster or their verified identities.
    async fn open(&self, listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        anyhow::bail!(
            "{} has no socket to open on {listen_addr}; pass it to spawn_chitchat itself, or wrap \
             UdpTransport or ChannelTransport",
            std::any::type_name::<Self>()
        )
    }

    #[doc(hidden)]
    fn start(&self, mut plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>> {
        // Use tokio's clock, as 0.13 does, because the socket may be part of a test with paused
        // time.
        plan.tokio_clock = true;
        Box::pin(async move {
            let socket = self.open(plan.settings.addresses.listen).await?;
            let shortest = chitchat::protocol::Config::MIN_INTERVAL;
            let gossip_interval = plan.settings.gossip_interval.max(shortest);
            plan.start(adapter::Adapter { socket, gossip_interval }).await
        })
    }
}

impl<T: chitchat::transport::Transport + Clone + Sync> Transport for T {
    fn start(&self, plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>> {
        Box::pin(plan.start(self.clone()))
    }
}

/// Plain UDP, without authentication and encryption. Nodes of 0.13 cannot read its messages.
#[derive(Clone, Copy, Debug)]
pub struct UdpTransport;

#[async_trait]
impl Transport for UdpTransport {
    async fn open(&self, listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(UdpSocket::open(listen_addr).await?))
    }

    fn start(&self, plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>> {
        Box::pin(plan.start(chitchat::udp::PlainUdpTransport::new()))
    }
}
