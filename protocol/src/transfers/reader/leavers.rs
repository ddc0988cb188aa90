//! Moves transfers away from peers that are leaving or stopping (rule T3).
//!
//! Such a peer is about to stop, and its host may never report a closed port. It is therefore
//! removed from a transfer like a peer that refuses, with two exceptions:
//!
//! - It keeps serving its own log, because its leave waits for that to be delivered.
//! - It keeps serving a log until a responsive peer that stays has it, as it may run much longer.

use crate::id::NodeId;
use crate::members::{Member, Members};
use crate::time::Timestamp;
use crate::transfers::{Reader, Transfer};

impl Reader {
    /// Fails over from a peer that has started to leave.
    pub(crate) fn record_leave(&mut self, members: &mut Members, peer: &str, now: Timestamp) {
        let has_peer =
            |transfer: &Transfer| transfer.provider_peers().any(|known| *known.node_id == *peer);

        for owner in &self.owners {
            if members.transfer(owner).is_some_and(has_peer) {
                remove_leavers(members, owner, now);
                self.due = now;
            }
        }
    }
}

/// Removes the leaving providers that the transfer of an owner's log can do without.
pub(super) fn remove_leavers(members: &mut Members, owner: &str, now: Timestamp) {
    let Some(transfer) = members.transfer(owner) else { return };
    if !transfer.holders().any(|holder| stays(members, &holder.node_id, now)) {
        return;
    }

    let leavers: Vec<NodeId> = transfer
        .provider_peers()
        .filter(|peer| *peer.node_id != *owner && is_leaving(members, &peer.node_id))
        .map(|peer| peer.node_id.clone())
        .collect();
    if let Some(transfer) = members.transfer_mut(owner) {
        transfer.remove_providers(|provider| leavers.contains(&provider.peer.node_id), now);
    }
}

/// Returns whether a peer can replace one that departs.
///
/// A missed reply is enough to doubt that, because a departure may end before the failure detector's
/// verdict. A peer that is no member counts, since a joining node's sources can be such peers.
fn stays(members: &Members, peer: &str, now: Timestamp) -> bool {
    members.get(peer).is_none_or(|member| {
        let is_responsive = member.is_live() && member.contact.reach.misses(now) == 0;
        is_responsive && !member.is_departing()
    })
}

fn is_leaving(members: &Members, peer: &str) -> bool {
    members.get(peer).is_some_and(Member::is_departing)
}
