//! Distributes incoming broadcasts to the queues of this node's readers.
//!
//! Broadcasts arrive as keys. When the node publishes a snapshot in which those keys have changed,
//! it only queues a *scan*: the pair of snapshots to compare. *Sorting* happens later, outside the
//! node's lock. It finds the new keys, and adds each broadcast to the queues for its topic, in
//! *slices* of bounded work.
//!
//! ```text
//! publication ──► scans ──► new keys ──┬──► queue of a reader of "deploy"
//! (under the node's lock)  (in slices) └──► queue of a reader of "invalidate"
//! ```
//!
//! The node's task processes the scans, so progress does not depend on any reader. Before a read,
//! the reader finishes the remaining scans, so that it gets everything in the current snapshot.
//!
//! After an outage, a node receives the senders' states one by one, in any order. The arrival of an
//! old broadcast indicates this situation. Its readers are then *held* (paused) until the other
//! states have arrived, because those may contain even older broadcasts.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use chitchat_protocol::__internal::Changes;
use chitchat_protocol::{ClusterStateSnapshot, Event, NodeId, Timestamp, TransferStatus};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::arrival::{Arrival, describe};
use super::queue::Queue;
use super::record::PREFIX;
use super::seen::Seen;
use super::stamp::HybridClock;
use super::{ENTRIES_PER_SLICE, lock};
use crate::shared::waiter::Waiter;
use crate::system::clock::{Clock, WallClock};
use crate::types::broadcast::Broadcast;
use crate::types::stats::Tally;

/// Maximum number of queued scans, each of which keeps two snapshots in memory. Further changes are
/// merged into the last scan.
const MAX_SCANS: usize = 8_192;
/// The age, in gossip intervals, at which an arriving broadcast starts a hold. By then, it has
/// missed its pushes and a gossip round.
const INTERVALS_UNTIL_OLD: u32 = 2;
/// Maximum duration of a hold, in gossip intervals.
const MAX_INTERVALS_HELD: u32 = 10;

/// The receiving side of broadcasts.
///
/// Code that needs both locks takes `sorting` before `scans`.
#[derive(Debug)]
pub(crate) struct Inbox {
    /// Has its own lock, so that publishing a snapshot never waits for a slice of sorting.
    scans: Mutex<Scans>,
    sorting: Mutex<Sorting>,
    /// Notified when there is a scan, and when a hold begins or ends.
    pub(crate) changed: Arc<Notify>,
    prefix: Arc<str>,
    clock: Clock,
    pub(crate) wall_clock: WallClock,
    /// The logical clock for this node's broadcasts. Every received broadcast advances it, even if
    /// its topic has no reader.
    pub(crate) stamps: HybridClock,
    /// The gossip interval.
    interval: Duration,
    pub(crate) received: Tally,
    pub(crate) missed: Tally,
}

#[derive(Debug, Default)]
struct Scans {
    queue: VecDeque<Scan>,
    /// Whether the node has stopped.
    has_ended: bool,
}

/// The changes between two snapshots, or the first snapshot of one reader.
#[derive(Debug)]
struct Scan {
    before: Option<Arc<ClusterStateSnapshot>>,
    after: Arc<ClusterStateSnapshot>,
    /// The reader whose initial scan this is, or `None` for changes that go to all readers.
    first_of: Option<u64>,
}

/// The readers, and the progress of distributing broadcasts to them.
#[derive(Debug, Default)]
struct Sorting {
    /// The scan in progress, and its remaining changes.
    current: Option<(Scan, Changes)>,
    readers: BTreeMap<u64, Reader>,
    next_reader: u64,
    /// Hashes broadcasts for deduplication. Its key is random, so no member can craft a collision.
    hasher: RandomState,
    /// Keeps duplicates out of the count of received broadcasts.
    seen: Seen,
    /// The deadline of the current hold. It is set whenever any reader is held.
    held_until: Option<Timestamp>,
}

/// The state of one broadcast stream.
#[derive(Debug)]
struct Reader {
    topic: Arc<str>,
    queue: Queue<Arc<Arrival>>,
    seen: Seen,
    created_at: Timestamp,
    /// Whether its initial scan has started. That scan covers all earlier ones, which it skips.
    has_begun: bool,
    /// If set, it skips its initial scan and all broadcasts that were sent before this time.
    since: Option<Timestamp>,
    is_held: bool,
}

/// Whether a read waits for the reader's hold to end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    Respect,
    Ignore,
}

