//! Serde support for snapshots and node states.
//!
//! The serialized form has only the keys that a state lists: no tombstones, expired entries, reserved
//! keys or broadcasts. Deserialization fills an `Unchecked*` struct, and then validates it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serializer};

use crate::id::{ChitchatId, Incarnation};
use crate::log::{Bin, Key, MAX_ADDRS, SortedMap, VersionedValue, is_hidden};
use crate::snapshot::{ClusterStateSnapshot, NodeState, NodeStatus};

type EntryMap = SortedMap<VersionedValue>;

/// Serializes the entries that a state lists, as a map.
pub(super) fn key_values<S: Serializer>(
    entries: &EntryMap,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    // Collect first: some formats write the length of a map before its entries.
    let listed = NodeState::readable(entries, "").filter(|(key, _)| !is_hidden(key, ""));
    serializer.collect_map(listed.collect::<Vec<_>>())
}

/// Serializes the states as a list rather than a map, because each contains its node id.
pub(super) fn node_states<S: Serializer>(
    nodes: &SortedMap<Arc<NodeState>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let states: Vec<_> = nodes.iter().map(|(_, state)| state).collect();
    serializer.collect_seq(states)
}

/// A deserialized state before validation.
#[derive(Deserialize)]
#[serde(rename = "NodeState")]
pub(super) struct UncheckedNode {
    chitchat_id: ChitchatId,
    incarnation: Incarnation,
    status: NodeStatus,
    status_since_ms: u64,
    advertise_addrs: Arc<[SocketAddr]>,
    max_version: u64,
    last_gc_version: u64,
    #[serde(deserialize_with = "read_key_values")]
    key_values: EntryMap,
}

impl TryFrom<UncheckedNode> for NodeState {
    type Error = String;

    fn try_from(node: UncheckedNode) -> Result<NodeState, String> {
        let id = node.chitchat_id;
        if id.generation_id != node.incarnation.generation_id {
            return Err(format!("{id} has an incarnation with another generation"));
        }
        if node.advertise_addrs.len() > MAX_ADDRS {
            return Err(format!("{id} has more than {MAX_ADDRS} addresses"));
        }

        let too_new = node.key_values.iter().find(|(_, entry)| entry.version() > node.max_version);
        if let Some((key, _)) = too_new {
            return Err(format!("{id} has {key:?} in a version above its max_version"));
        }

        Ok(NodeState {
            id,
            incarnation: node.incarnation,
            status: node.status,
            status_since_ms: node.status_since_ms,
            addrs: node.advertise_addrs,
            max_version: node.max_version,
            last_gc_version: node.last_gc_version,
            entries: node.key_values,
            key_count: OnceLock::new(),
            bin: Bin::default(),
        })
    }
}

/// A deserialized snapshot before validation.
#[derive(Deserialize)]
#[serde(rename = "ClusterStateSnapshot")]
pub(super) struct UncheckedSnapshot {
    cluster_id: Arc<str>,
    self_id: ChitchatId,
    seeds: Arc<[String]>,
    node_states: Vec<Arc<NodeState>>,
}

impl TryFrom<UncheckedSnapshot> for ClusterStateSnapshot {
    type Error = String;

    fn try_from(snapshot: UncheckedSnapshot) -> Result<ClusterStateSnapshot, String> {
        let UncheckedSnapshot { cluster_id, self_id, seeds, node_states } = snapshot;

        let mut nodes = SortedMap::default();
        for state in node_states {
            let replaced = nodes.insert(Key::new(&state.id().node_id), state);
            if let Some(duplicate) = replaced {
                return Err(format!("there are two states of {:?}", duplicate.id().node_id));
            }
        }

        let has_own_state = nodes.get(&self_id.node_id).is_some_and(|own| *own.id() == self_id);
        if !has_own_state {
            return Err(format!("the state of {self_id}, the node itself, is missing"));
        }

        Ok(ClusterStateSnapshot {
            cluster_id,
            self_id,
            seeds,
            nodes,
            restarting: SortedMap::default(),
        })
    }
}

/// Deserializes a state's entries. Rejects reserved keys, duplicates, and entries without a value.
fn read_key_values<'de, D: Deserializer<'de>>(deserializer: D) -> Result<EntryMap, D::Error> {
    struct KeyValuesVisitor;

    impl<'de> Visitor<'de> for KeyValuesVisitor {
        type Value = EntryMap;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a map of keys and versioned values")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<EntryMap, A::Error> {
            let mut entries = EntryMap::default();
            while let Some((key, entry)) = map.next_entry::<Arc<str>, VersionedValue>()? {
                let invalid = |problem: &str| A::Error::custom(format!("{key:?}: {problem}"));
                if NodeState::is_reserved(&key) {
                    return Err(invalid("it belongs to the protocol"));
                }
                if !entry.is_readable() {
                    return Err(invalid("it has no value"));
                }

                let replaced = entries.insert(Key::new(&key), entry);
                if replaced.is_some() {
                    return Err(invalid("it occurs twice"));
                }
            }
            Ok(entries)
        }
    }

    deserializer.deserialize_map(KeyValuesVisitor)
}
