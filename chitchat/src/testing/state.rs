//! Builds node states and snapshots without a cluster, for unit tests of code that reads them.
//!
//! Those types have no public constructors, so they are built through their JSON form.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat_protocol::{ClusterStateSnapshot, NodeState, NodeStatus};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// A builder for a node's state, for unit tests of code that reads snapshots.
///
/// Use [`snapshot`] to combine several states.
///
/// ```
/// use chitchat::testing::{NodeStateBuilder, snapshot};
/// use chitchat::{ClusterStateSnapshot, NodeStatus};
///
/// /// The code under test: which nodes take new shards.
/// fn indexers(snapshot: &ClusterStateSnapshot) -> Vec<&str> {
///     let indexers = snapshot.live_nodes().filter(|node| node.get("role") == Some("indexer"));
///     indexers.map(|node| node.id().node_id.as_str()).collect()
/// }
///
/// let node = |name| NodeStateBuilder::new(name).key_values([("role", "indexer")]);
/// let snapshot = snapshot([
///     node("node-1").build(), // the node that sees the others
///     node("node-2").status(NodeStatus::Dead).build(),
///     node("node-3").build(),
///     NodeStateBuilder::new("node-4").build(),
/// ]);
/// assert_eq!(indexers(&snapshot), ["node-1", "node-3"]);
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct NodeStateBuilder {
    node_id: String,
    generation_id: u64,
    status: NodeStatus,
    status_since: Duration,
    addrs: Vec<SocketAddr>,
    key_values: Map<String, Value>,
    max_version: u64,
}

impl NodeStateBuilder {
    /// Creates a builder for a live node of generation 1, without addresses or keys.
    pub fn new(node_id: impl Into<String>) -> Self {
        Self {
            node_id: node_id.into(),
            generation_id: 1,
            status: NodeStatus::Alive,
            status_since: Duration::ZERO,
            addrs: Vec::new(),
            key_values: Map::new(),
            max_version: 0,
        }
    }

    /// Sets the generation. Default: 1.
    pub fn generation_id(mut self, generation_id: u64) -> Self {
        self.generation_id = generation_id;
        self
    }

    /// Sets the status. Default: [`NodeStatus::Alive`].
    pub fn status(mut self, status: NodeStatus) -> Self {
        self.status = status;
        self
    }

    /// Sets the time of the last status change, in whole milliseconds. Default: the Unix epoch.
    pub fn status_since(mut self, since: SystemTime) -> Self {
        self.status_since = since.duration_since(UNIX_EPOCH).unwrap_or_default();
        self
    }

    /// Sets the addresses that the node advertises. Default: none.
    pub fn advertise(mut self, addrs: impl IntoIterator<Item = SocketAddr>) -> Self {
        self.addrs = addrs.into_iter().collect();
        self
    }

    /// Sets keys, in this order: the versions are 1, 2 and so on.
    pub fn key_values<K: Into<String>, V: Into<String>>(
        mut self,
        key_values: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        for (key, value) in key_values {
            self.max_version += 1;
            let value: String = value.into();
            let entry = json!({ "value": value, "version": self.max_version, "deadline": null });
            self.key_values.insert(key.into(), entry);
        }
        self
    }

    /// Builds the state.
    ///
    /// # Panics
    ///
    /// Panics if the node id is empty or too long, there are more than 8 addresses, or a key is
    /// reserved for the protocol.
    #[must_use]
    #[track_caller]
    pub fn build(self) -> NodeState {
        let generation_id = self.generation_id;
        read(json!({
            "chitchat_id": { "node_id": self.node_id, "generation_id": generation_id },
            "incarnation": { "generation_id": generation_id, "boot": 0 },
            "status": self.status,
            "status_since_ms": u64::try_from(self.status_since.as_millis()).unwrap_or(u64::MAX),
            "advertise_addrs": self.addrs,
            "max_version": self.max_version,
            "last_gc_version": 0,
            "key_values": self.key_values,
        }))
    }
}

/// Builds a snapshot of the given nodes, as seen by the first of them.
///
/// # Panics
///
/// Panics if `nodes` is empty or contains a node twice.
#[must_use]
#[track_caller]
pub fn snapshot(nodes: impl IntoIterator<Item = NodeState>) -> ClusterStateSnapshot {
    let nodes: Vec<NodeState> = nodes.into_iter().collect();
    let self_id = nodes.first().map(NodeState::id);
    read(json!({ "cluster_id": "test", "self_id": self_id, "seeds": [], "node_states": nodes }))
}

/// Builds the value by deserializing it, which also validates it.
#[track_caller]
fn read<T: DeserializeOwned>(state: Value) -> T {
    serde_json::from_value(state).unwrap_or_else(|error| panic!("invalid state: {error}"))
}
