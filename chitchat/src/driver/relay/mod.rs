//! Republishes the broadcasts of states that are no longer gossiped (docs/internals/algorithm.md,
//! rule B2).
//!
//! A node *loses* a state when the state's owner restarts, or has been dead for too long. The
//! unexpired broadcasts in that state, sent or relayed, become *orphans*, and its owner is their
//! *source*.
//!
//! The nodes that hold orphans [elect](election) one of them to relay them. After a backoff,
//! a holder drops the orphans that it sees in any state, announces the rest with a small key (its
//! *claim*), and then writes them into its own keys. If that state is lost in turn, they become
//! orphans again. An unexpired broadcast that a running node has seen is therefore always in one of
//! its replicas, or among its orphans. A node that is leaving skips the election.
//!
//! A node is *expelled* if an operator removes it or its certificate is revoked. Its broadcasts are
//! then withdrawn instead of relayed.
//!
//! The *relay* is the future that does all this on each node. It shares a task with gossip, so it
//! works outside the node's lock, and yields after each *slice* of entries.

mod election;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chitchat_protocol::{
    Batch, ChitchatId, ClusterStateSnapshot, Node, NodeId, NodeState, NodeStatus, Timestamp,
    VersionedValue, WriteError,
};
use tokio::task::yield_now;
use tokio::time::sleep_until;

use crate::shared::Shared;
use crate::shared::broadcast::losses::{Expulsion, Loss};
use crate::shared::broadcast::record::{CLAIM_PREFIX, PREFIX, RELAYED_PREFIX, Record};
use crate::shared::broadcast::slots::{Size, Slots};
use crate::shared::broadcast::{ENTRIES_PER_SLICE, expiring_keys, lock};
use crate::types::broadcast::Broadcast;

/// Gossip intervals between attempts to relay orphans that did not fit. Capacity is only freed when
/// keys expire or are deleted, so retrying in every round would mostly fail.
const INTERVALS_BEFORE_RETRY: u32 = 10;

