//! A bounded channel with one writer, in which every reader gets every item. The writer sends
//! batches of items, such as the events of one publication. No reader blocks the writer or another
//! reader.
//!
//! tokio's broadcast channel counts single items, so a publication with more items than its
//! capacity is lost even to readers that are up to date. This channel always keeps the latest
//! batch.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use tokio::sync::Notify;

use crate::shared::waiter::Waiter;

/// The error that a stream returns when its reader has fallen too far behind.
///
/// The stream continues with the oldest items that are still buffered.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the reader was too slow and missed {missed} items; continue from a new snapshot")]
#[non_exhaustive]
pub struct Lagged {
    /// The number of missed items, which is an estimate for a change of thousands of keys.
    pub missed: u64,
}

impl fmt::Debug for Lagged {
    /// Prints the message, for `main` and `unwrap`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The buffer of batches that at least one reader has not taken yet.
///
/// Items are numbered consecutively from the creation of the channel. The buffer holds at most the
/// writer's `capacity` of them, unless a single batch is larger.
#[derive(Debug)]
struct Ring<T> {
    /// Oldest first, without gaps in the item numbers.
    batches: VecDeque<Batch<T>>,
    /// The sum of the batches' `len`.
    len: usize,
    readers: usize,
    closed: bool,
}

#[derive(Debug)]
struct Batch<T> {
    /// The number of its first item.
    start: u64,
    items: Arc<[T]>,
    /// How many items the batch counts as. One element of `items` may stand for many events.
    len: usize,
    /// How many readers have not taken it yet. Readers take batches in order, so this count never
    /// decreases from one batch to the next.
    awaited_by: usize,
}

impl<T> Ring<T> {
    /// Removes and returns the oldest batches.
    ///
    /// Dropping many batches is slow, so the caller should release the lock first.
    fn remove(&mut self, count: usize) -> Vec<Batch<T>> {
        let removed: Vec<Batch<T>> = self.batches.drain(..count).collect();
        self.len -= removed.iter().map(|batch| batch.len).sum::<usize>();
        removed
    }
}

/// Shared by the writer and its readers.
#[derive(Debug)]
struct Channel<T> {
    ring: Mutex<Ring<T>>,
    changed: Arc<Notify>,
    /// The total number of items that readers have missed, for the node's statistics.
    missed: Arc<AtomicU64>,
}

impl<T> Channel<T> {
    /// Locks the ring. Poisoning is ignored, because nothing under this lock can panic.
    fn ring(&self) -> MutexGuard<'_, Ring<T>> {
        self.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sending half. Once it is closed or dropped, readers finish after the buffered items.
#[derive(Debug)]
pub(crate) struct RingWriter<T> {
    channel: Arc<Channel<T>>,
    capacity: usize,
    /// The number of the next item.
    next: u64,
}

impl<T> RingWriter<T> {
    pub(crate) fn new(capacity: usize, missed: Arc<AtomicU64>) -> Self {
        let ring = Ring { batches: VecDeque::new(), len: 0, readers: 0, closed: false };
        let channel = Channel { ring: Mutex::new(ring), changed: Arc::default(), missed };
        Self { channel: Arc::new(channel), capacity, next: 0 }
    }

    pub(crate) fn has_readers(&self) -> bool {
        self.channel.ring().readers > 0
    }

    /// Sends a batch to all current readers.
    pub(crate) fn push(&mut self, batch: Vec<T>) {
        self.push_as(batch.len(), batch);
    }

    /// Like [`push`](Self::push), for a batch that counts as `len` items.
    pub(crate) fn push_as(&mut self, len: usize, batch: Vec<T>) {
        if len == 0 {
            return;
        }

        let start = self.next;
        self.next += len as u64;

        let mut ring = self.channel.ring();
        if ring.readers == 0 {
            return;
        }

        ring.len += len;
        let awaited_by = ring.readers;
        ring.batches.push_back(Batch { start, items: batch.into(), len, awaited_by });

        // Evict the oldest batches, but never the new one.
        while ring.len > self.capacity && ring.batches.len() > 1 {
            ring.remove(1);
        }

        drop(ring);
        self.channel.changed.notify_waiters();
    }

