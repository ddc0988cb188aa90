//! What the agent and its API read about stale copies of other members' keys.

use chitchat_protocol::__internal::{Inspector, StaleReplica};

use crate::handle::ChitchatHandle;

/// Returns up to `max` live members whose updates keep arriving late, with the highest lag first.
#[must_use]
pub fn stale_replicas(node: &ChitchatHandle, max: usize) -> Vec<StaleReplica> {
    let shared = node.shared();
    let now = shared.clock.now();
    Inspector::new(&shared.core_even_if_closed().node).stale_replicas(max, now)
}