impl Inbox {
    pub(crate) fn new(clock: Clock, wall_clock: WallClock, interval: Duration) -> Inbox {
        Inbox {
            scans: Mutex::default(),
            sorting: Mutex::default(),
            changed: Arc::default(),
            prefix: PREFIX.into(),
            clock,
            wall_clock,
            stamps: HybridClock::default(),
            interval,
            received: Tally::default(),
            missed: Tally::default(),
        }
    }

    /// Queues a scan if any broadcast keys may have changed.
    ///
    /// This is called for each published snapshot, under the node's lock.
    pub(crate) fn observe(
        &self,
        before: &Arc<ClusterStateSnapshot>,
        after: &Arc<ClusterStateSnapshot>,
    ) {
        let first_change = Changes::of_keys(Some(before), after, &self.prefix).poll();
        if matches!(first_change, Poll::Ready(None)) {
            return;
        }

        let queue = &mut lock(&self.scans).queue;
        let after = Arc::clone(after);
        let is_full = queue.len() >= MAX_SCANS;
        match queue.back_mut() {
            Some(last) if is_full && last.first_of.is_none() => last.after = after,
            _ => queue.push_back(Scan { before: Some(Arc::clone(before)), after, first_of: None }),
        }
        self.changed.notify_waiters();
    }

    /// Records that the node has stopped. Readers finish once their queues are empty.
    pub(crate) fn close(&self) {
        lock(&self.scans).has_ended = true;
        self.changed.notify_waiters();
    }

    /// Adds a reader, and returns its number. It receives nothing until it is
    /// [started](Self::start_reader).
    pub(crate) fn add_reader(&self, topic: &str) -> u64 {
        let reader = Reader {
            topic: topic.into(),
            queue: Queue::default(),
            seen: Seen::default(),
            created_at: self.clock.now(),
            has_begun: false,
            since: None,
            is_held: false,
        };

        let sorting = &mut *lock(&self.sorting);
        sorting.next_reader += 1;
        sorting.readers.insert(sorting.next_reader, reader);
        sorting.next_reader
    }

    /// Lets a reader begin with `snapshot`, which must be the latest.
    pub(crate) fn start_reader(&self, number: u64, snapshot: Arc<ClusterStateSnapshot>) {
        let scan = Scan { before: None, after: snapshot, first_of: Some(number) };
        lock(&self.scans).queue.push_back(scan);
        self.changed.notify_waiters();
    }

    pub(crate) fn remove_reader(&self, number: u64) {
        let removed = lock(&self.sorting).readers.remove(&number);
        // The queue may be large, so free it without the lock.
        drop(removed);
    }

    /// Makes a reader skip its first snapshot, and whatever else was sent before `since`.
    pub(crate) fn skip_older(&self, number: u64, since: Timestamp) {
        if let Some(reader) = lock(&self.sorting).readers.get_mut(&number) {
            reader.since = Some(since);
            reader.queue.retain(|arrival| arrival.position.sent_at >= since);
        }
    }

    /// Drops the waiting broadcasts that a node has sent or relayed.
    pub(crate) fn withdraw(&self, node_id: &NodeId) {
        for reader in lock(&self.sorting).readers.values_mut() {
            reader.queue.retain(|waiting| {
                waiting.sender() != node_id && waiting.relay.as_ref() != Some(node_id)
            });
        }
    }

    /// Removes and returns the oldest broadcast in a reader's queue.
    pub(crate) fn pop(&self, number: u64, hold: Hold) -> Option<Broadcast> {
        let readers = &mut lock(&self.sorting).readers;
        let reader = readers.get_mut(&number)?;
        if reader.is_held && hold == Hold::Respect {
            return None;
        }

        describe(reader.queue.pop()?, self.clock.now())
    }

    pub(crate) fn has_ended(&self) -> bool {
        lock(&self.scans).has_ended
    }

    pub(crate) fn wall_clock_ms(&self) -> u64 {
        self.wall_clock.ms(self.clock)
    }

    /// Processes all queued scans.
    pub(crate) fn sort_all(&self) {
        while self.sort_slice() {}
    }

