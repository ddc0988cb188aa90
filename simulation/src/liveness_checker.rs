//! Checks which nodes are listed as live, and how much state nodes keep.
//!
//! No node may list a process as live long after it has ended, whatever messages are still in
//! transit. A node that has left must not return.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use chitchat_protocol::__internal::Footprint;
use chitchat_protocol::{
    ClusterStateSnapshot, Incarnation, Limits, NodeId, NodeState, NodeStatus, Timestamp,
};

/// Records which processes have ended.
#[derive(Clone, Debug)]
pub struct LivenessChecker {
    ended: HashMap<(NodeId, Incarnation), Timestamp>,
    transit: Duration,
}

impl LivenessChecker {
    /// `transit` is how much a heartbeat's age may be underestimated: the total time that messages
    /// spend in transit or in queues, over all hops.
    pub fn new(transit: Duration) -> LivenessChecker {
        LivenessChecker { ended: HashMap::new(), transit }
    }

    /// Records that the process with this incarnation has ended.
    pub fn ended(&mut self, at: Timestamp, node_id: NodeId, incarnation: Incarnation) {
        self.ended.insert((node_id, incarnation), at);
    }

    /// Checks the changes between two consecutive snapshots. `timeout` is how long the node
    /// currently waits for a peer.
    pub fn check_snapshot(
        &self,
        at: Timestamp,
        before: Option<&ClusterStateSnapshot>,
        after: &ClusterStateSnapshot,
        timeout: impl Fn(&str) -> Option<Duration>,
    ) -> Result<(), String> {
        for state in after.nodes() {
            let node_id = &state.id().node_id;
            let old = before.and_then(|before| before.node(node_id));
            if old.is_some_and(|old| Arc::ptr_eq(old, state)) {
                continue;
            }
            let same = |old: &&Arc<NodeState>| old.incarnation() == state.incarnation();
            let old = old.filter(same).map(|old| old.status());
            let wait = timeout(node_id).unwrap_or_default();
            self.check_status(at, node_id, state.incarnation(), old, state.status(), wait)?;
        }
        Ok(())
    }

    /// Checks a status change of an incarnation.
    pub fn check_status(
        &self,
        at: Timestamp,
        node_id: &NodeId,
        incarnation: Incarnation,
        old: Option<NodeStatus>,
        new: NodeStatus,
        wait: Duration,
    ) -> Result<(), String> {
        if old == Some(NodeStatus::Left)
            && !matches!(new, NodeStatus::Left | NodeStatus::ScheduledForDeletion)
        {
            return Err(format!("{node_id}: {incarnation} is {new:?} after it left"));
        }
        if new != NodeStatus::Alive || old == Some(NodeStatus::Alive) {
            return Ok(());
        }
        match self.ended.get(&(node_id.clone(), incarnation)) {
            Some(ended) if at.since(*ended) > wait + self.transit => {
                let ago = at.since(*ended);
                Err(format!("{node_id}: {incarnation} turns live {ago:?} after its end"))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the name of an exceeded limit.
pub fn exceeded(held: &Footprint, limits: &Limits, node_ids: usize) -> Option<String> {
    // During an update, both the old and the new state can exist, and twice that while a new copy
    // is transferred.
    let parts = [
        ("nodes", held.nodes, limits.max_nodes.min(node_ids)),
        ("removed nodes", held.removed, node_ids),
        ("entries of one node", held.most_entries, 4 * limits.max_keys_per_node),
        ("bytes of one node", held.most_bytes, 4 * limits.max_bytes_per_node),
        ("early bytes", held.early_bytes, limits.max_early_bytes),
        ("pending exchanges", held.pending, limits.max_pending_exchanges),
        ("unsent messages", held.unsent, 0),
        ("notices", held.notices, 0),
    ];
    let (what, has, bound) = parts.into_iter().find(|(_, has, bound)| has > bound)?;
    Some(format!("it holds {has} {what}, and {bound} is the bound"))
}
