//! Zones of link-local addresses (rule P16).
//!
//! A zone is the number of an interface, and means nothing to other hosts. So addresses travel
//! without one, and each node adds the zone through which it has heard of the member.

use std::net::SocketAddr;

use crate::id::NodeId;
use crate::node::Node;

impl Node {
    /// Records the zone of the address `from` which a message of `sender` came. The sender gets
    /// that zone. So does every member that has none yet, because this message may be the one that
    /// introduced it.
    pub(in crate::node) fn record_zone(&mut self, sender: &str, from: SocketAddr) {
        let zone = match from {
            SocketAddr::V6(from) if from.scope_id() != 0 => from.scope_id(),
            _ => return,
        };
        let members = self.members.iter().filter(|(node_id, member)| {
            member.contact.zone() != zone && (member.contact.zone() == 0 || ***node_id == *sender)
        });
        for node_id in members.map(|(node_id, _)| node_id.clone()).collect::<Vec<NodeId>>() {
            if let Some(member) = self.members.get_mut(&node_id) {
                member.contact.set_zone(zone);
                self.out.dirty.insert(node_id);
            }
        }
    }
}