    /// Creates a reader that receives everything sent from now on.
    pub(crate) fn subscribe(&self) -> RingReader<T> {
        self.channel.ring().readers += 1;
        let position =
            Position { channel: Arc::clone(&self.channel), next: self.next, batch: None };
        RingReader { position, waiter: Waiter::new(&self.channel.changed) }
    }

    /// Closes the channel. Readers still receive the buffered items.
    pub(crate) fn close(&mut self) {
        self.channel.ring().closed = true;
        self.channel.changed.notify_waiters();
    }
}

impl<T> Drop for RingWriter<T> {
    fn drop(&mut self) {
        self.close();
    }
}

/// A receiving half, with its own position in the channel.
#[derive(Debug)]
pub(crate) struct RingReader<T> {
    position: Position<T>,
    waiter: Waiter,
}

/// A reader's position. Dropping it releases the batches that only this reader still needed.
#[derive(Debug)]
struct Position<T> {
    channel: Arc<Channel<T>>,
    /// The number of the first item of the next batch.
    next: u64,
    /// How many items of the current batch have been read, and that batch.
    batch: Option<(usize, Arc<[T]>)>,
}

impl<T> Drop for Position<T> {
    fn drop(&mut self) {
        let mut ring = self.channel.ring();
        ring.readers -= 1;
        for batch in ring.batches.iter_mut().filter(|batch| batch.start >= self.next) {
            batch.awaited_by -= 1;
        }

        let unneeded = ring.batches.partition_point(|batch| batch.awaited_by == 0);
        let removed = ring.remove(unneeded);
        drop(ring);
        drop(removed);
    }
}

impl<T: Clone> RingReader<T> {
    /// Polls for the next item, and returns `None` once the channel is closed and drained.
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, Lagged>>> {
        let Self { position, waiter } = self;
        waiter.poll(cx, || {
            // Read the flag first, so that items sent just before closing are not missed.
            let closed = position.channel.ring().closed;
            let item = position.try_next();
            if item.is_some() || closed { Some(item) } else { None }
        })
    }

    /// Like [`RingReader::poll_next`], as a future. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<Result<T, Lagged>> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Returns the next item without waiting.
    pub(crate) fn try_next(&mut self) -> Option<Result<T, Lagged>> {
        self.position.try_next()
    }
}

impl<T: Clone> Position<T> {
    fn try_next(&mut self) -> Option<Result<T, Lagged>> {
        if let Some(item) = self.batch_item() {
            return Some(Ok(item));
        }

        self.batch = None;
        {
            let mut ring = self.channel.ring();
            let oldest = ring.batches.front()?.start;
            if self.next < oldest {
                let missed = oldest - self.next;
                self.next = oldest;
                self.channel.missed.fetch_add(missed, Ordering::Relaxed);
                return Some(Err(Lagged { missed }));
            }

            // Readers take whole batches, so the next item is the first of one.
            let next = ring.batches.partition_point(|batch| batch.start < self.next);
            let batch = ring.batches.get_mut(next)?;
            batch.awaited_by -= 1;
            self.batch = Some((0, Arc::clone(&batch.items)));
            self.next = batch.start + batch.len as u64;
            if batch.awaited_by == 0 {
                // All readers have taken this batch, so it is the oldest. Free it now, because an
                // event can hold the last reference to a large value.
                ring.remove(1);
            }
        }

        self.batch_item().map(Ok)
    }

