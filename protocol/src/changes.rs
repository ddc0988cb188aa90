//! Computes the events that lead from one snapshot of the cluster to another.
//!
//! Changes of membership are found up front, which is quick. A node may have millions of changed
//! keys, so these are compared lazily, in *slices* of about [`SLICE_ENTRIES`] events. Between two
//! slices, the caller can yield to other tasks.
//!
//! Keys are compared in key order, but must be reported in the order of their writes (*versions*).
//! This takes a merge sort: each slice produces a sorted *run*, and the runs are merged once all of
//! the node's keys have been compared.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::task::Poll;

use crate::event::Event;
use crate::id::NodeId;
use crate::log::{
    Difference, ForgetRequests, Key, SLICE_ENTRIES, SortedMap, VersionedValue, is_hidden,
};
use crate::snapshot::{ClusterStateSnapshot, NodeState, NodeStatus};

/// How many key comparisons count as much work as one event.
///
/// Freeing a slice of tombstones causes no events, but their neighbours in the map have to be
/// compared. With this ratio, that is one slice of work too.
const UNCHANGED_PER_EVENT: usize = 32;

/// Returns the changes between two snapshots.
///
/// The cost depends on the changes: parts that both snapshots share are skipped. The keys of
/// broadcasts are left out, as in [`NodeState::iter_prefix`].
pub fn diff(before: &ClusterStateSnapshot, after: &ClusterStateSnapshot) -> Vec<Event> {
    Changes::new(before, after).collect()
}

/// Like [`diff`], but only with changes of keys that start with `prefix`.
pub fn diff_prefix(
    before: &ClusterStateSnapshot,
    after: &ClusterStateSnapshot,
    prefix: &str,
) -> Vec<Event> {
    Changes::of_members_and_keys(before, after, Some(prefix.into())).collect()
}

/// Like [`diff`], but without changes of keys. With large states this is cheaper.
pub fn diff_members(before: &ClusterStateSnapshot, after: &ClusterStateSnapshot) -> Vec<Event> {
    Changes::of_members_and_keys(before, after, None).collect()
}

/// The events between two snapshots, computed as they are read.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// What remains to be reported, in order.
    items: VecDeque<Item>,
    /// Only keys with this prefix are reported. With `None`, no keys are.
    prefix: Option<Arc<str>>,
    /// Whether a key must equal the prefix, instead of only starting with it.
    is_exact: bool,
    /// The work since [`Changes::poll`] last returned `Pending`, in events.
    work: usize,
}

/// A finished event, or a comparison that will produce any number of them.
#[derive(Clone, Debug)]
enum Item {
    Event(Event),
    KeyDiff(KeyDiff),
}

/// The comparison of one node's keys.
///
/// If the node has joined or was removed, only one state exists, and the changes come in key order.
#[derive(Clone, Debug)]
struct KeyDiff {
    old: Option<Arc<NodeState>>,
    new: Option<Arc<NodeState>>,
    /// The key at which the next slice starts; `None` when all keys have been compared.
    next: Option<Key>,
    /// The unreported changes of each slice, sorted by [`Order`].
    runs: Vec<VecDeque<KeyChange>>,
    /// A min-heap for merging the runs. For each run that is not empty, it has the order of the
    /// first change, and the index in `runs`.
    run_fronts: BinaryHeap<Reverse<(Order, usize)>>,
}

/// A changed key. The value is `None` if the key was deleted or has expired.
type KeyChange = (Order, Key, Option<ValueAndVersion>);

/// The sort key of a change; see [`KeyDiff::order_of`]. Ties are reported in key order.
type Order = u64;

type ValueAndVersion = (Arc<str>, u64);

impl Changes {
    /// Returns the same events as [`diff`].
    pub fn new(before: &ClusterStateSnapshot, after: &ClusterStateSnapshot) -> Changes {
        Changes::of_members_and_keys(before, after, Some(Arc::default()))
    }

