//! Shows the expiring keys of a node's earlier runs, as dead nodes under their old ids.
//!
//! The native state has only the current run of a node. After a restart, the library relays each
//! expiring key of the ended run as a broadcast (`chitchat/src/shared/broadcast/expiring_keys.rs`). Until
//! those broadcasts arrive, each node shows its own last copy of that run. Otherwise a key would
//! disappear briefly, and listeners would report it a second time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chitchat::__internal::RelayedKey;
use chitchat::{Broadcast, BroadcastStream};
use tokio::time::Instant;

use crate::copies::{Member, MemberInfo, Status};
use crate::{ChitchatId, DeletionStatus, NodeState, Version, VersionedValue};

/// Gossip intervals for which a key of the last copy is shown without a relay. Even in the largest
/// cluster, the last holder relays after about 30, unless links are slow.
const RELAY_WAIT_INTERVALS: u32 = 40;
/// Bounds the memory that members can make this node use. It is four times what one node relays.
const MAX_BYTES: usize = 64 << 20;
/// Approximate memory of a key or a run besides its text. Counts against [`MAX_BYTES`].
const OVERHEAD_BYTES: usize = 512;
/// Keeps deadlines within the range of the clock.
const LONGEST_TTL: Duration = Duration::from_hours(8760);

pub(crate) struct EarlierRuns {
    relayed: BroadcastStream,
    runs: BTreeMap<ChitchatId, Run>,
    /// An upper bound on the size of `runs`. Exact after a sweep.
    bytes: usize,
    interval: Duration,
    /// The longest time for which a key of an earlier run is kept: as long as a dead node.
    max_ttl: Duration,
    next_sweep: Instant,
}

struct Run {
    state: NodeState,
    deadlines: BTreeMap<Arc<str>, Instant>,
    /// The highest version of this run that this node has received by gossip, if any. Relayed keys
    /// up to it are ignored: a relay with an older copy may offer keys that were deleted since.
    seen_version: Option<Version>,
    /// The run is kept until then even without keys, so that `seen_version` is not forgotten.
    keep_until: Instant,
    /// This node has seen the run end, or has seen a higher generation.
    is_earlier: bool,
}

impl EarlierRuns {
    pub(crate) fn new(node: &chitchat::ChitchatHandle, max_ttl: Duration) -> anyhow::Result<Self> {
        Ok(EarlierRuns {
            relayed: node.broadcasts(RelayedKey::TOPIC)?,
            runs: BTreeMap::new(),
            bytes: 0,
            interval: node.gossip_interval(),
            max_ttl: max_ttl.min(LONGEST_TTL),
            next_sweep: Instant::now(),
        })
    }

    /// Keeps the expiring keys of a state that was replaced.
    pub(crate) fn retire(&mut self, last: &NodeState) {
        let now = Instant::now();
        let deadline = now + self.interval * RELAY_WAIT_INTERVALS;
        let keep_until = now + self.max_ttl;
        let Some(run) = self.get_or_add_run(&last.chitchat_id) else { return };

        // Drop the relayed keys that our last copy shows to be outdated.
        let is_current = |key: &str, relayed: &VersionedValue| {
            relayed.version > last.max_version
                || last
                    .get_versioned(key)
                    .is_some_and(|own| own.version == relayed.version && own.expires())
        };
        run.retain(|key, relayed, _| is_current(key, relayed));
        run.seen_version = Some(last.max_version);
        run.keep_until = keep_until;
        run.is_earlier = true;

        for (key, entry) in last.key_values.iter().filter(|(_, entry)| entry.expires()) {
            if self.runs.get(&last.chitchat_id).is_some_and(|run| !run.state.contains_key(key)) {
                self.insert(&last.chitchat_id, Arc::clone(key), Arc::clone(entry), deadline);
            }
        }
    }

    /// Drops all runs of a node that was removed from the cluster.
    pub(crate) fn forget(&mut self, node_id: &str) {
        self.runs.retain(|id, _| *id.node_id != *node_id);
    }

