//! Immutable views of all nodes and their key-value pairs, through which applications read.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::certificate::CertificateInfo;
use crate::id::{ChitchatId, Incarnation};
use crate::log::{
    Bin, ForgetRequests, KEY_CERTIFICATE, RESERVED_PREFIX, SortedMap, VersionedValue, is_hidden,
};

mod departure;
mod last_values;
mod persistent_map;
mod serde_form;

pub use departure::has_departed;
pub use last_values::{changed_keys, last_value, last_values};
pub use persistent_map::PersistentMap;
use serde_form::{UncheckedNode, UncheckedSnapshot, key_values, node_states};

/// The status of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NodeStatus {
    /// The node's heartbeats are arriving in time.
    Alive,
    /// The node's port is closed, or its heartbeats have timed out.
    Dead,
    /// The node left the cluster gracefully.
    Left,
    /// The node has been dead or gone for half of the grace period, and is no longer gossiped.
    ScheduledForDeletion,
    /// This node has stopped gossiping, because another process uses its node id.
    ///
    /// The status appears only in the node's own snapshot; its peers see the other process. When
    /// that process is gone, this node becomes alive again with a later generation.
    Duplicate,
}

/// A read-only view of one node's status and keys, at the time of a snapshot.
///
/// Two states are equal if their visible content is equal. For its JSON form see
/// [`ClusterStateSnapshot`].
///
/// ```compile_fail,E0616
/// fn forge(state: &mut chitchat_protocol::NodeState) {
///     state.max_version += 1;
/// }
/// ```
///
/// ```compile_fail,E0599
/// fn forge(state: &mut chitchat_protocol::NodeState) {
///     state.set("key", "value");
/// }
/// ```
///
/// ```compile_fail,E0451
/// fn forge(state: &mut chitchat_protocol::NodeState) {
///     let chitchat_protocol::NodeState { last_gc_version, .. } = state;
///     *last_gc_version = 7;
/// }
/// ```
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "UncheckedNode")]
pub struct NodeState {
    #[serde(rename = "chitchat_id")]
    pub(crate) id: ChitchatId,
    pub(crate) incarnation: Incarnation,
    pub(crate) status: NodeStatus,
    /// Milliseconds since 1970.
    pub(crate) status_since_ms: u64,
    #[serde(rename = "advertise_addrs")]
    pub(crate) addrs: Arc<[SocketAddr]>,
    pub(crate) max_version: u64,
    pub(crate) last_gc_version: u64,
    /// All entries, including those that the application does not see: tombstones, expired keys,
    /// and keys that are reserved for the protocol.
    #[serde(rename = "key_values", serialize_with = "key_values")]
    pub(crate) entries: SortedMap<VersionedValue>,
    /// The number of readable keys, once it has been counted.
    #[serde(skip)]
    pub(crate) key_count: OnceLock<usize>,
    /// Receives the entries when the state is dropped, so that a large map is freed incrementally.
    #[serde(skip)]
    pub(crate) bin: Bin,
}

impl Drop for NodeState {
    fn drop(&mut self) {
        self.bin.take(&mut self.entries);
    }
}

impl PartialEq for NodeState {
    fn eq(&self, other: &NodeState) -> bool {
        self.id == other.id
            && self.incarnation == other.incarnation
            && self.status == other.status
            && self.status_since_ms == other.status_since_ms
            && self.addrs == other.addrs
            && self.max_version == other.max_version
            && self.last_gc_version == other.last_gc_version
            && self.has_key_values_of(other)
    }
}

impl Eq for NodeState {}

impl NodeState {
    /// Returns the node's id and generation.
    pub fn id(&self) -> &ChitchatId {
        &self.id
    }

    /// Returns the incarnation that this state belongs to.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Returns the node's status, as seen by the node that took the snapshot.
    pub fn status(&self) -> NodeStatus {
        self.status
    }

    /// Returns the time of the last status change, as seen by the node that took the snapshot.
    ///
    /// For a node that was already dead or had left when it was discovered, this is the time of its
    /// last heartbeat.
    ///
    /// The time is based on the wall clock of the node that took the snapshot.
    pub fn status_since(&self) -> SystemTime {
        let since_1970 = Duration::from_millis(self.status_since_ms);
        UNIX_EPOCH.checked_add(since_1970).unwrap_or(UNIX_EPOCH)
    }

    /// Returns the node's advertised addresses, of which there are up to 8.
    pub fn advertise_addrs(&self) -> &Arc<[SocketAddr]> {
        &self.addrs
    }

    /// Returns the expiry of the node's certificate and its trusted CAs, if it announces them.
    pub fn certificate(&self) -> Option<CertificateInfo> {
        CertificateInfo::decode(self.entries.get(KEY_CERTIFICATE)?.value()?)
    }

    /// Returns whether both states have the same visible keys, values, versions and deadlines.
    fn has_key_values_of(&self, other: &NodeState) -> bool {
        self.entries.diff(&other.entries).all(|pair| {
            let ours = pair.before.filter(|entry| entry.is_readable());
            let theirs = pair.after.filter(|entry| entry.is_readable());
            is_hidden(pair.key.as_str(), "") || ours == theirs
        })
    }

