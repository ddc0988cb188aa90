//! The view of the cluster that a program reads and writes behind the lock.

use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;

use crate::config::{Predicate, Settings};
use crate::copies::{Member, MemberInfo, Status};
use crate::listeners::Listeners;
use crate::state::{Entries, Owner};
use crate::writes::WriteQueue;
use crate::{
    ChitchatConfig, ChitchatId, ClusterStateSnapshot, KeyChangeEvent, ListenerHandle, NodeState,
    Version, VersionedValue,
};

type States = BTreeMap<ChitchatId, NodeState>;

/// The cluster as one node sees it. It does not change while you hold its lock, and gossip goes on
/// meanwhile. Your writes are sent when you release the lock.
pub struct Chitchat {
    id: ChitchatId,
    cluster_id: String,
    /// The current run of each node, including this one, and earlier runs with expiring keys.
    states: States,
    peers: BTreeMap<ChitchatId, MemberInfo>,
    seed_addrs: watch::Receiver<HashSet<SocketAddr>>,
    listeners: Arc<Listeners>,
    predicate: Option<Predicate>,
    live: watch::Sender<States>,
    /// The live nodes and their versions when the watchers were last woken, including those that
    /// the predicate hides.
    live_versions: Vec<(ChitchatId, Version)>,
    pub(crate) writes: Arc<WriteQueue>,
    /// States that wait for the old node of a bridge. `None` without a bridge.
    pub(crate) pulled: Option<Vec<NodeState>>,
}

impl Chitchat {
    /// A view that belongs to no running node, for tests. It shows only its own state.
    pub fn with_chitchat_id_and_seeds(
        config: ChitchatConfig,
        seed_addrs: watch::Receiver<HashSet<SocketAddr>>,
        initial_key_values: Vec<(String, String)>,
    ) -> Self {
        let (settings, predicate) = config.split(initial_key_values);
        let mut view = Chitchat::new(&settings, predicate, seed_addrs);
        for (key, value) in settings.key_values {
            view.self_node_state().set(key, value);
        }
        view
    }

    pub(crate) fn new(
        settings: &Settings,
        predicate: Option<Predicate>,
        seed_addrs: watch::Receiver<HashSet<SocketAddr>>,
    ) -> Chitchat {
        let mut view = Chitchat {
            id: settings.id.clone(),
            cluster_id: settings.cluster_id.clone(),
            states: States::new(),
            peers: BTreeMap::new(),
            seed_addrs,
            listeners: Arc::default(),
            predicate,
            live: watch::Sender::default(),
            live_versions: Vec::new(),
            writes: Arc::new(WriteQueue::new(settings.grace_period)),
            pulled: None,
        };
        view.self_node_state();
        view
    }

    /// The cluster id.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// This node's id, as configured.
    pub fn self_chitchat_id(&self) -> &ChitchatId {
        &self.id
    }

    /// This node's state, to read and write.
    pub fn self_node_state(&mut self) -> &mut NodeState {
        let own = self.states.entry(self.id.clone());
        let own = own.or_insert_with_key(|id| NodeState::empty(id.clone()));
        own.owner.get_or_insert_with(|| Owner {
            writes: Arc::clone(&self.writes),
            listeners: Arc::clone(&self.listeners),
        });
        own
    }

    /// The states of all nodes, live or dead. An earlier run of a node is there while it has keys
    /// with a time to live, and only with these. A bridge also has those of the old cluster.
    pub fn node_states(&self) -> &BTreeMap<ChitchatId, NodeState> {
        &self.states
    }

    /// The state of a node; `None` if it is unknown, or has restarted and left no expiring keys.
    pub fn node_state(&self, chitchat_id: &ChitchatId) -> Option<&NodeState> {
        self.states.get(chitchat_id)
    }

    /// This node, and then the other live ones.
    pub fn live_nodes(&self) -> impl Iterator<Item = &ChitchatId> {
        [&self.id].into_iter().chain(self.peers_with(|info| info.status == Status::Live))
    }