    /// Returns the next item of the current batch, without taking the lock.
    fn batch_item(&mut self) -> Option<T> {
        let (read, batch) = self.batch.as_mut()?;
        let item = batch.get(*read)?.clone();
        *read += 1;
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(capacity: usize) -> (RingWriter<u32>, Arc<AtomicU64>) {
        let missed = Arc::new(AtomicU64::new(0));
        (RingWriter::new(capacity, Arc::clone(&missed)), missed)
    }

    #[tokio::test]
    async fn every_reader_gets_what_was_pushed_since_it_came_and_then_the_end() {
        let (mut writer, _) = ring(8);
        let mut early = writer.subscribe();
        writer.push(vec![1, 2]);
        let mut late = writer.subscribe();
        writer.push(vec![3]);
        writer.close();
        let mut seen = Vec::new();
        while let Some(Ok(item)) = early.next().await {
            seen.push(item);
        }
        assert_eq!(seen, [1, 2, 3]);
        assert_eq!(late.next().await, Some(Ok(3)));
        assert_eq!(late.next().await, None);
        assert_eq!(writer.subscribe().next().await, None, "closed");
    }

    #[tokio::test]
    async fn a_slow_reader_is_told_how_much_it_missed_and_goes_on() {
        let (mut writer, missed) = ring(4);
        let mut slow = writer.subscribe();
        for item in 0..10 {
            writer.push(vec![item]);
        }
        assert_eq!(slow.next().await, Some(Err(Lagged { missed: 6 })));
        assert_eq!(slow.next().await, Some(Ok(6)));
        assert_eq!(missed.load(Ordering::Relaxed), 6);
    }

    #[tokio::test]
    async fn a_batch_beyond_the_capacity_reaches_a_reader_that_was_up_to_date() {
        let (mut writer, _) = ring(4);
        let mut reader = writer.subscribe();
        writer.push(vec![0]);
        assert_eq!(reader.next().await, Some(Ok(0)));
        writer.push((1..100).collect());
        for item in 1..100 {
            assert_eq!(reader.next().await, Some(Ok(item)));
        }
        assert_eq!(reader.try_next(), None);
    }

    #[tokio::test]
    async fn a_reader_that_is_half_through_a_batch_finishes_it() {
        let (mut writer, _) = ring(2);
        let mut reader = writer.subscribe();
        writer.push(vec![1, 2]);
        assert_eq!(reader.next().await, Some(Ok(1)));
        writer.push(vec![3, 4]);
        writer.push(vec![5, 6]);
        assert_eq!(reader.next().await, Some(Ok(2)), "it holds the batch");
        assert_eq!(reader.next().await, Some(Err(Lagged { missed: 2 })));
        assert_eq!(reader.next().await, Some(Ok(5)));
    }

    #[tokio::test]
    async fn waiting_readers_learn_of_the_end_when_the_writer_is_dropped() {
        let (writer, _) = ring(4);
        let mut reader = writer.subscribe();
        let waiting = tokio::spawn(async move { reader.next().await });
        tokio::task::yield_now().await;
        drop(writer);
        assert_eq!(waiting.await.unwrap(), None);
    }

    #[tokio::test]
    async fn readers_are_woken_in_the_order_in_which_they_wait() {
        let (mut writer, _) = ring(4);
        let order = Arc::new(Mutex::new(Vec::new()));
        for name in 0..20 {
            let (mut reader, order) = (writer.subscribe(), Arc::clone(&order));
            tokio::spawn(async move {
                while let Some(Ok(_)) = reader.next().await {
                    order.lock().unwrap().push(name);
                }
            });
        }
        tokio::task::yield_now().await;
        for item in 0..2 {
            writer.push(vec![item]);
            tokio::task::yield_now().await;
            let woken = std::mem::take(&mut *order.lock().unwrap());
            assert_eq!(woken, (0..20).collect::<Vec<_>>());
        }
    }

    #[tokio::test]
    async fn an_item_is_kept_until_no_reader_waits_for_it() {
        let (mut writer, _) = ring(8);
        let [mut fast, mut slow, mut gone] = [(); 3].map(|()| writer.subscribe());
        writer.push(vec![1, 2]);
        writer.push(vec![3]);
        let late = writer.subscribe();
        writer.push(vec![4]);
        let kept = || writer.channel.ring().len;
        while fast.try_next().is_some() {}
        assert_eq!((slow.next().await, gone.next().await), (Some(Ok(1)), Some(Ok(1))));
        assert_eq!(kept(), 2, "all have taken the first two");
        drop(gone);
        assert_eq!((slow.next().await, slow.next().await), (Some(Ok(2)), Some(Ok(3))));
        assert_eq!(kept(), 1);
        drop(late);
        assert_eq!(slow.next().await, Some(Ok(4)));
        assert_eq!(kept(), 0);
        assert_eq!((slow.try_next(), fast.try_next()), (None, None));
    }

    #[tokio::test]
    async fn nothing_is_kept_without_readers() {
        let (mut writer, _) = ring(4);
        let reader = writer.subscribe();
        writer.push(vec![1, 2, 3]);
        drop(reader);
        assert_eq!(writer.channel.ring().len, 0);
        writer.push(vec![4]);
        let mut reader = writer.subscribe();
        writer.push(vec![5]);
        assert_eq!(reader.next().await, Some(Ok(5)));
    }
}