/// Runs the relay. It sets no timer until a state is lost.
pub(super) async fn keep_relaying(shared: &Shared) -> ! {
    let mut relay = Relay::new(shared);
    let losses = &shared.broadcasts.losses;
    let clock = shared.clock;

    loop {
        while let Some(loss) = losses.pop(!relay.waiting.is_empty()) {
            match loss {
                Loss::State(state) => relay.adopt(&state).await,
                Loss::Expelled(node_id, expulsion) => relay.expel(node_id, expulsion),
                Loss::Leave => relay.leave().await,
            }
        }

        relay.forget_expired(clock.now());
        if let Some((source, orphans)) = relay.take_due(clock.now()) {
            relay.advance_election(source, orphans).await;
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

/// The metadata of a broadcast that is waiting to be relayed.
struct Orphan {
    sender: NodeId,
    generation_id: u64,
    sequence: u64,
    /// When the broadcast expires.
    deadline: Timestamp,
}

/// The orphans of one source.
struct Orphans {
    /// When this node takes its next step in the election.
    due: Timestamp,
    /// The id of the lost state, which is hashed to rank the holders.
    lost: ChitchatId,
    /// When this node's first backoff ended, if it has been waiting for other nodes since.
    contending_since: Option<Timestamp>,
    has_claimed: bool,
    /// The orphans, indexed by their encoded record.
    by_value: BTreeMap<Arc<str>, Orphan>,
}

/// Where a relayed broadcast came from, so that it can be withdrawn, and counted per source.
struct Origin {
    sender: NodeId,
    source: NodeId,
}

struct Relay<'a> {
    shared: &'a Shared,
    /// The gossip interval.
    interval: Duration,
    /// The maximum time for which anything is relayed, regardless of its stated time to live.
    max_ttl: Duration,
    /// The limit on the size of `slots`.
    share: Size,
    /// The orphans that no node has relayed yet, by source.
    waiting: BTreeMap<NodeId, Orphans>,
    /// The keys in which this node is relaying broadcasts.
    slots: Slots<Origin>,
    /// This node's claims, each with its source.
    claims: Slots<NodeId>,
    /// Expelled nodes, each with the time by which all its broadcasts must have expired.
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
            claims: Slots::new(CLAIM_PREFIX),
            expelled: BTreeMap::new(),
        }
    }

    /// Keeps the broadcasts of a lost state until some node has relayed them.
    async fn adopt(&mut self, state: &NodeState) {
        let source = &state.id().node_id;
        let now = self.shared.clock.now();
        let snapshot = self.shared.snapshot();

        // An earlier expulsion no longer applies, because the source has rejoined since.
        self.expelled.remove(source);
        let mut orphans = self.waiting.remove(source).unwrap_or_else(|| Orphans {
            due: now + self.step() * election::backoff_steps(&snapshot, state.id()),
            lost: state.id().clone(),
            contending_since: None,
            has_claimed: false,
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
            let is_expelled =
                self.expelled.contains_key(record.sender) && snapshot.node(record.sender).is_none();
            if is_expelled || !size.with(value.len()).fits(limit) {
                return;
            }

            size = size.with(value.len());
            let orphan = Orphan {
                sender: record.sender.into(),
                generation_id: record.incarnation.generation_id,
                sequence: record.sequence,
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

        // The expiring keys of `chitchat-compat` outlive a restart by being relayed as broadcasts.
        if let Some(run) = expiring_keys::ended_run(state, &snapshot) {
            for (index, (key, entry)) in state.iter_prefix("").enumerate() {
                pause_between_slices(index).await;
                if let Some(value) = expiring_keys::as_broadcast(state, run, key, entry) {
                    keep(RELAYED_PREFIX, &value, entry);
                }
            }
        }

        if !orphans.by_value.is_empty() {
            self.waiting.insert(source.clone(), orphans);
        }
    }

    /// Withdraws all broadcasts that `node_id` has sent and, if it is revoked, those that it
    /// relayed.
    fn expel(&mut self, node_id: NodeId, expulsion: Expulsion) {
        let is_revoked = expulsion == Expulsion::Revoked;
        let is_withdrawn = |sender: &NodeId, source: &NodeId| {
            *sender == node_id || (is_revoked && *source == node_id)
        };

        for (source, orphans) in &mut self.waiting {
            orphans.by_value.retain(|_, orphan| !is_withdrawn(&orphan.sender, source));
        }
        let keys = self.slots.release(|origin| is_withdrawn(&origin.sender, &origin.source));
        write(self.shared, |node, now| delete(node, keys, now));
        if is_revoked {
            self.shared.broadcasts.inbox.withdraw(&node_id);
        }

        self.expelled.insert(node_id, self.shared.clock.now() + self.max_ttl);
    }

    fn forget_expired(&mut self, now: Timestamp) {
        self.slots.release_expired(now);
        self.claims.release_expired(now);
        *lock(&self.shared.broadcasts.relayed_size) = self.slots.used();
        self.expelled.retain(|_, until| *until > now);
    }

    /// Removes and returns the orphans of one source whose next election step is due.
    fn take_due(&mut self, now: Timestamp) -> Option<(NodeId, Orphans)> {
        let (source, _) = self.waiting.iter().find(|(_, orphans)| orphans.due <= now)?;
        self.waiting.remove_entry(&source.clone())
    }

    fn next_due(&self) -> Option<Timestamp> {
        let elections = self.waiting.values().map(|orphans| orphans.due);
        elections.chain(self.expelled.values().copied()).chain(self.slots.next_deadline()).min()
    }

    /// Returns the time in which a claim reaches all nodes.
    fn step(&self) -> Duration {
        election::step(&self.shared.core_even_if_closed().node, self.shared.clock.now())
    }

    /// Takes the next step in an election: defers to another holder, claims, or publishes.
    async fn advance_election(&mut self, source: NodeId, mut orphans: Orphans) {
        let snapshot = self.shared.snapshot();
        drop_published(&snapshot, &source, &mut orphans).await;
        let now = self.shared.clock.now();
        let step = self.step();
        orphans.by_value.retain(|_, orphan| orphan.deadline > now);
        let Some(last_deadline) = orphans.by_value.values().map(|orphan| orphan.deadline).max()
        else {
            return self.withdraw_claim(&source);
        };

        let bytes = orphans.by_value.keys().map(|value| value.len()).sum();
        let contending_since = *orphans.contending_since.get_or_insert(now);
        let waited = now.since(contending_since);
        // Wait for at most half of the time to live, in case the other holder never delivers.
        let may_wait = |limit: Duration| waited < limit.min(last_deadline.since(now));
        let claim_timeout = election::claim_timeout(step, bytes);
        let is_claimed = || election::is_claimed(&snapshot, &source, orphans.has_claimed);
        let may_be_arriving = || {
            election::may_be_arriving(&self.shared.core_even_if_closed().node, &source, bytes, now)
        };
        let defers_to_other_holder = (may_wait(claim_timeout) && is_claimed())
            || (may_wait(election::transfer_time(bytes)) && may_be_arriving());

        if defers_to_other_holder {
            self.withdraw_claim(&source);
            orphans.has_claimed = false;
            orphans.due = now + step * (1 + election::backoff_steps(&snapshot, &orphans.lost));
        } else if !orphans.has_claimed && self.has_room(&source, &orphans) {
            // Ignore a failure: a node whose state is full continues without a claim.
            write(self.shared, |node, now| {
                self.claims.write(node, &source, claim_timeout, source.clone(), now)
            });
            orphans.has_claimed = true;
            orphans.due = now + step;
        } else {
            self.publish(&source, &mut orphans).await;
        }

        if !orphans.by_value.is_empty() {
            self.waiting.insert(source, orphans);
        }
    }

    /// Publishes all orphans that no other state has, and begins the leave.
    async fn leave(&mut self) {
        for (source, mut orphans) in std::mem::take(&mut self.waiting) {
            drop_published(&self.shared.snapshot(), &source, &mut orphans).await;
            self.publish(&source, &mut orphans).await;
            self.waiting.insert(source, orphans);
        }

        // `publish` stops early if an expulsion is pending. In that case, queue the leave again
        // behind the expulsion.
        let losses = &self.shared.broadcasts.losses;
        if losses.has_expulsion() {
            let is_deferred = losses.defer_leave();
            if is_deferred {
                return;
            }
        }

        self.waiting.clear();
        write(self.shared, |node, now| node.leave(now));
        self.shared.wake.notify_one();
    }

    fn withdraw_claim(&mut self, source: &NodeId) {
        let keys = self.claims.release(|claimed| claimed == source);
        write(self.shared, |node, now| delete(node, keys, now));
    }

    /// Returns whether `len` more bytes can be relayed for a source that has already `used` some.
    fn fits(&self, used: Size, len: usize) -> bool {
        // One source must leave room for the others.
        used.with(len).fits(self.share.scaled(1, 2)) && self.slots.used().with(len).fits(self.share)
    }

    /// Returns whether at least one of the orphans fits.
    fn has_room(&self, source: &NodeId, orphans: &Orphans) -> bool {
        let used = self.slots.used_by(|origin| origin.source == *source);
        orphans.by_value.keys().any(|value| self.fits(used, value.len()))
    }

    /// Writes orphans into this node's keys in the order of sending, and withdraws its claim.
    ///
    /// Those that do not fit keep waiting, and a holder with a longer backoff may publish them
    /// instead.
    async fn publish(&mut self, source: &NodeId, orphans: &mut Orphans) {
        let shared = self.shared;
        let now = shared.clock.now();

        let mut in_order: Vec<_> = orphans.by_value.iter().collect();
        in_order.sort_by_key(|(_, orphan)| (orphan.generation_id, orphan.sequence));
        let values: Vec<_> = in_order.into_iter().map(|(value, _)| Arc::clone(value)).collect();
        let mut used = self.slots.used_by(|origin| origin.source == *source);

        // Restart the election for any orphans that remain.
        orphans.contending_since = None;
        orphans.has_claimed = false;
        orphans.due = now + self.interval * INTERVALS_BEFORE_RETRY;

        for (index, slice) in values.chunks(ENTRIES_PER_SLICE).enumerate() {
            if index > 0 {
                yield_now().await;
            }
            // An expulsion may withdraw some of these orphans, so let it be handled first.
            if shared.broadcasts.losses.has_expulsion() {
                orphans.due = now;
                break;
            }
            write(shared, |node, now| {
                for value in slice {
                    let Some(orphan) = orphans.by_value.get(value) else { continue };
                    let len = value.len();
                    if !self.fits(used, len) {
                        continue;
                    }

                    let origin = Origin { sender: orphan.sender.clone(), source: source.clone() };
                    match self.slots.write(node, value, orphan.deadline.since(now), origin, now) {
                        Ok(()) => {
                            used = used.with(len);
                            shared.broadcasts.relayed.add(1);
                        }
                        Err(WriteError::TooManyKeys { .. } | WriteError::StateTooLarge { .. }) => {
                            continue;
                        }
                        // Retrying cannot help: it has expired or is too large, or this node has
                        // left.
                        Err(_) => {}
                    }
                    orphans.by_value.remove(value);
                }
            });
        }

        self.withdraw_claim(source);
        let waiting = orphans.by_value.len();
        tracing::debug!(%source, relayed = values.len() - waiting, waiting, "relayed broadcasts");
    }
}

/// Changes this node's keys, or returns `None` if it has stopped.
///
/// Unlike the application's writes, this does not wait for a large batch, because that would block
/// gossip too.
fn write<T>(shared: &Shared, action: impl FnOnce(&mut Node, Timestamp) -> T) -> Option<T> {
    shared.with_core(|core, now| (action(&mut core.node, now), core.publish_own(shared))).ok()
}

fn delete(node: &mut Node, keys: Vec<String>, now: Timestamp) {
    let mut batch = Batch::new();
    for key in keys {
        batch.delete(key);
    }
    // This fails only if the node has left, and can write nothing any more.
    let _ = node.apply_batch(&batch, now);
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
            if entry.deadline().is_some()
                && let Some(value) = entry.value()
            {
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