    /// All nodes that are dead or have left, including those scheduled for deletion.
    pub fn dead_nodes(&self) -> impl Iterator<Item = &ChitchatId> {
        self.peers_with(|info| info.status != Status::Live)
    }

    /// The nodes that have been dead for half of `dead_node_grace_period`.
    pub fn scheduled_for_deletion_nodes(&self) -> impl Iterator<Item = &ChitchatId> {
        self.peers_with(|info| info.status == Status::ScheduledForDeletion)
    }

    /// The live nodes that this node sees only through the old node of its
    /// [bridge](crate::transport::Bridge): they still run 0.13, or the new cluster does not connect
    /// them to this node. Remove the bridge only when this is empty on every node.
    #[cfg(feature = "bridge")]
    pub fn nodes_only_in_old_cluster(&self) -> impl Iterator<Item = &ChitchatId> {
        self.peers_with(|info| info.status == Status::Live && !info.is_native)
    }

    fn peers_with(&self, wanted: fn(&MemberInfo) -> bool) -> impl Iterator<Item = &ChitchatId> {
        self.peers.iter().filter(move |(_, info)| wanted(info)).map(|(id, _)| id)
    }

    /// How long another live node may be silent before it is marked dead.
    pub fn failure_detection_timeout(&self, chitchat_id: &ChitchatId) -> Option<Duration> {
        self.peers.get(chitchat_id)?.timeout
    }

    /// The addresses of the seeds. Names are resolved for this once a minute.
    pub fn seed_nodes(&self) -> HashSet<SocketAddr> {
        self.seed_addrs.borrow().clone()
    }

    /// All states, to keep or serialize.
    pub fn state_snapshot(&self) -> ClusterStateSnapshot {
        let node_states = self.states.values().cloned().collect();
        ClusterStateSnapshot { node_states, seed_addrs: self.seed_nodes() }
    }

    /// The live nodes for which `extra_liveness_predicate` is true. Wakes up when a node comes or
    /// goes, and when a key of a live node changes.
    pub fn live_nodes_watcher(&self) -> watch::Receiver<BTreeMap<ChitchatId, NodeState>> {
        let mut watcher = self.live.subscribe();
        // Programs that only loop over `changed` rely on this to see the nodes that are live
        // already.
        watcher.mark_changed();
        watcher
    }

    /// [`live_nodes_watcher`](Self::live_nodes_watcher) as a stream, from the current value on.
    pub fn live_nodes_watch_stream(&self) -> WatchStream<BTreeMap<ChitchatId, NodeState>> {
        WatchStream::new(self.live.subscribe())
    }