    /// Returns only [`Event::KeySet`] and [`Event::KeyDeleted`], for keys that start with `prefix`.
    ///
    /// This includes the keys of nodes that join or are removed. Without `before`, all nodes join.
    pub fn of_keys(
        before: Option<&ClusterStateSnapshot>,
        after: &ClusterStateSnapshot,
        prefix: &Arc<str>,
    ) -> Changes {
        Changes::of_selected_nodes(before, after, prefix, |_| true)
    }

    /// Like [`of_keys`](Self::of_keys), but treats a node that is not alive as having no keys.
    pub fn of_live_keys(
        before: Option<&ClusterStateSnapshot>,
        after: &ClusterStateSnapshot,
        prefix: &Arc<str>,
    ) -> Changes {
        let is_alive = |state: &NodeState| state.status() == NodeStatus::Alive;
        Changes::of_selected_nodes(before, after, prefix, is_alive)
    }

    /// Like [`of_live_keys`](Self::of_live_keys), but for a single key instead of a prefix.
    pub fn of_live_key(
        before: Option<&ClusterStateSnapshot>,
        after: &ClusterStateSnapshot,
        key: &Arc<str>,
    ) -> Changes {
        Changes { is_exact: true, ..Changes::of_live_keys(before, after, key) }
    }

    /// Returns the key events, as if both snapshots contained only the selected nodes.
    ///
    /// If a node has restarted, all its old keys are deleted before the new ones are set.
    fn of_selected_nodes(
        before: Option<&ClusterStateSnapshot>,
        after: &ClusterStateSnapshot,
        prefix: &Arc<str>,
        is_selected: impl Fn(&NodeState) -> bool,
    ) -> Changes {
        let mut changes = Changes { prefix: Some(prefix.clone()), ..Changes::default() };
        let no_nodes = Default::default();
        let before = before.map_or(&no_nodes, ClusterStateSnapshot::nodes_map);

        for difference in before.diff(after.nodes_map()) {
            let old = difference.before.filter(|state| is_selected(state));
            let new = difference.after.filter(|state| is_selected(state));
            if old.map(|state| state.incarnation()) == new.map(|state| state.incarnation()) {
                changes.push_keys(old, new);
            } else {
                changes.push_keys(old, None);
                changes.push_keys(None, new);
            }
        }
        changes
    }

    /// Returns all events about members, and those about the keys with `prefix`, if there is one.
    fn of_members_and_keys(
        before: &ClusterStateSnapshot,
        after: &ClusterStateSnapshot,
        prefix: Option<Arc<str>>,
    ) -> Changes {
        let mut changes = Changes { prefix, ..Changes::default() };
        // Collected on first use, because that visits every node.
        let mut requests = None;

        for Difference { before: old, after: new, .. } in before.nodes_map().diff(after.nodes_map())
        {
            match (old, new) {
                (Some(old), Some(new)) if old.incarnation() == new.incarnation() => {
                    changes.push_update(old, new);
                }
                (Some(old), None) => {
                    let requests = requests.get_or_insert_with(|| after.forget_requests());
                    let forgotten_by = forgotten_by(old, after, requests);
                    changes.push(Event::Removed { id: old.id().clone(), forgotten_by });
                }
                (old, Some(new)) => {
                    // A new incarnation replaces the old one.
                    if let Some(old) = old {
                        changes.push(Event::Removed { id: old.id().clone(), forgotten_by: None });
                    }
                    changes.push(Event::Joined { state: new.clone() });
                    changes.push_status(NodeStatus::Alive, new);
                }
                (None, None) => {}
            }
        }
        changes
    }

    fn push(&mut self, event: Event) {
        self.items.push_back(Item::Event(event));
    }