    /// Returns whether both states announce the same certificate and CAs.
    pub(crate) fn has_certificate_of(&self, other: &NodeState) -> bool {
        let text = |state: &NodeState| state.entries.get(KEY_CERTIFICATE)?.value_arc().cloned();
        text(self) == text(other)
    }

    /// Returns the version of the latest write that this state includes.
    pub fn max_version(&self) -> u64 {
        self.max_version
    }

    /// Returns the watermark: tombstones up to this version may have been dropped.
    pub fn last_gc_version(&self) -> u64 {
        self.last_gc_version
    }

    /// Returns the value of a key, or `None` if it is not set or has expired.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.get_versioned(key)?.value()
    }

    /// Returns the value of a key with its version, or `None` if the key is not set or has expired.
    pub fn get_versioned(&self, key: &str) -> Option<&VersionedValue> {
        let entry = self.entries.get(key)?;
        (entry.is_readable() && !Self::is_reserved(key)).then_some(entry)
    }

    /// Returns all keys and values, in key order, except those of broadcasts.
    pub fn key_values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter_prefix("").filter_map(|(key, entry)| Some((key, entry.value()?)))
    }

    /// Returns all keys that start with `prefix`, with their values, in key order.
    ///
    /// The keys of broadcasts are included only if `prefix` starts with `chitchat:broadcast/`.
    pub fn iter_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a VersionedValue)> {
        self.iter_prefix_from(prefix, prefix)
    }

    /// Returns the rest of [`iter_prefix`](Self::iter_prefix), from the key `start` on.
    ///
    /// Use this to read a large state in pages.
    pub fn iter_prefix_from<'a>(
        &'a self,
        prefix: &'a str,
        start: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a VersionedValue)> {
        // An empty string has a dangling pointer, with which `starts_with` is many times slower on
        // some processors.
        NodeState::readable(&self.entries, start.max(prefix))
            .take_while(move |(key, _)| prefix.is_empty() || key.starts_with(prefix))
            .filter(move |(key, _)| !is_hidden(key, prefix))
    }

    /// Iterates over the entries from `start` on that are not deleted, expired or reserved.
    pub(super) fn readable<'a>(
        entries: &'a SortedMap<VersionedValue>,
        start: &str,
    ) -> impl Iterator<Item = (&'a str, &'a VersionedValue)> + use<'a> {
        entries
            .iter_from(start)
            .map(|(key, entry)| (key.as_str(), entry))
            .filter(|(key, entry)| entry.is_readable() && !Self::is_reserved(key))
    }

    /// Returns the number of keys, which is counted on the first call and then cached.
    pub fn num_key_values(&self) -> usize {
        *self.key_count.get_or_init(|| self.iter_prefix("").count())
    }

    /// Returns the total size of the keys and values in bytes, by iterating over all of them.
    pub fn size_bytes(&self) -> usize {
        let key_values = self.key_values();
        key_values.map(|(key, value)| key.len() + value.len()).sum()
    }

    /// Returns whether a key holds data of the protocol, rather than of the application.
    pub(crate) fn is_reserved(key: &str) -> bool {
        key.starts_with(RESERVED_PREFIX)
    }

    pub(crate) fn entries_map(&self) -> &SortedMap<VersionedValue> {
        &self.entries
    }
}

/// An immutable view of the whole cluster, as seen by one node.
///
/// Consecutive snapshots share their unchanged data, so they are cheap to create, clone and keep.
///
/// # As JSON
///
/// Snapshots and states can be serialized and deserialized in any serde format that has maps.
/// Deserialization validates them. In JSON, they use the field names of chitchat 0.13 where those
/// exist:
///
/// ```
/// # use chitchat_protocol::ClusterStateSnapshot;
/// let json = serde_json::json!({
///     "cluster_id": "prod",
///     "self_id": { "node_id": "indexer-1", "generation_id": 1_767_225_600_000_u64 },
///     "seeds": ["seed.example.org:7280"],                 // as configured
///     "node_states": [{
///         "chitchat_id": { "node_id": "indexer-1", "generation_id": 1_767_225_600_000_u64 },
///         "incarnation": { "generation_id": 1_767_225_600_000_u64, "boot": 7 },
///         "status": "alive",                              // dead, left, scheduled_for_deletion, duplicate
///         "status_since_ms": 1_767_225_600_000_u64,       // since 1970
///         "advertise_addrs": ["10.0.0.1:7280"],
///         "max_version": 6,
///         "last_gc_version": 0,
///         "key_values": {                                 // those that are set, except broadcasts
///             "role": { "value": "indexer", "version": 4, "deadline": null },
///         },
///     }],
/// });
/// let snapshot: ClusterStateSnapshot = serde_json::from_value(json.clone())?;
/// assert_eq!(snapshot.node("indexer-1").and_then(|node| node.get("role")), Some("indexer"));
/// assert_eq!(serde_json::to_value(&snapshot)?, json);
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, Eq, Serialize, Deserialize)]
#[serde(try_from = "UncheckedSnapshot")]
pub struct ClusterStateSnapshot {
    pub(crate) cluster_id: Arc<str>,
    pub(crate) self_id: ChitchatId,
    pub(crate) seeds: Arc<[String]>,
    #[serde(rename = "node_states", serialize_with = "node_states")]
    pub(crate) nodes: SortedMap<Arc<NodeState>>,
    /// The members that are missing from `nodes` because they have restarted, and their new state
    /// is on its way.
    #[serde(skip)]
    pub(crate) restarting: SortedMap<()>,
}

