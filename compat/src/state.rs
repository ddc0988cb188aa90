//! The key-values of one node.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::listeners::Listeners;
use crate::writes::WriteQueue;
use crate::{ChitchatId, DeletionStatus, Heartbeat, Version, VersionedValue};

/// Successive states of a node share the entries that have not changed.
pub(crate) type Entries = BTreeMap<Arc<str>, Arc<VersionedValue>>;

/// The key-values of one node. Clones are cheap.
///
/// Only writes to [`Chitchat::self_node_state`](crate::Chitchat::self_node_state) reach other
/// nodes. A write to a clone changes that clone.
#[derive(Serialize, Deserialize)]
pub struct NodeState {
    pub(crate) chitchat_id: ChitchatId,
    pub(crate) heartbeat: Heartbeat,
    pub(crate) key_values: Arc<Entries>,
    pub(crate) max_version: Version,
    pub(crate) last_gc_version: Version,
    #[serde(skip)]
    pub(crate) owner: Option<Owner>,
}

/// Connects this node's own state to the write queue and the listeners. Clones have none.
pub(crate) struct Owner {
    pub(crate) writes: Arc<WriteQueue>,
    pub(crate) listeners: Arc<Listeners>,
}

impl NodeState {
    pub(crate) fn empty(chitchat_id: ChitchatId) -> NodeState {
        NodeState {
            chitchat_id,
            heartbeat: Heartbeat::default(),
            key_values: Arc::default(),
            max_version: 0,
            last_gc_version: 0,
            owner: None,
        }
    }

    /// An empty state that belongs to no running node.
    pub fn for_test() -> NodeState {
        NodeState::empty(ChitchatId::new("test-node", 0, (Ipv4Addr::LOCALHOST, 7280).into()))
    }

    /// The node that this state belongs to.
    pub fn chitchat_id(&self) -> &ChitchatId {
        &self.chitchat_id
    }

    /// The node's latest heartbeat. In a node's own state, the gossip intervals since its start.
    pub fn heartbeat(&self) -> Heartbeat {
        self.heartbeat
    }

    /// A version that grows with every change of the state.
    pub fn max_version(&self) -> Version {
        self.max_version
    }

    /// The version up to which tombstones have been dropped.
    pub fn last_gc_version(&self) -> Version {
        self.last_gc_version
    }

    /// [`last_gc_version`](Self::last_gc_version) and [`max_version`](Self::max_version).
    pub fn monotonic_property(&self) -> (Version, Version) {
        (self.last_gc_version, self.max_version)
    }

