//! Addresses that belong neither to members nor to seeds: those that the application supplies while
//! the node runs, and those of members that are no longer trusted.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::id::NodeId;
use crate::members::Member;
use crate::node::exchange::Purpose;
use crate::node::{Node, Target};
use crate::partners::Retries;
use crate::time::Timestamp;
use crate::tuning::CONTACT_LIFETIME;

#[derive(Debug, Default)]
pub(in crate::node) struct Contacts {
    /// The addresses that were contacted recently.
    recent: BTreeMap<SocketAddr, Contact>,
    /// Where the members were that a reload has removed, and when it did (rule A2).
    untrusted: BTreeMap<NodeId, (Arc<[SocketAddr]>, Timestamp)>,
    retries: Retries,
}

#[derive(Debug)]
struct Contact {
    requested_at: Timestamp,
    last_reply: Option<(NodeId, Timestamp)>,
}

impl Contacts {
    /// A peer has replied to a request that was sent to this address.
    pub(in crate::node) fn record_reply(&mut self, addr: SocketAddr, peer: &str, now: Timestamp) {
        if let Some(contact) = self.recent.get_mut(&addr) {
            contact.last_reply = Some((peer.into(), now));
        }
    }
}

impl Node {
    /// Starts one exchange with the node at this address, which does not become a seed.
    pub fn contact(&mut self, addr: SocketAddr, now: Timestamp) {
        self.advance(now);
        let kept = CONTACT_LIFETIME.of(self.config.gossip_interval);
        let last_reply = self.contacts.recent.remove(&addr).and_then(|contact| contact.last_reply);
        self.contacts.recent.retain(|_, contact| now.since(contact.requested_at) <= kept);
        self.contacts.recent.insert(addr, Contact { requested_at: now, last_reply });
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
        let (node_id, replied_at) = self.contacts.recent.get(&addr)?.last_reply.as_ref()?;
        (*replied_at >= since).then_some(node_id)
    }

    /// Keeps the addresses of a member that is about to be removed as untrusted. If all nodes get
    /// new credentials at once, nothing else may be left by which they can find each other.
    pub(in crate::node) fn keep_addresses(&mut self, node_id: &NodeId) {
        if let Some(member) =
            self.members.get(node_id).filter(|member| member.has_state() && !member.has_left())
            && self.contacts.untrusted.len() < self.config.limits.max_nodes
        {
            let addrs = member.contact.addrs().clone();
            self.contacts.untrusted.insert(node_id.clone(), (addrs, self.now));
        }
    }

    /// Called in each round. Tries the kept addresses as often and as long as those of dead members.
    pub(in crate::node) fn revisit_untrusted(&mut self) {
        let grace = self.config.dead_node_grace_period();
        let untrusted = &mut self.contacts.untrusted;
        untrusted.retain(|node_id, (_, since)| {
            self.now.since(*since) < grace
                && !self.members.get(node_id).is_some_and(Member::has_state)
        });
        if untrusted.is_empty() {
            return;
        }
        let mut gone = Vec::new();
        for (addrs, since) in untrusted.values() {
            let usable = addrs.iter().filter(|addr| self.own.addresses.can_use(addr));
            gone.extend(usable.map(|addr| (*addr, self.now.since(*since))));
        }
        let (live_count, interval) = (self.members.live(), self.config.gossip_interval);
        if let Some(addr) = self.contacts.retries.choose(&gone, live_count, interval, &mut self.rng)
        {
            self.gossip_with(Target::addr(*addr), Purpose::Round);
        }
    }

    /// Replaces the names of the seeds in the configuration and in [`Node::snapshot`]. Pass their
    /// addresses to [`Node::set_seed_addrs`].
    pub fn set_seed_names(&mut self, seeds: Vec<String>) {
        self.published.seeds = seeds.as_slice().into();
        self.config.seeds = seeds;
    }
}