/// Returns whether a member is missing from the snapshot only until its new state has arrived.
#[must_use]
pub fn is_restarting(snapshot: &ClusterStateSnapshot, node_id: &str) -> bool {
    snapshot.restarting.get(node_id).is_some()
}

impl PartialEq for ClusterStateSnapshot {
    fn eq(&self, other: &ClusterStateSnapshot) -> bool {
        self.cluster_id == other.cluster_id
            && self.self_id == other.self_id
            && self.seeds == other.seeds
            && self.nodes == other.nodes
    }
}

impl ClusterStateSnapshot {
    /// Returns the cluster id.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the configured seeds of the node that took the snapshot.
    pub fn seeds(&self) -> &[String] {
        &self.seeds
    }

    /// Returns the id of the node that took the snapshot.
    pub fn self_id(&self) -> &ChitchatId {
        &self.self_id
    }

    /// Returns the state of the node that took the snapshot.
    pub fn self_state(&self) -> Option<&Arc<NodeState>> {
        self.node(&self.self_id.node_id)
    }

    /// Returns whether `id` is any generation of the node that took the snapshot.
    ///
    /// The generation can grow while a node runs (see [`ChitchatId`]), so an id stored at its start
    /// may differ from [`ClusterStateSnapshot::self_id`].
    pub fn is_self(&self, id: &ChitchatId) -> bool {
        id.node_id == self.self_id.node_id
    }

    /// Returns the state of a node's latest generation, regardless of its status.
    pub fn node(&self, node_id: &str) -> Option<&Arc<NodeState>> {
        self.nodes.get(node_id)
    }

    /// Returns all nodes, sorted by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<NodeState>> {
        self.nodes.iter().map(|(_, state)| state)
    }

    /// Returns the number of nodes, regardless of their status.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the total number of keys of all nodes.
    ///
    /// Only the states that have changed since the last call are counted again.
    pub fn num_key_values(&self) -> usize {
        self.nodes().map(|node| node.num_key_values()).sum()
    }

    /// Returns the total size of all nodes' keys and values in bytes, by iterating over them.
    ///
    /// ```
    /// # use chitchat_protocol::{Config, LinkLimits, Node, Timestamp};
    /// # let config = Config::new("c", "n");
    /// # let mut node = Node::new(config, LinkLimits::default(), 1, Timestamp::ZERO)?;
    /// node.set_many(&[("role".into(), "indexer".into()), ("zone".into(), "a".into())], Timestamp::ZERO)?;
    /// node.publish();
    /// let snapshot = node.snapshot();
    /// assert_eq!((snapshot.num_key_values(), snapshot.size_bytes()), (2, 16));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn size_bytes(&self) -> usize {
        self.nodes().map(|node| node.size_bytes()).sum()
    }

    /// Returns `false`, because a snapshot always includes the node that took it.
    pub fn is_empty(&self) -> bool {
        self.nodes.len() == 0
    }

    /// Returns all nodes with this status, sorted by id.
    pub fn with_status(&self, status: NodeStatus) -> impl Iterator<Item = &Arc<NodeState>> {
        self.nodes().filter(move |node| node.status() == status)
    }

    /// Returns all live nodes, sorted by id.
    ///
    /// Includes the node itself, unless it has left or is a [duplicate](NodeStatus::Duplicate).
    pub fn live_nodes(&self) -> impl Iterator<Item = &Arc<NodeState>> {
        self.with_status(NodeStatus::Alive)
    }

    /// Returns the dead nodes.
    pub fn dead_nodes(&self) -> impl Iterator<Item = &Arc<NodeState>> {
        self.with_status(NodeStatus::Dead)
    }

    /// Returns the nodes that are dead or have left, and are no longer gossiped.
    pub fn scheduled_for_deletion(&self) -> impl Iterator<Item = &Arc<NodeState>> {
        self.with_status(NodeStatus::ScheduledForDeletion)
    }

    /// Collects the requests to remove dead members that the nodes have stored in their states.
    pub(crate) fn forget_requests(&self) -> ForgetRequests<'_> {
        ForgetRequests::of(self.nodes().map(|node| (&node.id.node_id, &node.entries)))
    }

    pub(crate) fn nodes_map(&self) -> &SortedMap<Arc<NodeState>> {
        &self.nodes
    }
}
