//! The events between two snapshots, all at once or in slices.
//!
//! Changes of members are found first, which is quick. Changes of one node's keys are found in key
//! order and reported in the order of their versions, so each slice is sorted, and the slices are
//! merged at the end.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::task::Poll;

use crate::event::Event;
use crate::log::{Difference, Key, SLICE_ENTRIES, VersionedValue, is_hidden};
use crate::snapshot::{ClusterStateSnapshot, NodeState, NodeStatus};

/// A key that has not changed is only compared, which costs far less than an event. With this
/// ratio, the leaves from which a slice of tombstones was swept are one slice of work.
const UNCHANGED_PER_EVENT: usize = 32;

/// The changes between two snapshots.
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
    Changes::with(before, after, Some(prefix.into())).collect()
}

/// Like [`diff`], but without changes of keys. With large states this is cheaper.
pub fn diff_members(before: &ClusterStateSnapshot, after: &ClusterStateSnapshot) -> Vec<Event> {
    Changes::with(before, after, None).collect()
}

/// The events between two snapshots, computed as they are read. Not part of the API.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Changes {
    items: VecDeque<Item>,
    /// Only keys with this prefix are reported. With `None`, no keys are.
    prefix: Option<Arc<str>>,
    /// Whether a key must equal the prefix, instead of only starting with it.
    is_exact: bool,
    /// The work since the last pause, in events.
    work: usize,
}

#[derive(Clone, Debug)]
enum Item {
    Event(Event),
    KeyDiff(KeyDiff),
}

/// The changes of one node's keys. If the node has joined or was removed, only one state exists,
/// and the changes come in key order.
#[derive(Clone, Debug)]
struct KeyDiff {
    old: Option<Arc<NodeState>>,
    new: Option<Arc<NodeState>>,
    /// The key at which the next slice starts; `None` when all keys have been compared.
    next: Option<Key>,
    /// One run per slice: its changes, sorted by their order among the events.
    runs: Vec<VecDeque<KeyChange>>,
    /// A heap for merging the runs: the order of the first change in each, and the index of the
    /// run.
    run_fronts: BinaryHeap<Reverse<(u64, usize)>>,
}

/// A change: its order among the events, the key, and the new value and version unless it is
/// deleted.
type KeyChange = (u64, Key, Option<(Arc<str>, u64)>);

impl Changes {
    /// What [`diff`] returns.
    pub fn new(before: &ClusterStateSnapshot, after: &ClusterStateSnapshot) -> Changes {
        Changes::with(before, after, Some(Arc::default()))
    }

    /// Only [`Event::KeySet`] and [`Event::KeyDeleted`], also for the keys of nodes that join or are
    /// removed. Without `before`, all nodes join.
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