    /// Calls `callback` whenever a key that starts with `key_prefix` is set, on any node including
    /// this one. Of other nodes, each newer version that arrives is reported, even with the same
    /// value. Deletes are not reported. It runs under the lock, so keep it short.
    #[must_use = "the subscription ends when its handle is dropped"]
    pub fn subscribe_event(
        &self,
        key_prefix: impl ToString,
        callback: impl Fn(KeyChangeEvent<'_>) + Send + Sync + 'static,
    ) -> ListenerHandle {
        self.listeners.add(key_prefix.to_string(), Box::new(callback))
    }

    /// On a bridge, takes a newer state of a node that is only in the old cluster, as 0.13 does.
    /// The view shows it soon after the lock is released. A node that gossip has not named yet is
    /// ignored.
    ///
    /// For all other nodes, and without a bridge, this has no effect: in the new cluster, only a
    /// node writes its state, and peers catch up by themselves.
    pub fn reset_node_state_if_update(
        &mut self,
        chitchat_id: &ChitchatId,
        key_values: impl Iterator<Item = (String, VersionedValue)>,
        max_version: Version,
        last_gc_version: Version,
    ) {
        let is_native = *chitchat_id == self.id
            || self.peers.get(chitchat_id).is_some_and(|peer| peer.is_native);
        let pulled = match &mut self.pulled {
            Some(pulled) if !is_native => pulled,
            _ => {
                tracing::debug!(node = ?chitchat_id, "reset_node_state_if_update has no effect");
                return;
            }
        };

        let entries = key_values.map(|(key, entry)| (key.into(), Arc::new(entry)));
        pulled.push(NodeState {
            key_values: Arc::new(entries.collect()),
            max_version,
            last_gc_version,
            ..NodeState::empty(chitchat_id.clone())
        });

        // Like a write, this makes the task update the view.
        self.writes.on_write.notify_one();
    }

    /// Replaces the view's states, and notifies listeners and watchers. `members` has one run of
    /// each node. The write queue must be empty, or its writes would disappear from the view.
    pub(crate) fn show(&mut self, members: Vec<Member>, earlier_runs: Vec<Member>) {
        let mut previous = std::mem::take(&mut self.states);
        let mut changed = Vec::new();
        let previous_peers = std::mem::take(&mut self.peers);
        let mut must_wake = false;

        let current_runs = members.len();
        let all_runs = members.into_iter().chain(earlier_runs);
        for (index, Member { mut state, info }) in all_runs.enumerate() {
            let is_own = index < current_runs && state.chitchat_id.node_id == self.id.node_id;
            let id = if is_own { self.id.clone() } else { state.chitchat_id.clone() };
            // After a restart with the same id, the current run hides the earlier one. On a bridge,
            // a run can also be in both clusters.
            if self.states.contains_key(&id) {
                continue;
            }

            let before = previous.remove(&id).unwrap_or_else(|| NodeState::empty(id.clone()));
            let has_changed = !Arc::ptr_eq(&before.key_values, &state.key_values);
            if is_own {
                state.chitchat_id = id.clone();
                state.heartbeat = before.heartbeat;
            } else {
                // A state can change without a higher version: when a key expires, when it comes
                // from the other cluster of a bridge, or after a restart with the same id.
                let differs = has_changed && !state.key_values().eq(before.key_values());
                must_wake |= differs && info.status == Status::Live;
                if !info.has_old_versions {
                    let min_version = before.max_version.saturating_add(differs.into());
                    state.max_version = state.max_version.max(min_version);
                }
                self.peers.insert(id.clone(), info);
            }

            if has_changed && !self.listeners.is_empty() {
                let is_same_cluster = |previous: &MemberInfo| previous.is_native == info.is_native;
                let by_version = previous_peers.get(&id).is_some_and(is_same_cluster);
                changed.push((state.clone(), before.key_values, by_version));
            }
            self.states.insert(id, state);
        }

        self.wake_watchers(must_wake);
        for (state, before, by_version) in changed {
            self.call_listeners(&state, &before, by_version);
        }
    }

    /// Calls the listeners for each changed value, and with `by_version` also for the same value in
    /// a new version. `by_version` is false in two cases. Our own writes were reported when they
    /// were made. And if a bridge switches to a member's copy in its other cluster, all versions
    /// differ.
    fn call_listeners(&self, state: &NodeState, before: &Entries, by_version: bool) {
        for (key, entry) in state.entries_since(before) {
            let is_known = before.get(key).is_some_and(|previous| {
                previous.readable() == entry.readable()
                    && (!by_version || previous.version == entry.version)
            });
            if !is_known && let Some(value) = entry.readable() {
                self.listeners.call(&state.chitchat_id, key, value);
            }
        }
    }

    /// Publishes the live nodes if they or their versions have changed, or if `must_wake` is set.
    fn wake_watchers(&mut self, must_wake: bool) {
        let live = || self.live_nodes().filter_map(|id| self.states.get_key_value(id));
        let versions: Vec<_> = live().map(|(id, state)| (id.clone(), state.max_version)).collect();
        if must_wake || versions != self.live_versions {
            let shown = live().filter(|(_, state)| {
                self.predicate.as_ref().is_none_or(|predicate| predicate(state))
            });
            self.live.send_replace(shown.map(|(id, state)| (id.clone(), state.clone())).collect());
            self.live_versions = versions;
        }
    }
}
