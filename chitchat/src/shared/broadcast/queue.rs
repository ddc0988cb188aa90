//! One reader's queue of broadcasts, which returns the oldest first (docs/internals/algorithm.md,
//! rule B6).
//!
//! A broadcast is *late* if a newer one has already been delivered. The agent's `watch` command
//! uses the same queue for its backlog.
//!
//! The [order](super::order) compares some broadcasts by their logical timestamp (*stamp*) and
//! others by age, so no single sort key exists. Instead, the queue merges *runs*, each of which is
//! one process of a sender. Within a run, broadcasts are in the order of sending, and the first is
//! its *head*. The next to be delivered is the head with the lowest stamp or the head with the
//! highest age, whichever is older.

use std::collections::{BTreeMap, BTreeSet};

use chitchat_protocol::Timestamp;

use super::order::{Position, Run};
use super::slots::Size;

/// The capacity of one reader's queue, which is enough for 16 senders that use their whole quota.
const CAPACITY: Size = Size { count: 65_536, bytes: 64 << 20 };

/// A broadcast in the form in which a reader keeps it.
pub trait Queued {
    /// Returns its place in the order.
    fn position(&self) -> &Position;
    /// Returns the size that counts against the queue's capacity.
    fn bytes(&self) -> usize;
}

/// A broadcast that leaves the queue.
#[derive(Debug)]
pub struct Delivery<T> {
    /// The broadcast.
    pub item: T,
    /// Whether a newer one was delivered before.
    pub is_late: bool,
    /// How many were dropped since the last delivery.
    pub missed: u64,
}

/// Groups the queued broadcasts by run, and sorts each run in the order of sending.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    run: Run,
    sequence: u64,
    /// Makes the key unique, because a forged copy can have the same sequence number.
    serial: u64,
}

/// Two indexes of the runs that have queued broadcasts, by the stamp and by the age of their heads.
#[derive(Debug, Default)]
struct Heads {
    by_stamp: BTreeSet<(u64, Run)>,
    by_age: BTreeSet<(Timestamp, Run)>,
}

impl Heads {
    fn insert(&mut self, head: &Position) {
        if let Some(stamp) = head.stamp {
            self.by_stamp.insert((stamp, head.run.clone()));
        }
        self.by_age.insert(Heads::age_key(head));
    }

    fn remove(&mut self, head: &Position) {
        if let Some(stamp) = head.stamp {
            self.by_stamp.remove(&(stamp, head.run.clone()));
        }
        self.by_age.remove(&Heads::age_key(head));
    }

    fn age_key(head: &Position) -> (Timestamp, Run) {
        (head.sent_at, head.run.clone())
    }
}

/// A bounded queue of broadcasts. The caller keeps duplicates out.
#[derive(Debug)]
pub struct Queue<T> {
    waiting: BTreeMap<Key, T>,
    /// Indexes exactly the first broadcast of each run in `waiting`.
    heads: Heads,
    /// The number of calls to `push`, for [`Key::serial`].
    pushes: u64,
    /// The total size of the broadcasts in `waiting`.
    bytes: usize,
    /// How many were dropped since the last delivery.
    missed: u64,
    /// The newest one that was delivered.
    newest: Option<Position>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Queue {
            waiting: BTreeMap::new(),
            heads: Heads::default(),
            pushes: 0,
            bytes: 0,
            missed: 0,
            newest: None,
        }
    }
}

impl<T: Queued> Queue<T> {
    /// Adds a broadcast, and returns those that were dropped to make room.
    pub fn push(&mut self, item: T) -> Vec<T> {
        let position = item.position();
        let run = position.run.clone();
        let key = Key { run: run.clone(), sequence: position.id.sequence, serial: self.pushes };
        self.pushes += 1;
        self.bytes += item.bytes();
        self.change_run(&run, |waiting| waiting.insert(key, item));

        let mut dropped = Vec::new();
        while !self.size().fits(CAPACITY)
            && let Some(oldest) = self.remove_oldest()
        {
            dropped.push(oldest);
        }
        self.record_missed(dropped.len() as u64);
        dropped
    }

    /// Returns the broadcast that [`pop`](Self::pop) would deliver.
    pub fn peek(&self) -> Option<&T> {
        self.oldest().map(|(_, item)| item)
    }

    /// Delivers the oldest broadcast.
    pub fn pop(&mut self) -> Option<Delivery<T>> {
        let item = self.remove_oldest()?;
        let is_late = self.is_late(item.position());
        self.record_delivered(item.position());
        Some(Delivery { item, is_late, missed: std::mem::take(&mut self.missed) })
    }

    /// Records that the reader has received a broadcast, which makes older ones late.
    pub fn record_delivered(&mut self, position: &Position) {
        if !self.is_late(position) {
            self.newest = Some(position.clone());
        }
    }

    /// Records dropped broadcasts for the next delivery.
    pub fn record_missed(&mut self, count: u64) {
        self.missed = self.missed.saturating_add(count);
    }

    /// Drops the broadcasts that the reader should not get. They do not count as missed.
    pub(super) fn retain(&mut self, keeps: impl Fn(&T) -> bool) {
        self.heads = Heads::default();
        self.bytes = 0;
        for item in std::mem::take(&mut self.waiting).into_values().filter(keeps) {
            self.push(item);
        }
    }

    /// Returns whether a newer broadcast has been delivered.
    pub fn is_late(&self, position: &Position) -> bool {
        self.newest.as_ref().is_some_and(|newest| position.is_older_than(newest))
    }

    fn size(&self) -> Size {
        Size { count: self.waiting.len(), bytes: self.bytes }
    }

    /// Returns the next broadcast to deliver, which is the older of the two indexes' first heads.
    fn oldest(&self) -> Option<(&Key, &T)> {
        let (_, run) = self.heads.by_age.first()?;
        let (key, by_age) = head_of(&self.waiting, run)?;

        if let Some((_, run)) = self.heads.by_stamp.first()
            && let Some((key, by_stamp)) = head_of(&self.waiting, run)
            && by_stamp.position().is_older_than(by_age.position())
        {
            return Some((key, by_stamp));
        }

        Some((key, by_age))
    }

    fn remove_oldest(&mut self) -> Option<T> {
        let key = self.oldest().map(|(key, _)| key.clone())?;
        let item = self.change_run(&key.run, |waiting| waiting.remove(&key))?;
        self.bytes -= item.bytes();
        debug_assert_eq!(self.waiting.is_empty(), self.heads.by_age.is_empty());
        Some(item)
    }

    /// Changes the broadcasts of one run, and updates its head.
    fn change_run<R>(&mut self, run: &Run, change: impl FnOnce(&mut BTreeMap<Key, T>) -> R) -> R {
        if let Some((_, head)) = head_of(&self.waiting, run) {
            self.heads.remove(head.position());
        }
        let result = change(&mut self.waiting);
        if let Some((_, head)) = head_of(&self.waiting, run) {
            self.heads.insert(head.position());
        }
        result
    }
}

fn head_of<'a, T>(waiting: &'a BTreeMap<Key, T>, run: &Run) -> Option<(&'a Key, &'a T)> {
    let lowest = Key { run: run.clone(), sequence: 0, serial: 0 };
    waiting.range(lowest..).next().filter(|(key, _)| key.run == *run)
}
