//! Checks every published snapshot of every node against the owners' writes.
//!
//! Owners define the correct states, because only they write their keys. Snapshots of others must
//! show exactly one of these states, and must never go back.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use chitchat_protocol::{
    ClusterStateSnapshot, Incarnation, NodeId, NodeState, Timestamp, VersionedValue,
};

use crate::HostId;

/// A node between two restarts. What it saw before a restart does not matter afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Observer {
    /// The host.
    pub host: HostId,
    /// The number of the run.
    pub run: usize,
}

/// A key-value as seen by readers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The version of the write.
    pub version: u64,
    /// The value.
    pub value: String,
    /// When it expires in simulation time.
    pub deadline: Option<Timestamp>,
}

/// A node as seen by readers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The version up to which its log is known.
    pub max_version: u64,
    /// Tombstones up to this version may have been deleted.
    pub watermark: u64,
    /// The readable keys.
    pub keys: BTreeMap<String, Seen>,
}

impl Seen {
    fn of(entry: &VersionedValue, lag: Duration) -> Seen {
        Seen {
            version: entry.version(),
            value: entry.value().unwrap_or_default().to_owned(),
            deadline: entry.deadline().map(|deadline| deadline + lag),
        }
    }
}

impl View {
    /// The view of a reader whose clock is behind by `lag`.
    pub fn of(state: &NodeState, lag: Duration) -> View {
        let keys = state.iter_prefix("").map(|(key, entry)| (key.to_owned(), Seen::of(entry, lag)));
        View { keys: keys.collect(), ..View::without_keys(state) }
    }

    fn without_keys(state: &NodeState) -> View {
        View {
            incarnation: state.incarnation(),
            max_version: state.max_version(),
            watermark: state.last_gc_version(),
            keys: BTreeMap::new(),
        }
    }
}

/// All states of an incarnation that its owner has published.
#[derive(Debug, Default)]
struct Log {
    /// By version: the watermark, and the number of keys.
    states: BTreeMap<u64, (u64, usize)>,
    /// By version.
    writes: BTreeMap<u64, Write>,
    /// The keys of the latest state in order, with their versions.
    current: Vec<(String, u64)>,
    /// Versions of the writes with a time to live.
    expiring: Vec<u64>,
}

#[derive(Debug)]
struct Write {
    key: String,
    seen: Seen,
    /// The first version without this write, if it was overwritten or deleted.
    ended: Option<u64>,
}

impl Log {
    /// The write at this version, if it is part of the state at `max_version`.
    fn write_in(&self, max_version: u64, version: u64) -> Option<&Write> {
        let write = self.writes.get(&version).filter(|_| version <= max_version)?;
        write.ended.is_none_or(|ended| ended > max_version).then_some(write)
    }

    /// Checks that a view is exactly the state at its version, without expired keys.
    fn check(&self, at: Timestamp, view: &View) -> Result<(), String> {
        let version = view.max_version;
        let Some((watermark, count)) = self.states.get(&version) else {
            return Err(format!("its owner has published no version {version}"));
        };
        if view.watermark != *watermark {
            let shown = view.watermark;
            return Err(format!("watermark {shown} instead of {watermark} at {version}"));
        }
        for (key, seen) in &view.keys {
            let write = self.write_in(version, seen.version);
            if write.is_none_or(|write| write.key != *key || write.seen.value != seen.value) {
                let (write, value) = (seen.version, &seen.value);
                return Err(format!("{key} = {value} of version {write} is not in {version}"));
            }
        }
        let has_expired = |write: &&Write| {
            write.seen.deadline.is_some_and(|deadline| deadline <= at)
                && !view.keys.contains_key(&write.key)
        };
        let expiring = self.expiring.iter().filter_map(|it| self.write_in(version, *it));
        let hidden = expiring.filter(has_expired).count();
        if view.keys.len() + hidden < *count {
            let writes = self.writes.keys().filter_map(|it| self.write_in(version, *it));
            let missing = writes.filter(|it| !view.keys.contains_key(&it.key) && !has_expired(it));
            let missing: Vec<_> = missing.map(|it| &it.key).collect();
            return Err(format!("{missing:?} missing at version {version}"));
        }
        Ok(())
    }
}

/// Records the correct state, and reports every snapshot that contradicts it.
#[derive(Debug, Default)]
pub struct Checker {
    logs: HashMap<(NodeId, Incarnation), Log>,
    /// The highest incarnation that each observer has seen of each node, and its version.
    shown: HashMap<(Observer, NodeId), (Incarnation, u64)>,
    /// Set if the limit for remembered removed nodes is low. Then an old incarnation that is still
    /// running may reappear.
    pub forgetful: bool,
    /// Number of checked views.
    pub checked: u64,
}