    fn with(
        before: &ClusterStateSnapshot,
        after: &ClusterStateSnapshot,
        prefix: Option<Arc<str>>,
    ) -> Changes {
        let mut changes = Changes { prefix, ..Changes::default() };
        let mut requests = None;
        for Difference { before: old, after: new, .. } in before.nodes_map().diff(after.nodes_map())
        {
            match (old, new) {
                (Some(old), Some(new)) if old.incarnation() == new.incarnation() => {
                    changes.push_update(old, new);
                }
                (Some(old), None) => {
                    let requests = requests.get_or_insert_with(|| after.forget_requests());
                    let node_id = &old.id().node_id;
                    // A request can outlast the return of its member, which may then restart.
                    let has_restarted = after.restarting.get(node_id).is_some();
                    let request = requests.requested_by(node_id, old.incarnation(), 0);
                    let forgotten_by = request.filter(|_| !has_restarted).cloned();
                    changes.push(Event::Removed { id: old.id().clone(), forgotten_by });
                }
                (old, Some(new)) => {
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

    fn push_keys(&mut self, old: Option<&Arc<NodeState>>, new: Option<&Arc<NodeState>>) {
        if let Some(prefix) = &self.prefix {
            let (old, new, next) = (old.cloned(), new.cloned(), Some(Key::new(prefix)));
            let (runs, run_fronts) = Default::default();
            self.items.push_back(Item::KeyDiff(KeyDiff { old, new, next, runs, run_fronts }));
        }
    }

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

    /// An estimate of the number of events, before any is read: each new version counts as one.
    pub fn estimated_len(&self) -> u64 {
        let version =
            |state: &Option<Arc<NodeState>>| state.as_ref().map_or(0, |state| state.max_version());
        let len = |item: &Item| match item {
            Item::Event(_) => 1,
            Item::KeyDiff(KeyDiff { old, new, .. }) => {
                let entry_counts =
                    [old, new].into_iter().flatten().map(|state| state.entries_map().len() as u64);
                version(new).saturating_sub(version(old)).clamp(1, entry_counts.sum::<u64>().max(1))
            }
        };
        self.items.iter().map(len).sum()
    }

    /// The next event, or `None` at the end. `Pending` after each slice of work: let other tasks
    /// run, and call it again.
    pub fn poll(&mut self) -> Poll<Option<Event>> {
        while self.work < SLICE_ENTRIES {
            let Some(Item::KeyDiff(keys)) = self.items.front_mut() else {
                let Some(Item::Event(event)) = self.items.pop_front() else {
                    return Poll::Ready(None);
                };
                return Poll::Ready(Some(event));
            };
            if let Some(event) = keys.pop() {
                self.work += 1;
                return Poll::Ready(Some(event));
            }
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

    /// Works without a pause.
    fn next(&mut self) -> Option<Event> {
        loop {
            if let Poll::Ready(event) = self.poll() {
                return event;
            }
        }
    }
}

impl KeyDiff {
    /// Compares a slice of the keys, and returns the work, in events.
    ///
    /// The comparison stops at the first key that lacks the prefix or exceeds `max_key_len`.
    fn compare(&mut self, start: &Key, prefix: &str, max_key_len: usize) -> usize {
        let empty = Default::default();
        let [old, new] = [&self.old, &self.new]
            .map(|state| state.as_ref().map_or(&empty, |state| state.entries_map()));
        let watermark = self.old.as_ref().and(self.new.as_ref()).map(|new| new.last_gc_version());
        let pairs = old.unshared(new, start.as_str());
        let mut pairs = pairs.take_while(|pair| {
            let key = pair.key.as_bytes();
            key.starts_with(prefix.as_bytes()) && key.len() <= max_key_len
        });
        let (mut compared, mut run) = (0, Vec::new());
        while run.len() + compared / UNCHANGED_PER_EVENT < SLICE_ENTRIES
            && let Some(Difference { key, before, after }) = pairs.next()
        {
            compared += 1;
            let old_version =
                before.filter(|entry| entry.is_readable()).map(VersionedValue::version);
            let new_version =
                after.filter(|entry| entry.is_readable()).map(VersionedValue::version);
            if old_version == new_version || is_hidden(key.as_str(), prefix) {
                continue;
            }
            let order = watermark.map_or(0, |watermark| match after {
                Some(entry) if new_version.is_some() || entry.is_tombstone() => entry.version(),
                // The key has expired. The owner's deletion will follow.
                Some(_) => u64::MAX,
                // The tombstone has been dropped, so it was at or below the watermark.
                None => watermark,
            });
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
        work + 1
    }

    /// The next event. `None` while a later slice could still contain an earlier one.
    fn pop(&mut self) -> Option<Event> {
        if self.next.is_some() && self.old.is_some() && self.new.is_some() {
            return None;
        }
        let Reverse((_, index)) = self.run_fronts.pop()?;
        let run = self.runs.get_mut(index)?;
        let (_, key, value) = run.pop_front()?;
        match run.front() {
            Some((order, ..)) => self.run_fronts.push(Reverse((*order, index))),
            None => *run = VecDeque::new(),
        }
        let (id, key) = (self.new.as_ref().or(self.old.as_ref())?.id().clone(), key.to_arc());
        Some(match value {
            Some((value, version)) => Event::KeySet { id, key, value, version },
            None => Event::KeyDeleted { id, key },
        })
    }
}
