//! Keeps a list of values up to date, and remembers the entries that isolation would remove.
//!
//! An entry is *kept* if it has expired or its node is dead, but its owner has not withdrawn it. A
//! snapshot still holds such a value, until the owner's renewal or deletion arrives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chitchat::{ClusterStateSnapshot, Error, NodeId, NodeState, NodeStatus};
use tokio::time::Instant;

use super::isolation::{Contact, MAX_RECOVERY, Outage, Reader};
use super::listed::Listed;
use super::selection::{Selection, Standing};
use crate::routes::view::View;

#[derive(Default)]
pub(super) struct List {
    pub(super) is_stale: bool,
    /// The key, node and value of each entry, sorted.
    pub(super) entries: Vec<(Arc<str>, NodeId, Arc<str>)>,
}

pub(super) struct Tracker<'a> {
    view: &'a View,
    selection: &'a Selection,
    snapshot: Arc<ClusterStateSnapshot>,
    nodes: BTreeMap<NodeId, Listed>,
    /// The nodes that have kept entries, and since when.
    kept: BTreeMap<NodeId, Instant>,
    outage: Option<Outage>,
    /// The node has restarted, and not rejoined its cluster yet. The other nodes are left out until
    /// it has, because their states arrive one by one.
    misses_stored_peers: bool,
}

impl<'a> Tracker<'a> {
    pub(super) fn new(view: &'a View, selection: &'a Selection) -> Result<Self, Error> {
        // In this order, so that the snapshot of a node that has rejoined has its cluster's state.
        let misses_stored_peers = view.checkup.misses_stored_peers();
        let snapshot = view.node.snapshot();

        let mut tracker = Tracker {
            view,
            selection,
            snapshot: Arc::clone(&snapshot),
            nodes: BTreeMap::new(),
            kept: BTreeMap::new(),
            outage: None,
            misses_stored_peers,
        };
        for state in snapshot.nodes() {
            tracker.update_node(&state.id().node_id, None)?;
        }

        let candidates = tracker.candidates().map(|state| &state.id().node_id);
        tracker.outage = Outage::reconstruct(tracker.reader(), candidates)?;
        Ok(tracker)
    }

    /// Adds the entries that an older tracker would be keeping.
    pub(super) fn recall(&mut self) -> Result<(), Error> {
        for state in Vec::from_iter(self.candidates().cloned()) {
            let node_id = &state.id().node_id;
            let is_in_outage = self.outage.as_ref().is_some_and(|it| it.nodes.contains(node_id));
            let is_heard = matches!(self.reader().contact(node_id)?, Contact::Heard);

            if is_in_outage || is_heard {
                self.nodes.insert(node_id.clone(), Listed::recalled(self.selection, &state));
                self.update_node(node_id, None)?;
            }
        }
        Ok(())
    }

    /// The other nodes that would be in the list if they were alive, and no key had expired.
    fn candidates(&self) -> impl Iterator<Item = &Arc<NodeState>> {
        self.snapshot.nodes().filter(|state| {
            !self.snapshot.is_self(state.id())
                && !self.misses_stored_peers
                && self.selection.standing(state) != Standing::Excluded
                && self.selection.last_known(state).next().is_some()
        })
    }

    pub(super) fn list(&self) -> List {
        let entries = self.nodes.iter().flat_map(|(node_id, listed)| {
            let entries = listed.entries.iter();
            entries.map(|(key, value)| (Arc::clone(key), node_id.clone(), Arc::clone(value)))
        });
        let mut entries: Vec<_> = entries.collect();
        entries.sort();
        List { is_stale: self.is_stale(), entries }
    }

    /// Applies a snapshot, and returns whether the list has changed.
    pub(super) fn advance(&mut self, snapshot: Arc<ClusterStateSnapshot>) -> Result<bool, Error> {
        let mut changed = self.selection.changed_nodes(&self.snapshot, &snapshot);
        // The deletion of an expired key is no event.
        let version = |snapshot: &ClusterStateSnapshot, node_id: &str| {
            snapshot.node(node_id).map(|state| state.max_version())
        };
        let has_written =
            |node_id: &&NodeId| version(&self.snapshot, node_id) != version(&snapshot, node_id);
        changed.extend(self.kept.keys().filter(has_written).cloned());
        let before = std::mem::replace(&mut self.snapshot, snapshot);

        if changed.is_empty() { Ok(false) } else { self.update(&changed, &before) }
    }

