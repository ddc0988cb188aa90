//! Tracks addresses that belong neither to members nor to seeds.
//!
//! These are the addresses passed to `Node::contact`, and those of members that were removed
//! because their certificates are no longer trusted (rule A2).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;

use super::Inputs;
use crate::id::NodeId;
use crate::members::Member;
use crate::partners::Retries;
use crate::time::Timestamp;
use crate::tuning::Intervals;

/// How long an address passed to `Node::contact` is remembered after the last request, so that the
/// caller can learn which node has replied.
const CONTACT_LIFETIME: Intervals = Intervals(10);

/// The addresses of both kinds.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    /// The addresses that were recently passed to `Node::contact`.
    recent: BTreeMap<SocketAddr, Contact>,
    /// The members that were removed when the CAs or revocation lists changed.
    untrusted: BTreeMap<NodeId, Untrusted>,
    /// Limits how often the untrusted members are contacted.
    retries: Retries,
}

/// Where to look for a removed member, which may return with new credentials.
#[derive(Debug)]
struct Untrusted {
    addrs: Arc<[SocketAddr]>,
    removed_at: Timestamp,
}

/// The latest request to an address, and the node that last replied there.
#[derive(Debug)]
struct Contact {
    requested_at: Timestamp,
    last_reply: Option<(NodeId, Timestamp)>,
}

impl Contacts {
    /// Records a peer's reply to a request that was sent to `addr`.
    pub(crate) fn record_reply(&mut self, addr: SocketAddr, peer: &str, now: Timestamp) {
        if let Some(contact) = self.recent.get_mut(&addr) {
            contact.last_reply = Some((peer.into(), now));
        }
    }

    /// Records a request to `addr`, and forgets the addresses that have not been asked for a while.
    pub(crate) fn record_request(&mut self, addr: SocketAddr, interval: Duration, now: Timestamp) {
        let kept = CONTACT_LIFETIME.of(interval);
        let last_reply = self.recent.remove(&addr).and_then(|contact| contact.last_reply);
        self.recent.retain(|_, contact| now.since(contact.requested_at) <= kept);
        self.recent.insert(addr, Contact { requested_at: now, last_reply });
    }

    /// Returns the node that replied at `addr`, at or after `since`.
    pub(crate) fn responder_at(&self, addr: SocketAddr, since: Timestamp) -> Option<&NodeId> {
        let (node_id, replied_at) = self.recent.get(&addr)?.last_reply.as_ref()?;
        (*replied_at >= since).then_some(node_id)
    }

    /// Stores the addresses of a member that is about to be removed as untrusted.
    ///
    /// If all nodes get new credentials at the same time, they may have no other way to reconnect.
    pub(crate) fn keep_untrusted(&mut self, node_id: &NodeId, inputs: Inputs<'_>) {
        let Some(member) = inputs.members.get(node_id) else { return };
        let has_room = self.untrusted.len() < inputs.config.limits.max_nodes;
        if has_room && member.has_state() && !member.has_left() {
            let untrusted =
                Untrusted { addrs: member.contact.addrs().clone(), removed_at: inputs.now };
            self.untrusted.insert(node_id.clone(), untrusted);
        }
    }

    pub(crate) fn has_untrusted_at(&self, addr: &SocketAddr) -> bool {
        self.untrusted.values().any(|removed| removed.addrs.contains(addr))
    }

    /// Returns addresses of untrusted members as often and for as long as dead ones are contacted.
    /// Called in each round.
    pub(crate) fn poll_untrusted(
        &mut self,
        inputs: Inputs<'_>,
        rng: &mut StdRng,
    ) -> Option<SocketAddr> {
        let Inputs { config, members, addresses, now, .. } = inputs;
        let grace = config.dead_node_grace_period();
        self.untrusted.retain(|node_id, removed| {
            let has_returned = members.get(node_id).is_some_and(Member::has_state);
            !has_returned && now.since(removed.removed_at) < grace
        });
        if self.untrusted.is_empty() {
            return None;
        }

        let mut gone = Vec::new();
        for Untrusted { addrs, removed_at } in self.untrusted.values() {
            let usable = addrs.iter().filter(|addr| addresses.can_use(addr));
            gone.extend(usable.map(|addr| (*addr, now.since(*removed_at))));
        }
        self.retries.choose(&gone, members.live(), config.gossip_interval, rng).copied()
    }
}
