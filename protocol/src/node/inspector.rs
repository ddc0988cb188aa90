//! Read-only queries that the other crates of this workspace need, but applications do not.
//!
//! Most queries are in the module whose state they read.

use crate::node::Node;

/// A read-only view of a node's internal state.
#[derive(Clone, Copy, Debug)]
pub struct Inspector<'a> {
    pub(super) node: &'a Node,
}

impl<'a> Inspector<'a> {
    /// Gives access to the state behind a node's warnings and checks.
    pub fn new(node: &'a Node) -> Inspector<'a> {
        Inspector { node }
    }
}

#[cfg(any(test, feature = "__fuzzing"))]
impl Inspector<'_> {
    /// Checks that each copy of a log is exactly the state that its head describes (rule K1).
    pub fn check_copies(self) -> Result<(), String> {
        self.node.members.iter().try_for_each(|(node_id, member)| {
            member.copy.check_state().map_err(|error| format!("copy of {node_id}: {error}"))
        })
    }
}
