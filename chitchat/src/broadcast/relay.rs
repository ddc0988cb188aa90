//! Publishes the broadcasts of states that are no longer gossiped.
//!
//! A node *loses* a state when the state's owner restarts, or has been dead for too long. The
//! unexpired broadcasts in that state, sent or relayed, become *orphans*, and its owner is their
//! *source*.
//!
//! All nodes that hold orphans take turns. In its turn, a node drops the orphans that it sees in
//! any state, and writes the rest into its own. If the state that had them is lost later, they
//! become orphans again. So a broadcast that a running node has seen is always in one of its
//! copies, or among its orphans.
//!
//! The *relay* is the future that does this on each node. It runs in the driver's task, but outside
//! the node's lock, and in slices.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chitchat_protocol::{
    Batch, ClusterStateSnapshot, Event, Node, NodeId, NodeState, NodeStatus, Notice, Timestamp,
    VersionedValue, WriteError,
};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::sleep_until;

use super::record::{PREFIX, RELAYED_PREFIX, Record};
use super::slots::{Size, Slots};
use super::{Broadcast, compat_keys};
use crate::placement::rank;
use crate::shared::Shared;

/// Gossip intervals before the first turn: a node that returns from an outage should first receive
/// what others have relayed.
const INTERVALS_BEFORE_FIRST_TURN: u32 = 1;
/// Gossip intervals between two turns: one for the restart to reach all holders, and one for the
/// relayed keys.
const INTERVALS_PER_TURN: u32 = 2;
/// Gossip intervals after which orphans that did not fit are tried again. Room comes only when keys
/// expire or are deleted, so a try in every round would mostly fail.
const INTERVALS_BEFORE_RETRY: u32 = 10;
/// Entries that are read or written before the driver runs again: about a millisecond of writes.
const ENTRIES_PER_SLICE: usize = 256;

/// The queue of lost states and expelled nodes, from the node to its relay.
#[derive(Default)]
pub(crate) struct Losses {
    queue: Mutex<VecDeque<Loss>>,
    added: Notify,
}

enum Loss {
    /// A state that is no longer gossiped.
    State(Arc<NodeState>),
    /// A node that was revoked or forgotten.
    Expelled(NodeId),
}

impl Losses {
    /// Queues the losses among the member events of a publication. A watcher would not do: it can
    /// skip a snapshot, and a reader may already have returned a broadcast from that snapshot.
    pub(crate) fn observe(
        &self,
        before: &ClusterStateSnapshot,
        after: &ClusterStateSnapshot,
        member_events: &[Event],
    ) {
        for event in member_events {
            let lost = match event {
                Event::Removed { id, forgotten_by: Some(_) } => {
                    self.push(Loss::Expelled(id.node_id.clone()));
                    continue;
                }
                // Our own state is not lost: this node keeps its keys when it raises its
                // generation.
                Event::Removed { id, .. } if !after.is_self(id) => before.node(&id.node_id),
                Event::ScheduledForDeletion { id } => after.node(&id.node_id),
                _ => None,
            };
            if let Some(state) = lost
                && (state.iter_prefix(PREFIX).next().is_some()
                    || compat_keys::ended_run(state, after).is_some())
            {
                self.push(Loss::State(Arc::clone(state)));
            }
        }
    }

    /// Queues the revocations among `notices`. Call it after the publication that removes the
    /// revoked nodes.
    pub(crate) fn observe_notices(&self, notices: &[Notice]) {
        for notice in notices {
            if let Notice::NoLongerTrusted { node_id, .. } = notice {
                self.push(Loss::Expelled(node_id.clone()));
            }
        }
    }

    fn push(&self, loss: Loss) {
        self.queue().push_back(loss);
        self.added.notify_one();
    }

    fn pop(&self) -> Option<Loss> {
        self.queue().pop_front()
    }

