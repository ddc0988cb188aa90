//! Destinations of messages.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::addr::canonical;

/// The destination of a message.
///
/// This is a known node with all its addresses, a bare address such as a seed, or the path back to
/// a sender.
///
/// Cheap to clone. Addresses are [`canonical`], unique, and in order of preference.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Destination {
    node_id: Option<Arc<str>>,
    addrs: Arc<[SocketAddr]>,
    reply: Option<ReplyPath>,
    fresh_dial: bool,
}

impl Destination {
    /// Creates a destination for a known node with its advertised addresses.
    ///
    /// A transport that verifies identities rejects any other node at these addresses.
    #[must_use]
    pub fn node(node_id: impl Into<Arc<str>>, addrs: impl IntoIterator<Item = SocketAddr>) -> Self {
        let mut unique: Vec<SocketAddr> = Vec::new();
        for addr in addrs.into_iter().map(canonical) {
            if !unique.contains(&addr) {
                unique.push(addr);
            }
        }
        Self { node_id: Some(node_id.into()), addrs: unique.into(), reply: None, fresh_dial: false }
    }

    /// Creates a destination for whichever node listens at `addr`, for example a seed.
    #[must_use]
    pub fn addr(addr: SocketAddr) -> Self {
        Self { node_id: None, addrs: Arc::new([canonical(addr)]), reply: None, fresh_dial: false }
    }

    /// Creates a destination that replies along the path of a received message.
    ///
    /// This works even if the sender's addresses are unknown, or it is behind NAT.
    #[must_use]
    pub fn reply(path: ReplyPath) -> Self {
        Self { node_id: None, addrs: Arc::new([]), reply: Some(path), fresh_dial: false }
    }

    /// Adds a reply path, which takes precedence over the addresses.
    ///
    /// The transport falls back to the addresses if the path's connection has closed.
    #[must_use]
    pub fn with_reply(self, path: ReplyPath) -> Self {
        Self { reply: Some(path), ..self }
    }

    /// Sets or clears the hint for a [fresh dial](Self::wants_fresh_dial).
    ///
    /// This has no effect on a known node or a reply.
    #[must_use]
    pub fn with_fresh_dial(self, fresh: bool) -> Self {
        Self { fresh_dial: fresh && self.node_id.is_none() && self.reply.is_none(), ..self }
    }

    /// Returns whether the node would prefer a new connection for this message.
    ///
    /// The address may be a load balancer, where a new connection can lead to a different node.
    /// This is a hint, which transports may ignore. Behind NAT, the node may advertise the port that
    /// its peer sees, so a transport that does not build on `connections` must not dial from another
    /// port. One that wraps QUIC should pass on each `InboundMessage` instead of rebuilding it.
    #[must_use]
    pub fn wants_fresh_dial(&self) -> bool {
        self.fresh_dial
    }

    /// Returns the node's id, if known.
    #[must_use]
    pub fn node_id(&self) -> Option<&Arc<str>> {
        self.node_id.as_ref()
    }

    /// Returns the addresses, canonical and in order of preference. Empty for a plain reply.
    #[must_use]
    pub fn addrs(&self) -> &Arc<[SocketAddr]> {
        &self.addrs
    }

    /// Returns the reply path, if there is one.
    #[must_use]
    pub fn reply_path(&self) -> Option<ReplyPath> {
        self.reply
    }
}

/// The path back to the sender of a message.
///
/// Only the transport that created it can use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ReplyPath {
    remote: SocketAddr,
    token: u64,
}

impl ReplyPath {
    /// Creates a reply path.
    ///
    /// `remote` is the peer's address as seen by the transport, and is made [`canonical`]. `token`
    /// is anything that the transport needs to find the socket or connection again.
    #[must_use]
    pub fn new(remote: SocketAddr, token: u64) -> Self {
        Self { remote: canonical(remote), token }
    }

    /// Returns the peer's address as seen by this node, which may be that of a NAT gateway.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// Returns the transport's token.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_canonical_and_unique_and_keep_their_order() {
        let addrs = ["[::1]:9", "[::ffff:10.0.0.1]:7", "10.0.0.1:7"].map(|a| a.parse().unwrap());
        let destination = Destination::node("n", addrs);
        assert_eq!(
            destination.addrs().to_vec(),
            ["[::1]:9", "10.0.0.1:7"].map(|a| a.parse::<SocketAddr>().unwrap())
        );
        let path = ReplyPath::new("[::ffff:10.0.0.1]:7".parse().unwrap(), 3);
        assert_eq!(path.remote(), "10.0.0.1:7".parse().unwrap());
    }
}
