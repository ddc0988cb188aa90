//! Converts the states of the native node into the 0.13 form.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chitchat::__internal::ID_KEY;
use chitchat::{NodeId, NodeStatus};
use tokio::time::Instant;

use crate::earlier_runs::EarlierRuns;
use crate::state::Entries;
use crate::{ChitchatId, DeletionStatus, Heartbeat, NodeState, VersionedValue};

/// The statuses of 0.13, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Status {
    ScheduledForDeletion,
    Dead,
    Live,
}

/// What one cluster knows about a member, besides its keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberInfo {
    pub(crate) status: Status,
    /// How long the member may be silent before it is marked dead.
    pub(crate) timeout: Option<Duration>,
    /// False for the old cluster of a bridge.
    pub(crate) is_native: bool,
    /// The state has the version numbers of a 0.13 node. The view must not raise them, because
    /// programs pass them on to such nodes.
    pub(crate) has_old_versions: bool,
}

/// A member as one cluster sees it.
pub(crate) struct Member {
    pub(crate) state: NodeState,
    pub(crate) info: MemberInfo,
}

/// Caches each native state with its converted form, so that only changed states are converted.
#[derive(Default)]
pub(crate) struct NativeCopies(BTreeMap<NodeId, (Arc<chitchat::NodeState>, NodeState)>);

impl NativeCopies {
    /// Returns all members, including this node. Reports restarted and removed members to `runs`.
    pub(crate) fn read(
        &mut self,
        node: &chitchat::ChitchatHandle,
        runs: &mut EarlierRuns,
    ) -> Vec<Member> {
        let snapshot = node.snapshot();
        let health = node.health().unwrap_or_default();
        let mut previous = std::mem::take(&mut self.0);
        let mut members = Vec::with_capacity(snapshot.len());

        for native in snapshot.nodes() {
            let node_id = &native.id().node_id;
            let mut state = match previous.remove(node_id) {
                Some((last_native, state)) if Arc::ptr_eq(&last_native, native) => state,
                Some((last_native, state)) if last_native.incarnation() == native.incarnation() => {
                    convert(native, &state)
                }
                replaced => {
                    if let Some((last_native, last)) = replaced {
                        retire(&last_native, &last, runs);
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
            let timeout = match health {
                Some(health) if status == Status::Live => Some(health.tolerated_silence),
                _ => None,
            };

            self.0.insert(node_id.clone(), (Arc::clone(native), state.clone()));
            let info = MemberInfo { status, timeout, is_native: true, has_old_versions: false };
            members.push(Member { state, info });
        }

        for (node_id, (last_native, last)) in previous {
            // A member that has restarted has no state until that of its new run has arrived.
            if health.contains_key(&node_id) {
                retire(&last_native, &last, runs)
            } else {
                runs.forget(&node_id)
            }
        }
        members
    }
}

/// Keeps the expiring keys of a run that has ended, if that node used this crate.
fn retire(native: &chitchat::NodeState, converted: &NodeState, runs: &mut EarlierRuns) {
    if native.get(ID_KEY).is_some() {
        runs.retire(converted);
    }
}

/// Converts a native state, and shares unchanged entries with `previous`, its last conversion.
///
/// Native states hide their tombstones. So each key that has disappeared since `previous` gets a
/// tombstone here, which is kept until the owner's watermark passes it.
fn convert(native: &chitchat::NodeState, previous: &NodeState) -> NodeState {
    let now = Instant::now();
    let values = native.iter_prefix("").filter(|(key, _)| *key != ID_KEY);
    let values = values.map(|(key, entry)| match previous.key_values.get_key_value(key) {
        Some((key, same)) if same.version == entry.version() && !same.is_deleted() => {
            (Arc::clone(key), Arc::clone(same))
        }
        _ => {
            let value = entry.value().unwrap_or_default().to_owned();
            let status = DeletionStatus::of_value(entry.deadline().is_some());
            (key.into(), Arc::new(VersionedValue { value, version: entry.version(), status }))
        }
    });
    let mut entries: Entries = values.collect();

    // A 0.13 node that copies this state panics if two entries have the same version. So a
    // tombstone takes a new version that no value uses. If there is none, as after an expiry, it
    // takes the version of the value that it replaces.
    let is_new = |version: &u64| *version > previous.max_version;
    let used_versions: HashSet<_> =
        entries.values().map(|entry| entry.version).filter(is_new).collect();
    let mut free_versions = (previous.max_version..=native.max_version())
        .skip(1)
        .filter(|version| !used_versions.contains(version));

    for (key, entry) in previous.key_values.iter() {
        if entries.contains_key(key) {
            continue;
        }

        let tombstone = if entry.is_deleted() {
            Arc::clone(entry)
        } else {
            let version = free_versions.next().unwrap_or(entry.version);
            let status = DeletionStatus::Deleted(now);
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
        ..NodeState::empty(previous.chitchat_id.clone())
    }
}
