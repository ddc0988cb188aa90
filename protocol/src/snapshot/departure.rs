//! Reads the mark with which a node's state ends if it has left or stopped (rule E2).

use super::NodeState;
use crate::log::{KEY_STATUS, Mark};

/// Returns whether a node has announced its leave or its stop.
pub fn has_departed(state: &NodeState) -> bool {
    state.entries.get(KEY_STATUS).and_then(|entry| Mark::from_text(entry.value()?)).is_some()
}
