//! What [`spawn_chitchat`](crate::spawn_chitchat) gossips over: the transports of 0.13, and every
//! transport of the library.

mod channel;
mod faults;
pub(crate) mod start;

use futures_core::future::BoxFuture;

#[cfg(feature = "bridge")]
pub use crate::bridge::Bridge;
pub use channel::{ChannelTransport, Statistics};
pub use faults::TransportExt;
use start::{Nodes, Plan};

/// Something that a node can run on.
///
/// You cannot implement this trait directly, because the messages of 0.13 do not exist here.
/// Implement [the library's trait](chitchat::transport::Transport), `Clone` and `Sync` instead.
pub trait Transport: Send + Sync + 'static {
    #[doc(hidden)]
    fn start(&self, plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>>;
}

impl<T: chitchat::transport::Transport + Clone + Sync> Transport for T {
    fn start(&self, plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>> {
        Box::pin(plan.start(self.clone()))
    }
}

/// Plain UDP, without authentication and encryption. Nodes of 0.13 cannot read its messages.
#[derive(Clone, Copy, Debug)]
pub struct UdpTransport;

impl Transport for UdpTransport {
    fn start(&self, plan: Plan) -> BoxFuture<'_, anyhow::Result<Nodes>> {
        Box::pin(plan.start(chitchat::udp::PlainUdpTransport::new()))
    }
}
