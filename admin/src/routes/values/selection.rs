//! Which keys of which nodes belong in a list of values.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;
use std::sync::Arc;

use chitchat::__internal::{last_value, last_values};
use chitchat::protocol::diff_prefix;
use chitchat::{ClusterStateSnapshot, Event, NodeId, NodeState, NodeStatus};

use crate::access::Access;
use crate::error_response::ErrorResponse;
use crate::routes::query::{NodeFilter, Parameters, take_prefix};
use crate::routes::view::View;

/// One node's values, by key.
pub(super) type Entries = BTreeMap<Arc<str>, Arc<str>>;

pub(super) struct Selection {
    pub(super) prefix: Arc<str>,
    nodes: NodeFilter,
    access: Arc<Access>,
}

impl Selection {
    pub(super) fn take(parameters: &mut Parameters, view: &View) -> Result<Self, ErrorResponse> {
        Ok(Selection {
            prefix: take_prefix(parameters, view)?,
            nodes: NodeFilter::take_conditions(parameters, &view.access)?,
            access: Arc::clone(&view.access),
        })
    }

    /// A node's entries as this node sees them now.
    pub(super) fn current(&self, state: &NodeState) -> Entries {
        if state.status() != NodeStatus::Alive || !self.nodes.admits(state) {
            return Entries::new();
        }

        let mut entries = self.last_known(state);
        entries.retain(|key, _| state.get(key).is_some());
        entries
    }

    /// The entries that a node would have if it were alive, and none of its keys had expired.
    pub(super) fn last_known(&self, state: &NodeState) -> Entries {
        if !self.nodes.admits_despite_expiry(state) {
            return Entries::new();
        }

        let shared = |(key, value): (&str, &Arc<str>)| (key.into(), Arc::clone(value));
        if self.access.shows_all() {
            return last_values(state, &self.prefix).map(shared).collect();
        }
        let keys = self.access.named_keys(&self.prefix);
        keys.filter_map(|key| Some((key, last_value(state, key)?))).map(shared).collect()
    }

    /// The nodes whose current entries may differ between two snapshots.
    pub(super) fn changed_nodes(
        &self,
        before: &ClusterStateSnapshot,
        after: &ClusterStateSnapshot,
    ) -> BTreeSet<NodeId> {
        let prefixes = once(&*self.prefix).chain(self.nodes.keys());
        let events = prefixes.flat_map(|prefix| diff_prefix(before, after, prefix));
        events.filter_map(subject).collect()
    }
}

/// The node whose keys or status an event changes.
fn subject(event: Event) -> Option<NodeId> {
    match event {
        Event::Joined { state } => Some(state.id().node_id.clone()),
        Event::KeySet { id, .. }
        | Event::KeyDeleted { id, .. }
        | Event::Removed { id, .. }
        | Event::Left { id }
        | Event::Failed { id }
        | Event::Recovered { id }
        | Event::Duplicate { id }
        | Event::ScheduledForDeletion { id } => Some(id.node_id),
        _ => None,
    }
}