    /// The value of a key, unless it is deleted.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.key_values.get(key)?.readable()
    }

    /// The entry of a key, which may be a tombstone.
    pub fn get_versioned(&self, key: &str) -> Option<&VersionedValue> {
        self.key_values.get(key).map(Arc::as_ref)
    }

    /// Whether the key has a value.
    pub fn contains_key(&self, key: &str) -> bool {
        self.key_values.get(key).is_some_and(|entry| !entry.is_deleted())
    }

    /// All keys that have a value, in order.
    pub fn key_values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.key_values.iter().filter_map(|(key, entry)| Some((&**key, entry.readable()?)))
    }

    /// All entries in order, with the tombstones of keys that this node has seen.
    pub fn key_values_including_deleted(&self) -> impl Iterator<Item = (&str, &VersionedValue)> {
        self.key_values.iter().map(|(key, entry)| (&**key, &**entry))
    }

    /// All keys that start with `prefix` and have a value, in order.
    pub fn iter_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a VersionedValue)> + 'a {
        let rest = self.key_values.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        rest.map_while(move |(key, entry)| key.starts_with(prefix).then_some((&**key, &**entry)))
            .filter(|(_, entry)| !entry.is_deleted())
    }

    /// How many keys have a value.
    pub fn num_key_values(&self) -> usize {
        self.key_values.values().filter(|entry| !entry.is_deleted()).count()
    }

    /// Sets a key. Peers get all writes that were made under one lock together, and in
    /// their order.
    ///
    /// A write that exceeds a [limit](crate#limits) is logged as an error, and undone soon after
    /// the lock is released.
    pub fn set(&mut self, key: impl ToString, value: impl ToString) {
        self.set_if_new(&key.to_string(), value.to_string(), false);
    }

    /// Sets a key that expires after `marked_for_deletion_grace_period`. To set the same value
    /// again does not renew it; [`delete_after_ttl`](Self::delete_after_ttl) does.
    ///
    /// If this node restarts with a higher generation, the key stays readable under its old id.
    pub fn set_with_ttl(&mut self, key: impl ToString, value: impl ToString) {
        self.set_if_new(&key.to_string(), value.to_string(), true);
    }

    /// Deletes a key, if it has a value.
    pub fn delete(&mut self, key: &str) {
        self.refresh(key);
        if self.contains_key(key) {
            self.write(key, String::new(), DeletionStatus::Deleted(Instant::now()));
        }
    }

    /// Lets a key expire after `marked_for_deletion_grace_period` from now, if it has a value.
    pub fn delete_after_ttl(&mut self, key: &str) {
        self.refresh(key);
        if let Some(value) = self.get(key).map(str::to_owned) {
            self.write(key, value, DeletionStatus::DeleteAfterTtl(Instant::now()));
        }
    }

    /// Overwrites the `max_version` of this copy of the state. Peers never see this, because a
    /// running node numbers its writes itself.
    pub fn set_max_version(&mut self, max_version: Version) {
        self.max_version = max_version;
    }

    /// Raises the heartbeat of this copy of the state. True if it had one, and that was lower.
    /// Peers never see this, because a running node counts its heartbeats itself.
    pub fn try_set_heartbeat(&mut self, heartbeat: Heartbeat) -> bool {
        let before = self.heartbeat;
        self.heartbeat = before.max(heartbeat);
        before.0 > 0 && heartbeat > before
    }

    fn set_if_new(&mut self, key: &str, value: String, expires: bool) {
        self.refresh(key);
        if self.value_and_expiry(key) != Some((value.as_str(), expires)) {
            self.write(key, value, DeletionStatus::of_value(expires));
            self.call_listeners(key);
        }
    }

    /// Reads this key from the native node again. A write through the native handle reaches the
    /// view only later, so `set` would compare with a stale value, and might skip its write.
    fn refresh(&mut self, key: &str) {
        let snapshot = self.owner.as_ref().and_then(|owner| owner.writes.snapshot_for(key));
        let Some(own) = snapshot.as_ref().and_then(|snapshot| snapshot.self_state()) else {
            return;
        };

        let entry = own.get_versioned(key);
        let native = entry.and_then(|entry| Some((entry.value()?, entry.deadline().is_some())));
        if native == self.value_and_expiry(key) {
            return;
        }

        match native {
            Some((value, expires)) => {
                self.insert(key, value.to_owned(), DeletionStatus::of_value(expires));
                self.call_listeners(key);
            }
            None => self.insert(key, String::new(), DeletionStatus::Deleted(Instant::now())),
        }
    }

    fn value_and_expiry(&self, key: &str) -> Option<(&str, bool)> {
        let entry = self.get_versioned(key)?;
        Some((entry.readable()?, entry.expires()))
    }

    fn write(&mut self, key: &str, value: String, status: DeletionStatus) {
        self.insert(key, value, status);
        if let Some((owner, entry)) = self.owner.as_ref().zip(self.get_versioned(key)) {
            owner.writes.push(key, entry);
        }
    }

    fn insert(&mut self, key: &str, value: String, status: DeletionStatus) {
        self.max_version = self.max_version.saturating_add(1);
        let entry = VersionedValue { value, version: self.max_version, status };
        Arc::make_mut(&mut self.key_values).insert(key.into(), Arc::new(entry));
    }

    fn call_listeners(&self, key: &str) {
        if let Some((owner, value)) = self.owner.as_ref().zip(self.get(key)) {
            owner.listeners.call(&self.chitchat_id, key, value);
        }
    }

    /// The entries that this state does not share with `previous`, in the order of writing.
    pub(crate) fn entries_since(&self, previous: &Entries) -> Vec<(&str, &VersionedValue)> {
        let is_shared =
            |key: &str, entry| previous.get(key).is_some_and(|old| Arc::ptr_eq(old, entry));
        let new = self.key_values.iter().filter(|(key, entry)| !is_shared(key, entry));
        let mut new: Vec<_> = new.map(|(key, entry)| (&**key, &**entry)).collect();
        new.sort_by_key(|(_, entry)| entry.version);
        new
    }
}

impl Clone for NodeState {
    fn clone(&self) -> NodeState {
        NodeState {
            chitchat_id: self.chitchat_id.clone(),
            key_values: Arc::clone(&self.key_values),
            owner: None,
            ..*self
        }
    }
}

impl fmt::Debug for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeState")
            .field("chitchat_id", &self.chitchat_id)
            .field("max_version", &self.max_version)
            .field("key_values", &self.key_values)
            .finish_non_exhaustive()
    }
}

/// All states at one time. Its serialized form is that of 0.13.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterStateSnapshot {
    /// The state of each node, in the order of their ids.
    pub node_states: Vec<NodeState>,
    /// The addresses of the seeds.
    pub seed_addrs: HashSet<SocketAddr>,
}