    fn has_expulsion(&self) -> bool {
        self.queue().iter().any(|loss| matches!(loss, Loss::Expelled(_)))
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<Loss>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Relays broadcasts for as long as it is polled. Without losses, it has no timer.
pub(crate) async fn relay(shared: Arc<Shared>) -> Infallible {
    let mut relay = Relay::new(&shared);
    let (losses, clock) = (&shared.broadcasts.losses, shared.clock);
    loop {
        while let Some(loss) = losses.pop() {
            match loss {
                Loss::State(state) => relay.adopt(&state).await,
                Loss::Expelled(node_id) => relay.expel(node_id),
            }
        }
        relay.forget_expired(clock.now());
        if let Some((source, orphans)) = relay.take_due(clock.now()) {
            relay.take_turn(source, orphans).await;
        } else if let Some(due) = relay.next_due() {
            tokio::select! {
                biased;
                () = losses.added.notified() => {}
                () = sleep_until(clock.instant(due)) => {}
            }
        } else {
            losses.added.notified().await;
        }
    }
}

struct Orphan {
    sender: NodeId,
    /// The sender's generation, and the sequence number.
    order: (u64, u64),
    deadline: Timestamp,
}

/// The orphans of one source.
struct Orphans {
    /// When it is this node's turn.
    due: Timestamp,
    by_value: BTreeMap<Arc<str>, Orphan>,
}

/// Where a relayed broadcast came from, so that it can be withdrawn, and counted per source.
struct Origin {
    sender: NodeId,
    source: NodeId,
}

struct Relay<'a> {
    shared: &'a Shared,
    interval: Duration,
    /// The longest time for which anything is relayed, whatever its owner has claimed.
    max_ttl: Duration,
    /// How much this node relays at most.
    share: Size,
    waiting: BTreeMap<NodeId, Orphans>,
    slots: Slots<Origin>,
    /// Revoked and forgotten nodes, until their last broadcast must have expired.
    expelled: BTreeMap<NodeId, Timestamp>,
}

impl<'a> Relay<'a> {
    fn new(shared: &'a Shared) -> Self {
        let core = shared.core_even_if_closed();
        let config = core.node.config();
        Relay {
            shared,
            interval: config.gossip_interval,
            // The keys of `chitchat-compat` may live for as long as a dead node is kept.
            max_ttl: Broadcast::MAX_TTL.max(config.dead_node_grace_period()),
            share: Size::relay_share(&config.limits),
            waiting: BTreeMap::new(),
            slots: Slots::new(RELAYED_PREFIX),
            expelled: BTreeMap::new(),
        }
    }

    /// Keeps the broadcasts of a lost state until this node's turn.
    async fn adopt(&mut self, state: &NodeState) {
        let (source, now) = (&state.id().node_id, self.shared.clock.now());
        let snapshot = self.shared.snapshot();
        let mut orphans = self.waiting.remove(source).unwrap_or_else(|| Orphans {
            due: now + self.interval * intervals_before_turn(&snapshot, state),
            by_value: BTreeMap::new(),
        });
        let values = orphans.by_value.keys();
        let mut size = values.fold(Size::default(), |size, value| size.with(value.len()));
        // Bounds the memory for one source. An honest state holds less: a full relay share, plus
        // its owner's quota.
        let limit = self.share.scaled(2, 1);
        let mut keep = |key: &str, value: &Arc<str>, entry: &VersionedValue| {
            let Some(record) = Record::read(source, key, value) else { return };
            let Some(deadline) = entry.deadline() else { return };
            let is_expelled = self.expelled.contains_key(record.sender)
                && record.sender != &**source
                && snapshot.node(record.sender).is_none();
            if is_expelled || !size.with(value.len()).fits(limit) {
                return;
            }
            size = size.with(value.len());
            let orphan = Orphan {
                sender: record.sender.into(),
                order: (record.incarnation.generation_id, record.sequence),
                deadline: deadline.min(now + self.max_ttl),
            };
            orphans.by_value.insert(Arc::clone(value), orphan);
        };
        for (index, (key, entry)) in state.iter_prefix(PREFIX).enumerate() {
            pause_between_slices(index).await;
            if let Some(value) = entry.value_arc() {
                keep(key, value, entry);
            }
        }
        if let Some(run) = compat_keys::ended_run(state, &snapshot) {
            for (index, (key, entry)) in state.iter_prefix("").enumerate() {
                pause_between_slices(index).await;
                if let Some(value) = compat_keys::as_broadcast(state, run, key, entry) {
                    keep(RELAYED_PREFIX, &value, entry);
                }
            }
        }
        if !orphans.by_value.is_empty() {
            self.waiting.insert(source.clone(), orphans);
        }
    }

    /// Drops and withdraws all broadcasts that `node_id` has sent, or that came from its state.
    fn expel(&mut self, node_id: NodeId) {
        self.waiting.remove(&node_id);
        for orphans in self.waiting.values_mut() {
            orphans.by_value.retain(|_, orphan| orphan.sender != node_id);
        }
        let mut batch = Batch::new();
        for key in self.slots.release(|origin| origin.sender == node_id || origin.source == node_id)
        {
            batch.delete(key);
        }
        // This fails only if the node has left or ended, and can write nothing any more.
        let _ = write(self.shared, |node, now| node.apply_batch(&batch, now));
        self.expelled.insert(node_id, self.shared.clock.now() + self.max_ttl);
    }