    /// Processes one slice of the scans, and returns whether there may be more work.
    pub(crate) fn sort_slice(&self) -> bool {
        let sorting = &mut *lock(&self.sorting);
        let now = self.clock.now();

        for _ in 0..ENTRIES_PER_SLICE {
            let Some((_, changes)) = &mut sorting.current else {
                let Some(scan) = lock(&self.scans).queue.pop_front() else { return false };
                let changes = Changes::of_keys(scan.before.as_deref(), &scan.after, &self.prefix);
                sorting.begin(scan, changes, now);
                continue;
            };

            match changes.poll() {
                Poll::Ready(Some(Event::KeySet { id, key, .. })) => {
                    self.sort(sorting, &id.node_id, &key, now);
                }
                Poll::Ready(Some(_)) => {}
                Poll::Ready(None) => sorting.current = None,
                Poll::Pending => break,
            }
        }
        true
    }

    /// Passes the broadcast in a key of the current scan to the readers that lack it.
    fn sort(&self, sorting: &mut Sorting, owner: &NodeId, key: &str, now: Timestamp) {
        let Sorting { current: Some((scan, _)), readers, hasher, seen, held_until, .. } = sorting
        else {
            return;
        };
        let Some(state) = scan.after.node(owner) else { return };
        let Some((arrival, topic)) = Arrival::read(state, key, now) else { return };
        if let Some(stamp) = arrival.position.id.stamp() {
            self.stamps.witness(stamp);
        }

        let hash = hasher.hash_one(&arrival.value);
        let deadline = arrival.deadline;
        let age = now.since(arrival.position.sent_at);
        let arrival = Arc::new(arrival);

        let is_first_scan = scan.first_of.is_some();
        if !is_first_scan {
            let is_new = seen.insert(owner, hash, deadline);
            self.received.add(u64::from(is_new));
        }

        for (number, reader) in readers {
            let is_addressed = scan.first_of.map_or(reader.has_begun, |first| first == *number);
            if !is_addressed || *reader.topic != *topic {
                continue;
            }

            // Record even a skipped broadcast, so that its relayed copies are skipped too.
            let is_new = reader.seen.insert(owner, hash, deadline);
            let predates_reader =
                reader.since.is_some_and(|since| is_first_scan || arrival.position.sent_at < since);
            // After a pause, a snapshot briefly retains overdue keys (rule E1).
            let had_expired = is_first_scan && deadline <= reader.created_at;
            if !is_new || predates_reader || had_expired {
                continue;
            }

            let dropped = reader.queue.push(Arc::clone(&arrival));
            self.missed.add(dropped.len() as u64);

            let is_catching_up = !is_first_scan && age > self.interval * INTERVALS_UNTIL_OLD;
            if is_catching_up && !reader.is_held {
                reader.is_held = true;
                // Capping the hold at the broadcast's age at most doubles its latency.
                held_until.get_or_insert(now + age.min(self.interval * MAX_INTERVALS_HELD));
                self.changed.notify_waiters();
            }
        }
    }

    /// Processes scans as they are queued, yielding after each slice.
    pub(crate) async fn keep_sorting(&self) -> ! {
        loop {
            self.wait_for(|| (!lock(&self.scans).queue.is_empty()).then_some(())).await;
            while self.sort_slice() {
                yield_now().await;
            }
        }
    }

    /// Ends each hold once no transfer is making progress, or at its deadline.
    pub(crate) async fn keep_releasing(
        &self,
        transfers_at: impl Fn(Timestamp) -> Vec<TransferStatus>,
    ) -> ! {
        loop {
            let until = self.wait_for(|| lock(&self.sorting).held_until).await;
            loop {
                // Sleep first, so that the rest of the peer's reply has time to arrive.
                sleep(self.interval / 2).await;
                let now = self.clock.now();
                let transfers = transfers_at(now);
                if now >= until || transfers.iter().all(|transfer| transfer.is_stalled) {
                    break;
                }
            }

            let sorting = &mut *lock(&self.sorting);
            sorting.held_until = None;
            sorting.readers.values_mut().for_each(|reader| reader.is_held = false);
            self.changed.notify_waiters();
        }
    }

    async fn wait_for<T>(&self, check: impl Fn() -> Option<T>) -> T {
        let mut waiter = Waiter::new(&self.changed);
        poll_fn(|cx| waiter.poll(cx, &check)).await
    }
}

impl Sorting {
    /// Makes `scan` the current one, and prunes the records for deduplication.
    fn begin(&mut self, scan: Scan, changes: Changes, now: Timestamp) {
        self.seen.forget_expired(now);
        for (number, reader) in &mut self.readers {
            reader.seen.forget_expired(now);
            reader.has_begun |= scan.first_of == Some(*number);
        }
        self.current = Some((scan, changes));
    }
}
