//! The states of a native node, in the form of 0.13.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chitchat::{NodeId, NodeStatus};
use tokio::time::Instant;

use crate::earlier_runs::EarlierRuns;
use crate::id::ID_KEY;
use crate::state::Entries;
use crate::{ChitchatId, DeletionStatus, Heartbeat, NodeState, VersionedValue};

/// The library keeps broadcasts in keys with this prefix. Programs do not see them.
const BROADCAST_PREFIX: &str = "chitchat:broadcast/";

/// The statuses of 0.13, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Status {
    ScheduledForDeletion,
    Dead,
    Live,
}

/// What one cluster says about a node, apart from its state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Standing {
    pub(crate) status: Status,
    pub(crate) timeout: Option<Duration>,
    /// False for the old cluster of a bridge.
    pub(crate) is_native: bool,
    /// The state has the version numbers of a node of 0.13. The view must not raise them, because
    /// programs pass them on to such nodes.
    pub(crate) has_old_versions: bool,
}

/// A node as one cluster has it.
pub(crate) struct Member {
    pub(crate) state: NodeState,
    pub(crate) standing: Standing,
}

/// Converts the states of a native node, each only when it has changed.
#[derive(Default)]
pub(crate) struct NativeCopies(BTreeMap<NodeId, (Arc<chitchat::NodeState>, NodeState)>);

impl NativeCopies {
    /// All members, including the node itself. Tells `runs` which states are gone.
    pub(crate) fn read(
        &mut self,
        node: &chitchat::ChitchatHandle,
        runs: &mut EarlierRuns,
    ) -> Vec<Member> {
        let (snapshot, health) = (node.snapshot(), node.health().unwrap_or_default());
        let mut earlier = std::mem::take(&mut self.0);
        let mut members = Vec::with_capacity(snapshot.len());
        for native in snapshot.nodes() {
            let node_id = &native.id().node_id;
            let mut state = match earlier.remove(node_id) {
                Some((seen, state)) if Arc::ptr_eq(&seen, native) => state,
                Some((seen, state)) if seen.incarnation() == native.incarnation() => {
                    convert(native, &state)
                }
                replaced => {
                    if let Some((seen, last)) = replaced {
                        retire(&seen, &last, runs);
                    }
                    convert(native, &NodeState::empty(ChitchatId::of(native)))
                }
            };
            let status = match native.status() {
                NodeStatus::Alive => Status::Live,
                NodeStatus::ScheduledForDeletion => Status::ScheduledForDeletion,
                _ => Status::Dead,
            };
            let health = health.get(node_id);
            state.heartbeat = Heartbeat(health.map_or(0, |health| health.heartbeat));
            let timeout = health.filter(|_| status == Status::Live).map(|it| it.tolerated_silence);
            self.0.insert(node_id.clone(), (Arc::clone(native), state.clone()));
            let standing = Standing { status, timeout, is_native: true, has_old_versions: false };
            members.push(Member { state, standing });
        }
        for (node_id, (seen, last)) in earlier {
            // A member has no state while the first one of its new run is arriving.
            if health.contains_key(&node_id) {
                retire(&seen, &last, runs)
            } else {
                runs.forget(&node_id)
            }
        }
        members
    }
}

/// Only the keys of this crate's nodes outlast their run.
fn retire(native: &chitchat::NodeState, converted: &NodeState, runs: &mut EarlierRuns) {
    if native.get(ID_KEY).is_some() {
        runs.retire(converted);
    }
}

/// The state that follows `earlier`. Native states hide their tombstones, so a key that has gone
/// gets one here, which lasts until the owner's watermark has passed it.
fn convert(native: &chitchat::NodeState, earlier: &NodeState) -> NodeState {
    let now = Instant::now();
    let is_shown = |key: &str| key != ID_KEY && !key.starts_with(BROADCAST_PREFIX);
    let set = native.iter_prefix("").filter(|(key, _)| is_shown(key)).map(|(key, entry)| {
        match earlier.key_values.get_key_value(key) {
            Some((key, same)) if same.version == entry.version() && !same.is_deleted() => {
                (Arc::clone(key), Arc::clone(same))
            }
            _ => {
                let value = entry.value().unwrap_or_default().to_owned();
                let status = DeletionStatus::of_value(entry.deadline().is_some());
                (key.into(), Arc::new(VersionedValue { value, version: entry.version(), status }))
            }
        }
    });
    let mut entries: Entries = set.collect();
    // A node of 0.13 that has copied this state panics if two entries have the same version. So a
    // tombstone takes a new version that no value has, or after an expiry the version of its value.
    let is_new = |version: &u64| *version > earlier.max_version;
    let taken: HashSet<_> = entries.values().map(|entry| entry.version).filter(is_new).collect();
    let mut free = (earlier.max_version..=native.max_version())
        .skip(1)
        .filter(|version| !taken.contains(version));
    for (key, entry) in earlier.key_values.iter() {
        if entries.contains_key(key) {
            continue;
        }
        let tombstone = if entry.is_deleted() {
            Arc::clone(entry)
        } else {
            let (version, status) =
                (free.next().unwrap_or(entry.version), DeletionStatus::Deleted(now));
            Arc::new(VersionedValue { value: String::new(), version, status })
        };
        if tombstone.version > native.last_gc_version() {
            entries.insert(Arc::clone(key), tombstone);
        }
    }
    NodeState {
        key_values: Arc::new(entries),
        max_version: native.max_version(),
        last_gc_version: native.last_gc_version(),
        ..NodeState::empty(earlier.chitchat_id.clone())
    }
}