    fn forget_expired(&mut self, now: Timestamp) {
        self.slots.release_expired(now);
        self.expelled.retain(|_, until| *until > now);
    }

    fn take_due(&mut self, now: Timestamp) -> Option<(NodeId, Orphans)> {
        let (source, _) = self.waiting.iter().find(|(_, orphans)| orphans.due <= now)?;
        self.waiting.remove_entry(&source.clone())
    }

    fn next_due(&self) -> Option<Timestamp> {
        let turns = self.waiting.values().map(|orphans| orphans.due);
        turns.chain(self.expelled.values().copied()).chain(self.slots.last_deadline()).min()
    }

    /// Publishes the orphans that no other state has. Those that do not fit keep waiting, and a
    /// holder with a later turn may publish them instead.
    async fn take_turn(&mut self, source: NodeId, mut orphans: Orphans) {
        drop_published(&self.shared.snapshot(), &source, &mut orphans).await;
        let now = self.shared.clock.now();
        orphans.by_value.retain(|_, orphan| orphan.deadline > now);
        let mut values: Vec<_> = orphans
            .by_value
            .iter()
            .map(|(value, orphan)| (orphan.order, Arc::clone(value)))
            .collect();
        values.sort_by_key(|(order, _)| *order);
        let mut used = self.slots.used_by(|origin| origin.source == source);
        // One source must leave room for the others.
        let limit = self.share.scaled(1, 2);
        orphans.due = now + self.interval * INTERVALS_BEFORE_RETRY;
        for slice in values.chunks(ENTRIES_PER_SLICE) {
            if self.shared.broadcasts.losses.has_expulsion() {
                orphans.due = now;
                break;
            }
            write(self.shared, |node, now| {
                for (_, value) in slice {
                    let Some(orphan) = orphans.by_value.get(value) else { continue };
                    let len = value.len();
                    if !used.with(len).fits(limit) || !self.slots.used().with(len).fits(self.share)
                    {
                        continue;
                    }
                    let origin = Origin { sender: orphan.sender.clone(), source: source.clone() };
                    match self.slots.write(node, value, orphan.deadline.since(now), origin, now) {
                        Ok(()) => used = used.with(len),
                        Err(WriteError::TooManyKeys { .. } | WriteError::StateTooLarge { .. }) => {
                            continue;
                        }
                        // It has expired or is too long, or this node has left.
                        Err(_) => {}
                    }
                    orphans.by_value.remove(value);
                }
            });
            yield_now().await;
        }
        let waiting = orphans.by_value.len();
        tracing::debug!(%source, relayed = values.len() - waiting, waiting, "turn to relay broadcasts");
        if waiting > 0 {
            self.waiting.insert(source, orphans);
        }
    }
}

/// Changes this node's keys; `None` if it has ended. Unlike a write of the application, this does
/// not wait for a large batch, because the driver would wait too.
fn write<T>(shared: &Shared, action: impl FnOnce(&mut Node, Timestamp) -> T) -> Option<T> {
    shared.with_core(|core, now| (action(&mut core.node, now), core.publish_own(shared))).ok()
}

/// The wait for this node's turn. Each turn has twice as many nodes as the one before. So the wait
/// is short even if the only holder ranks last, and few nodes relay if most are holders.
fn intervals_before_turn(snapshot: &ClusterStateSnapshot, lost: &NodeState) -> u32 {
    let others = snapshot.live_nodes().filter(|state| state.id().node_id != lost.id().node_id);
    let ahead =
        rank(lost.id().to_string(), others).take_while(|state| !snapshot.is_self(state.id()));
    INTERVALS_BEFORE_FIRST_TURN + INTERVALS_PER_TURN * (ahead.count() + 1).ilog2()
}

/// Drops the orphans that another gossiped state already has.
async fn drop_published(snapshot: &ClusterStateSnapshot, source: &NodeId, orphans: &mut Orphans) {
    let mut index = 0;
    for state in snapshot.nodes() {
        if state.status() == NodeStatus::ScheduledForDeletion {
            continue;
        }
        // A source that has only raised its generation still has its own broadcasts.
        let prefix = if state.id().node_id == *source { PREFIX } else { RELAYED_PREFIX };
        for (_, entry) in state.iter_prefix(prefix) {
            pause_between_slices(index).await;
            index += 1;
            if let Some(value) = entry.value().filter(|_| entry.deadline().is_some()) {
                orphans.by_value.remove(value);
            }
        }
    }
}

async fn pause_between_slices(index: usize) {
    if index % ENTRIES_PER_SLICE == ENTRIES_PER_SLICE - 1 {
        yield_now().await;
    }
}