    /// Queues the comparison of a node's keys, unless no keys are reported.
    fn push_keys(&mut self, old: Option<&Arc<NodeState>>, new: Option<&Arc<NodeState>>) {
        let Some(prefix) = &self.prefix else { return };

        self.items.push_back(Item::KeyDiff(KeyDiff {
            old: old.cloned(),
            new: new.cloned(),
            next: Some(Key::new(prefix)),
            runs: Vec::new(),
            run_fronts: BinaryHeap::new(),
        }));
    }

    /// Queues the changes between two states of the same incarnation.
    fn push_update(&mut self, old: &Arc<NodeState>, new: &Arc<NodeState>) {
        self.push_keys(Some(old), Some(new));

        if old.advertise_addrs() != new.advertise_addrs() {
            let addrs = new.advertise_addrs().clone();
            self.push(Event::AddressesChanged { id: new.id().clone(), addrs });
        }
        if !old.has_certificate_of(new) {
            self.push(Event::CertificateChanged { id: new.id().clone() });
        }

        self.push_status(old.status(), new);
    }

    fn push_status(&mut self, old: NodeStatus, new: &NodeState) {
        if old == new.status() {
            return;
        }

        let id = new.id().clone();
        self.push(match new.status() {
            NodeStatus::Alive => Event::Recovered { id },
            NodeStatus::Dead => Event::Failed { id },
            NodeStatus::Left => Event::Left { id },
            NodeStatus::ScheduledForDeletion => Event::ScheduledForDeletion { id },
            NodeStatus::Duplicate => Event::Duplicate { id },
        });
    }

    /// Estimates the number of events. Call it before any is read.
    pub fn estimated_len(&self) -> u64 {
        let len = |item: &Item| match item {
            Item::Event(_) => 1,
            Item::KeyDiff(keys) => keys.estimated_len(),
        };
        self.items.iter().map(len).sum()
    }

    /// Returns the next event, or `None` at the end.
    ///
    /// Returns `Pending` after each slice of work. No waker is involved: the caller should let
    /// other tasks run, and then call it again.
    pub fn poll(&mut self) -> Poll<Option<Event>> {
        while self.work < SLICE_ENTRIES {
            let Some(Item::KeyDiff(keys)) = self.items.front_mut() else {
                return match self.items.pop_front() {
                    Some(Item::Event(event)) => Poll::Ready(Some(event)),
                    _ => Poll::Ready(None),
                };
            };

            let ready = keys.pop();
            if let Some(event) = ready {
                self.work += 1;
                return Poll::Ready(Some(event));
            }

            // No event is ready, so compare another slice, or move on to the next item.
            match keys.next.take() {
                Some(start) => {
                    let prefix = self.prefix.as_deref().unwrap_or("");
                    let max_key_len = if self.is_exact { prefix.len() } else { usize::MAX };
                    self.work += keys.compare(&start, prefix, max_key_len);
                }
                None => drop(self.items.pop_front()),
            }
        }

        self.work = 0;
        Poll::Pending
    }
}

impl Iterator for Changes {
    type Item = Event;

    /// Returns the next event, however many slices of work that takes.
    fn next(&mut self) -> Option<Event> {
        loop {
            if let Poll::Ready(event) = self.poll() {
                return event;
            }
        }
    }
}

/// Returns the node on whose request a member was `removed`, if any.
fn forgotten_by(
    removed: &NodeState,
    after: &ClusterStateSnapshot,
    requests: &ForgetRequests<'_>,
) -> Option<NodeId> {
    let node_id = &removed.id().node_id;

    // A request can outlast the return of its member. If the member then restarts, it disappears
    // until its new state has arrived, but not because of that request.
    if after.restarting.get(node_id).is_some() {
        return None;
    }

    // Snapshots have no heartbeats, and every request covers heartbeat 0.
    requests.requested_by(node_id, removed.incarnation(), 0).cloned()
}

/// Returns the version of an entry, unless it is absent, deleted or expired.
fn readable_version(entry: Option<&VersionedValue>) -> Option<u64> {
    entry.filter(|entry| entry.is_readable()).map(VersionedValue::version)
}

