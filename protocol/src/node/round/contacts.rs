//! Addresses that the application supplies while the node runs.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::id::NodeId;
use crate::node::exchange::Purpose;
use crate::node::{Node, Target};
use crate::time::Timestamp;
use crate::tuning::CONTACT_LIFETIME;

/// The addresses that were contacted recently.
#[derive(Debug, Default)]
pub(in crate::node) struct Contacts(BTreeMap<SocketAddr, Contact>);

#[derive(Debug)]
struct Contact {
    requested_at: Timestamp,
    last_reply: Option<(NodeId, Timestamp)>,
}

impl Contacts {
    /// A peer has replied to a request that was sent to this address.
    pub(in crate::node) fn record_reply(&mut self, addr: SocketAddr, peer: &str, now: Timestamp) {
        if let Some(contact) = self.0.get_mut(&addr) {
            contact.last_reply = Some((peer.into(), now));
        }
    }
}

impl Node {
    /// Starts one exchange with the node at this address, which does not become a seed.
    pub fn contact(&mut self, addr: SocketAddr, now: Timestamp) {
        self.advance(now);
        let kept = CONTACT_LIFETIME.of(self.config.gossip_interval);
        let last_reply = self.contacts.0.remove(&addr).and_then(|contact| contact.last_reply);
        self.contacts.0.retain(|_, contact| now.since(contact.requested_at) <= kept);
        self.contacts.0.insert(addr, Contact { requested_at: now, last_reply });
        if self.own.addresses.can_use(&addr) {
            self.gossip_with(Target::addr(addr), Purpose::Round);
        }
    }

    /// The node that has replied to [`Node::contact`] at this address, at or after `since`. For an
    /// address of this node, its own id.
    pub fn responder_at(&self, addr: SocketAddr, since: Timestamp) -> Option<&NodeId> {
        if self.own.addresses.is_own(&addr) {
            return Some(&self.config.node_id);
        }
        let (node_id, replied_at) = self.contacts.0.get(&addr)?.last_reply.as_ref()?;
        (*replied_at >= since).then_some(node_id)
    }

    /// Replaces the names of the seeds in the configuration and in [`Node::snapshot`]. Pass their
    /// addresses to [`Node::set_seed_addrs`].
    pub fn set_seed_names(&mut self, seeds: Vec<String>) {
        self.published.seeds = seeds.as_slice().into();
        self.config.seeds = seeds;
    }
}