impl Checker {
    /// Checks the changes between two consecutive snapshots of an observer.
    pub fn check_snapshot(
        &mut self,
        at: Timestamp,
        lag: Duration,
        observer: Observer,
        before: Option<&ClusterStateSnapshot>,
        after: &ClusterStateSnapshot,
    ) -> Result<(), String> {
        let own = &after.self_id().node_id;
        let own_state = after.self_state().ok_or("the own state is missing")?;
        if own_state.id() != after.self_id() {
            return Err(format!("own id {} with state of {}", after.self_id(), own_state.id()));
        }
        for state in after.nodes() {
            let node_id = &state.id().node_id;
            let unchanged = before
                .and_then(|before| before.node(node_id))
                .is_some_and(|old| std::sync::Arc::ptr_eq(old, state));
            if unchanged {
                continue;
            }
            if node_id == own {
                let keys = state.iter_prefix("");
                let keys = keys.map(|(key, entry)| (key, entry.version(), || Seen::of(entry, lag)));
                self.record_own(node_id, &View::without_keys(state), keys)?;
            } else {
                self.shown(at, observer, node_id, View::of(state, lag))?;
            }
        }
        for state in before.into_iter().flat_map(ClusterStateSnapshot::nodes) {
            if after.node(&state.id().node_id).is_none() {
                self.removed(observer, &state.id().node_id);
            }
        }
        Ok(())
    }

    /// The owner's own state defines what is correct.
    pub fn own(&mut self, node_id: &NodeId, view: View) -> Result<(), String> {
        let keys = view.keys.iter().map(|(key, seen)| (&**key, seen.version, || seen.clone()));
        self.record_own(node_id, &view, keys)
    }

    /// Takes the keys in order, with their versions. This runs after every write, so it copies only
    /// the new values.
    fn record_own<'a>(
        &mut self,
        node_id: &NodeId,
        view: &View,
        keys: impl Iterator<Item = (&'a str, u64, impl FnOnce() -> Seen)>,
    ) -> Result<(), String> {
        let log = self.logs.entry((node_id.clone(), view.incarnation)).or_default();
        let version = view.max_version;
        let (before, gc_before) =
            log.states.last_key_value().map_or((0, 0), |(before, (gc, _))| (*before, *gc));
        let g = view.watermark;
        if g < gc_before || g > version {
            return Err(format!("{node_id}: its own watermark went from {gc_before} to {g}"));
        }
        if version < before {
            return Err(format!("{node_id}: its own log fell from version {before}"));
        }
        if log.states.contains_key(&version) {
            // Only expired keys can be missing now.
            return Ok(());
        }
        let mut previous = std::mem::take(&mut log.current).into_iter().peekable();
        let mut ended = Vec::new();
        for (key, written, seen) in keys {
            while let Some(gone) = previous.next_if(|(old, at)| (&**old, *at) < (key, written)) {
                ended.push(gone);
            }
            if let Some(kept) = previous.next_if(|(old, at)| *at == written && old == key) {
                log.current.push(kept);
                continue;
            }
            if written <= before || written > version {
                return Err(format!("{node_id}: {key} was written at version {written}"));
            }
            log.current.push((key.to_owned(), written));
            let seen = seen();
            if seen.deadline.is_some() {
                log.expiring.push(written);
            }
            log.writes.insert(written, Write { key: key.to_owned(), seen, ended: None });
        }
        for (_, write) in ended.into_iter().chain(previous) {
            log.writes.entry(write).and_modify(|write| write.ended = Some(version));
        }
        log.states.insert(version, (g, log.current.len()));
        Ok(())
    }

    /// An observer has removed a node.
    pub fn removed(&mut self, observer: Observer, node_id: &NodeId) {
        let place = (observer, node_id.clone());
        if self.forgetful {
            self.shown.remove(&place);
        } else if let Some((_, version)) = self.shown.get_mut(&place) {
            *version = 0;
        }
    }

    /// An observer shows a node in this state.
    pub fn shown(
        &mut self,
        at: Timestamp,
        observer: Observer,
        node_id: &NodeId,
        view: View,
    ) -> Result<(), String> {
        self.checked += 1;
        let shown = (view.incarnation, view.max_version);
        let before = self.shown.insert((observer, node_id.clone()), shown);
        if let Some(before) = before.filter(|before| *before > shown) {
            return Err(format!("{node_id}: {shown:?} is shown after {before:?}"));
        }
        let log = self.logs.get(&(node_id.clone(), view.incarnation));
        let log = log.ok_or_else(|| format!("{node_id}: {} never was", view.incarnation))?;
        log.check(at, &view).map_err(|error| format!("{node_id}: {error}"))
    }
}