    /// Like [`advance`](Self::advance), but also applies what has changed with time alone.
    pub(super) fn review(&mut self, snapshot: Arc<ClusterStateSnapshot>) -> Result<bool, Error> {
        if self.misses_stored_peers && !self.view.checkup.misses_stored_peers() {
            *self = Tracker::new(self.view, self.selection)?;
            self.recall()?;
            self.log_staleness();
            return Ok(true);
        }

        let mut changed = self.selection.changed_nodes(&self.snapshot, &snapshot);
        changed.extend(self.kept.keys().cloned());
        let before = std::mem::replace(&mut self.snapshot, snapshot);

        self.update(&changed, &before)
    }

    fn update(
        &mut self,
        node_ids: &BTreeSet<NodeId>,
        before: &ClusterStateSnapshot,
    ) -> Result<bool, Error> {
        let was_stale = self.is_stale();

        // The outage is judged by the previous list, from which these nodes may be about to vanish.
        let (outage, reader) = (self.outage.take(), self.reader());
        self.outage = match outage {
            None => Outage::detect(reader, self.others())?,
            Some(outage) if self.kept.is_empty() && outage.has_healed(reader, self.others())? => {
                None
            }
            Some(outage) => outage.update(reader, self.others())?,
        };

        // The end of an outage must release all its entries, or the next update would begin another.
        let released = if self.outage.is_none() { self.kept.clone() } else { BTreeMap::new() };
        let mut has_changed = false;
        for node_id in node_ids.iter().chain(released.keys()) {
            has_changed |= self.update_node(node_id, before.node(node_id).map(Arc::as_ref))?;
        }

        if self.is_stale() != was_stale {
            self.log_staleness();
            has_changed = true;
        }
        Ok(has_changed)
    }

    /// Returns whether the node's entries have changed. See [`Listed::update`] for `before`.
    fn update_node(&mut self, node_id: &NodeId, before: Option<&NodeState>) -> Result<bool, Error> {
        let listed = self.nodes.remove(node_id);
        let kept_since = self.kept.remove(node_id).unwrap_or_else(Instant::now);
        let is_shown = !self.misses_stored_peers || *node_id == self.snapshot.self_id().node_id;
        let Some(state) = self.snapshot.node(node_id).filter(|_| is_shown) else {
            return Ok(listed.is_some());
        };

        let mut listed = listed.unwrap_or_else(|| Listed::empty(state));
        let mut has_changed = listed.update(self.selection, before, state);
        if listed.has_lost_entries() && self.keeps(state, kept_since)? {
            self.kept.insert(node_id.clone(), kept_since);
        } else {
            has_changed |= listed.release_lost();
        }

        if !listed.entries.is_empty() {
            self.nodes.insert(node_id.clone(), listed);
        }
        Ok(has_changed)
    }

    /// Whether a node's entries stay, although they have expired or it is dead.
    fn keeps(&self, state: &NodeState, kept_since: Instant) -> Result<bool, Error> {
        let (reader, node_id) = (self.reader(), &state.id().node_id);
        Ok(match reader.contact(node_id)? {
            Contact::Gone => false,
            Contact::Silent(_) => {
                self.outage.as_ref().is_some_and(|it| it.waits_for(reader, node_id))
            }
            Contact::Heard if self.outage.is_some() => true,
            // Its renewal or deletion is on its way. After a short outage, heartbeats arrive first.
            Contact::Heard => {
                state.status() == NodeStatus::Alive && kept_since.elapsed() < MAX_RECOVERY
            }
        })
    }

    fn reader(&self) -> Reader<'_> {
        let is_listed = self.nodes.contains_key(&self.snapshot.self_id().node_id);
        Reader { node: &self.view.node, snapshot: &self.snapshot, is_listed }
    }

    /// The nodes in the list, except this one.
    fn others(&self) -> impl Iterator<Item = &NodeId> + Clone {
        self.nodes.keys().filter(|node_id| **node_id != self.snapshot.self_id().node_id)
    }

    fn is_stale(&self) -> bool {
        self.misses_stored_peers || self.outage.as_ref().is_some_and(|outage| outage.is_isolation)
    }

    fn log_staleness(&self) {
        let (prefix, nodes) = (&self.selection.prefix, self.others().count());
        if self.is_stale() {
            tracing::warn!(
                ?prefix,
                nodes,
                "all other nodes in a list of values are silent: keeping their entries; check this \
                 node's network"
            );
        } else {
            tracing::info!(?prefix, nodes, "a list of values is current again");
        }
    }
}