    /// Returns the earlier runs that still have keys. Any member can relay, so a run that this node
    /// has not seen end is shown only if its owner has a higher generation in `current`.
    pub(crate) fn read(&mut self, current: &[Member]) -> Vec<Member> {
        while let Some(broadcast) = self.relayed.try_next() {
            self.apply_relayed(&broadcast);
        }
        self.sweep();

        if self.runs.values().any(|run| !run.is_earlier) {
            let ids = current.iter().map(|member| &member.state.chitchat_id);
            let generations: BTreeMap<_, _> =
                ids.map(|id| (&id.node_id, id.generation_id)).collect();
            for (id, run) in &mut self.runs {
                run.is_earlier |= generations.get(&id.node_id) > Some(&id.generation_id);
            }
        }

        let shown = self.runs.values().filter(|run| run.is_earlier && !run.deadlines.is_empty());
        let info = MemberInfo {
            status: Status::Dead,
            timeout: None,
            is_native: true,
            has_old_versions: false,
        };
        shown.map(|run| Member { state: run.state.clone(), info }).collect()
    }

    fn apply_relayed(&mut self, broadcast: &Broadcast) {
        let Some((id, key, entry)) = convert(broadcast) else { return };
        let deadline = Instant::now() + broadcast.time_left.min(self.max_ttl);
        let Some(run) = self.get_or_add_run(&id) else { return };

        let known = run.state.get_versioned(key).map(|known| known.version);
        if known == Some(entry.version) {
            run.deadlines.insert(key.into(), deadline);
        } else if Some(entry.version) > known.max(run.seen_version) {
            self.insert(&id, key.into(), Arc::new(entry), deadline);
        }
    }

    /// Returns a run, adding it if necessary. Returns `None` if that would exceed [`MAX_BYTES`].
    fn get_or_add_run(&mut self, id: &ChitchatId) -> Option<&mut Run> {
        if !self.runs.contains_key(id) {
            if !self.reserve(OVERHEAD_BYTES) {
                return None;
            }

            let run = Run {
                state: NodeState::empty(id.clone()),
                deadlines: BTreeMap::new(),
                seen_version: None,
                keep_until: Instant::now(),
                is_earlier: false,
            };
            self.runs.insert(id.clone(), run);
        }
        self.runs.get_mut(id)
    }

    fn insert(
        &mut self,
        id: &ChitchatId,
        key: Arc<str>,
        entry: Arc<VersionedValue>,
        deadline: Instant,
    ) {
        let fits = self.reserve(size(&key, &entry));
        if fits && let Some(run) = self.runs.get_mut(id) {
            run.state.max_version = run.state.max_version.max(entry.version);
            run.deadlines.insert(Arc::clone(&key), deadline);
            Arc::make_mut(&mut run.state.key_values).insert(key, entry);
        }
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.bytes + bytes <= MAX_BYTES;
        if fits {
            self.bytes += bytes;
        }
        fits
    }

    /// Drops what has expired, once per gossip interval.
    fn sweep(&mut self) {
        let now = Instant::now();
        if now < self.next_sweep {
            return;
        }
        self.next_sweep = now + self.interval;

        self.runs.retain(|_, run| {
            run.retain(|_, _, deadline| deadline > now);
            !run.deadlines.is_empty() || run.keep_until > now
        });

        let entries = self.runs.values().flat_map(|run| run.state.key_values.iter());
        let bytes: usize = entries.map(|(key, entry)| size(key, entry)).sum();
        self.bytes = bytes + self.runs.len() * OVERHEAD_BYTES;
    }
}

impl Run {
    /// Keeps the entries that `keeps` accepts. Clones the map only if one is removed, because the
    /// view detects changes by pointer comparison.
    fn retain(&mut self, keeps: impl Fn(&str, &VersionedValue, Instant) -> bool) {
        let entries = &mut self.state.key_values;
        self.deadlines.retain(|key, deadline| {
            let stays = entries.get(key).is_some_and(|entry| keeps(key, entry, *deadline));
            if !stays {
                Arc::make_mut(entries).remove(key);
            }
            stays
        });
    }
}

fn size(key: &str, entry: &VersionedValue) -> usize {
    key.len() + entry.value.len() + OVERHEAD_BYTES
}

fn convert(broadcast: &Broadcast) -> Option<(ChitchatId, &str, VersionedValue)> {
    let RelayedKey { run, version, key, value, .. } = RelayedKey::parse(&broadcast.text)?;
    let id = ChitchatId::announced(&broadcast.sender.node_id, run)?;
    let status = DeletionStatus::of_value(true);
    Some((id, key, VersionedValue { value: value.to_owned(), version, status }))
}