impl KeyDiff {
    /// Estimates the number of events: one per new version, but no more than there are entries.
    fn estimated_len(&self) -> u64 {
        let old_version = self.old.as_deref().map_or(0, NodeState::max_version);
        let new_version = self.new.as_deref().map_or(0, NodeState::max_version);

        let states = self.old.iter().chain(&self.new);
        let entries: u64 = states.map(|state| state.entries_map().len() as u64).sum();

        new_version.saturating_sub(old_version).clamp(1, entries.max(1))
    }

    /// Compares a slice of keys from `start` on, and adds its run. Returns the work, in events.
    ///
    /// The comparison stops at the first key that lacks the prefix or exceeds `max_key_len`.
    fn compare(&mut self, start: &Key, prefix: &str, max_key_len: usize) -> usize {
        let empty = SortedMap::default();
        let old = self.old.as_deref().map_or(&empty, NodeState::entries_map);
        let new = self.new.as_deref().map_or(&empty, NodeState::entries_map);

        let pairs = old.unshared(new, start.as_str());
        let mut pairs = pairs.take_while(|pair| {
            let key = pair.key.as_bytes();
            key.starts_with(prefix.as_bytes()) && key.len() <= max_key_len
        });

        let mut compared = 0;
        let mut run = Vec::new();
        while run.len() + compared / UNCHANGED_PER_EVENT < SLICE_ENTRIES {
            let Some(Difference { key, before, after }) = pairs.next() else { break };
            compared += 1;

            let new_version = readable_version(after);
            if readable_version(before) == new_version || is_hidden(key.as_str(), prefix) {
                continue;
            }

            let order = self.order_of(after);
            let value = after.and_then(VersionedValue::value_arc).cloned();
            run.push((order, key.clone(), value.zip(new_version)));
        }
        let work = run.len() + compared / UNCHANGED_PER_EVENT;

        run.sort_by_key(|(order, ..)| *order);
        if let Some((order, ..)) = run.first() {
            self.run_fronts.push(Reverse((*order, self.runs.len())));
            self.runs.push(run.into());
        }

        if work >= SLICE_ENTRIES {
            self.next = pairs.next().map(|pair| pair.key.clone());
        }

        // Even a comparison that finds no keys takes some work.
        work + 1
    }

    /// Returns where a change belongs among the events, given the key's entry in the new state.
    fn order_of(&self, new_entry: Option<&VersionedValue>) -> Order {
        // With only one state, all changes tie, and stay in key order.
        let Some(new) = &self.new else { return 0 };
        if self.old.is_none() {
            return 0;
        }

        match new_entry {
            Some(entry) if entry.is_readable() || entry.is_tombstone() => entry.version(),
            // The key has expired. Its owner will delete it with a version that is still to come.
            Some(_) => Order::MAX,
            // The tombstone has been garbage-collected, so its version was at most this one.
            None => new.last_gc_version(),
        }
    }

    /// Takes the next event. Returns `None` while a later slice could still contain an earlier one.
    fn pop(&mut self) -> Option<Event> {
        let is_sorted_by_version = self.old.is_some() && self.new.is_some();
        if is_sorted_by_version && self.next.is_some() {
            return None;
        }

        let Reverse((_, index)) = self.run_fronts.pop()?;
        let run = self.runs.get_mut(index)?;
        let (_, key, value) = run.pop_front()?;
        match run.front() {
            Some((order, ..)) => self.run_fronts.push(Reverse((*order, index))),
            // Free the memory of the finished run, but keep the indexes of the others.
            None => *run = VecDeque::new(),
        }

        let state = self.new.as_ref().or(self.old.as_ref())?;
        let id = state.id().clone();
        let key = key.to_arc();
        Some(match value {
            Some((value, version)) => Event::KeySet { id, key, value, version },
            None => Event::KeyDeleted { id, key },
        })
    }
}
