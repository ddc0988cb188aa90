//! A record of removed nodes, so that old heartbeats from peers do not bring them back (rule L7).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::id::{Incarnation, NodeId};
use crate::log::Head;
use crate::members::{Credential, Member};
use crate::time::Timestamp;

/// The record of a removed node.
#[derive(Clone, Debug)]
pub(crate) struct Removed {
    /// Earlier incarnations are ignored.
    pub(crate) incarnation: Incarnation,
    /// Heartbeats up to this one are ignored.
    pub(crate) heartbeat: u64,
    /// The estimated time at which that heartbeat was emitted.
    pub(crate) last_heartbeat_at: Timestamp,
    pub(crate) removed_at: Timestamp,
    /// Earlier states of its log are rejected ([`Member::min_state`](super::Member)).
    pub(crate) min_state: MinState,
}

impl Removed {
    /// Returns the record of a member, or `None` if this node has never had its state.
    pub(super) fn of(member: &Member, now: Timestamp) -> Option<Removed> {
        let version = member.copy.version();
        if version == 0 && member.min_state.version == 0 {
            return None;
        }

        let min_state = match member.credential() {
            Some(credential) if version > member.min_state.version => MinState {
                version,
                arrived_at: member.changed_at,
                proof: Some(Arc::new((Arc::clone(credential), member.copy.head().clone()))),
            },
            _ => member.min_state.clone(),
        };
        Some(Removed {
            min_state,
            incarnation: member.incarnation,
            heartbeat: member.vitals.heartbeat(),
            last_heartbeat_at: member.vitals.last_heartbeat_at(),
            removed_at: now,
        })
    }
}

/// The last state that this node had of a removed node's log. Peers cannot restore an earlier one.
///
/// It is only recorded if credentials are in use. The default, version 0, allows any state.
#[derive(Clone, Debug, Default)]
pub(crate) struct MinState {
    pub(crate) version: u64,
    /// When the state arrived, which bounds the remaining TTLs of its entries.
    pub(crate) arrived_at: Timestamp,
    /// The signed head and its credential. If the node returns with an earlier state or
    /// incarnation, this proves to it that it has had a later one.
    pub(crate) proof: Option<Arc<(Arc<Credential>, Head)>>,
}

/// The records of all removed nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct RemovedNodes {
    nodes: BTreeMap<NodeId, Removed>,
    /// The time of each removal, oldest first. Every record has an entry. An entry is outdated if
    /// its node no longer has a record with that time.
    order: VecDeque<(Timestamp, NodeId)>,
}

impl RemovedNodes {
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn get(&self, node_id: &str) -> Option<&Removed> {
        self.nodes.get(node_id)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &NodeId> {
        self.nodes.keys()
    }

    pub(super) fn add(&mut self, node_id: NodeId, removed: Removed) {
        self.order.push_back((removed.removed_at, node_id.clone()));
        self.nodes.insert(node_id, removed);

        // Nodes that keep coming and going leave outdated entries. Removing them visits every
        // entry, so wait until they are the majority.
        if self.order.len() > 2 * self.nodes.len() + 64 {
            let nodes = &self.nodes;
            self.order
                .retain(|(at, id)| nodes.get(id).is_some_and(|removed| removed.removed_at == *at));
        }
    }

    pub(crate) fn remove(&mut self, node_id: &str) {
        self.nodes.remove(node_id);
    }

    /// Drops the oldest records, and returns how many of them had not expired yet.
    ///
    /// At most `limit` records are kept. Those from before `expired` are dropped until half of
    /// `limit` is left.
    pub(crate) fn trim(&mut self, limit: usize, expired: Timestamp) -> u64 {
        let mut forgotten = 0;
        while let Some((at, node_id)) = self.order.front() {
            let is_current =
                self.nodes.get(node_id).is_some_and(|removed| removed.removed_at == *at);
            if is_current {
                let has_expired = *at < expired;
                // A record costs little, and may help even after it has expired.
                let max_records = if has_expired { limit / 2 } else { limit };
                if self.nodes.len() <= max_records {
                    break;
                }

                forgotten += u64::from(!has_expired);
                self.nodes.remove(node_id);
            }
            self.order.pop_front();
        }
        forgotten
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn removed_at(millis: i64) -> Removed {
        Removed {
            incarnation: Incarnation::default(),
            heartbeat: 1,
            last_heartbeat_at: Timestamp::ZERO,
            removed_at: Timestamp::from_millis(millis),
            min_state: MinState::default(),
        }
    }

    /// The record at the front keeps `trim` from reaching the outdated entries behind it.
    #[test]
    fn a_node_that_is_removed_again_and_again_uses_bounded_memory() {
        let mut removed = RemovedNodes::default();
        removed.add("gone".into(), removed_at(0));

        for millis in 1..=1_000 {
            removed.add("flapping".into(), removed_at(millis));
            removed.trim(10, Timestamp::MIN);
        }

        assert_eq!(removed.len(), 2);
        assert!(removed.order.len() < 100, "{} entries", removed.order.len());
    }
}
