//! Which keys of which nodes belong in a list of values.

use std::collections::BTreeSet;
use std::iter::once;
use std::sync::Arc;

use chitchat::__internal::{changed_keys, last_value, last_values};
use chitchat::protocol::diff_prefix;
use chitchat::{ClusterStateSnapshot, Event, NodeId, NodeState, NodeStatus};

use crate::access::Access;
use crate::error_response::ErrorResponse;
use crate::routes::query::{NodeFilter, Parameters, take_prefix};
use crate::routes::view::View;

/// Whether a node's keys belong in the list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Included,
    /// They would if it were alive, and no key of a condition had expired.
    Lost,
    Excluded,
}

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

    pub(super) fn standing(&self, state: &NodeState) -> Standing {
        if state.status() == NodeStatus::Alive && self.nodes.admits(state) {
            Standing::Included
        } else if self.nodes.admits_despite_expiry(state) {
            Standing::Lost
        } else {
            Standing::Excluded
        }
    }

    /// A node's selected keys with their values, including those that have expired.
    pub(super) fn last_known<'a>(
        &'a self,
        state: &'a NodeState,
    ) -> impl Iterator<Item = (&'a str, &'a Arc<str>)> {
        let all = self.access.shows_all().then(|| last_values(state, &self.prefix));
        let named = self.access.named_keys(&self.prefix);
        let named = named.filter_map(|key| Some((key, last_value(state, key)?)));
        all.into_iter().flatten().chain(named)
    }

    /// The selected keys that may differ between two states of a node.
    pub(super) fn changed_keys<'a>(
        &'a self,
        before: &'a NodeState,
        after: &'a NodeState,
    ) -> impl Iterator<Item = &'a str> {
        changed_keys(before, after, &self.prefix).filter(|key| self.access.shows(key))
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
