//! The bounded send queue for one peer.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::SendError;
use crate::connections::lock;

/// Bytes charged for each message on top of its length, so that empty ones fill the queue too.
const ENTRY_OVERHEAD: usize = 64;
/// The size in bytes above which a message is *bulk*, and is overtaken by smaller ones.
///
/// Gossip stays below it, and a message of this size fits into one TCP frame.
pub const BULK_FROM: usize = 16 << 10;

/// The total bytes in all queues of a transport.
#[derive(Debug)]
pub(crate) struct TotalBytes {
    bytes: AtomicUsize,
    limit: usize,
}

impl TotalBytes {
    /// Creates an empty total with a limit in bytes.
    #[must_use]
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicUsize::new(0), limit })
    }

    /// Returns the current total.
    #[must_use]
    pub(crate) fn get(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds `cost` to the total if it fits, and returns whether it did.
    fn reserve(&self, cost: usize) -> bool {
        let before = self.bytes.fetch_add(cost, Ordering::Relaxed);
        if before.saturating_add(cost) > self.limit {
            self.release(cost);
            return false;
        }
        true
    }

    fn release(&self, cost: usize) {
        self.bytes.fetch_sub(cost, Ordering::Relaxed);
    }
}

/// A FIFO queue for one size class.
#[derive(Debug, Default)]
struct Lane {
    waiting: VecDeque<Bytes>,
    /// The sum of the [`cost`] of all waiting messages.
    bytes: usize,
}

impl Lane {
    fn pop(&mut self) -> Option<Bytes> {
        let message = self.waiting.pop_front()?;
        self.bytes -= cost(&message);
        debug_assert_eq!(self.waiting.is_empty(), self.bytes == 0);
        Some(message)
    }
}

#[derive(Debug, Default)]
struct Lanes {
    small: Lane,
    bulk: Lane,
    closed: bool,
}

/// A connection's bounded send queue, in which messages of up to 16 KiB overtake larger ones.
///
/// A quarter of its capacity is reserved for small messages, so that gossip always has room.
#[derive(Debug)]
pub struct SendQueue {
    lanes: Mutex<Lanes>,
    limit: usize,
    total: Arc<TotalBytes>,
    /// Wakes the task that sends the messages.
    pub filled: Notify,
}

/// Returns how many bytes a message counts towards the limits.
fn cost(message: &Bytes) -> usize {
    message.len() + ENTRY_OVERHEAD
}

impl SendQueue {
    /// Creates a queue with this limit, and the shared limit of all queues.
    #[must_use]
    pub(crate) fn new(limit: usize, total: Arc<TotalBytes>) -> Self {
        Self { lanes: Mutex::default(), limit, total, filled: Notify::new() }
    }

    /// Queues a message, or returns it with an error.
    pub(crate) fn push(&self, message: Bytes) -> Result<(), (SendError, Bytes)> {
        let cost = cost(&message);
        let mut lanes = lock(&self.lanes);
        if lanes.closed {
            return Err((SendError::Closed, message));
        }

        let is_bulk = message.len() > BULK_FROM;
        let limit = if is_bulk { self.limit / 4 * 3 } else { self.limit / 4 };
        let lane = if is_bulk { &mut lanes.bulk } else { &mut lanes.small };
        // An empty lane takes a message of any length. Only the total limit can reject it.
        let has_room = lane.waiting.is_empty() || lane.bytes + cost <= limit;
        if !has_room || !self.total.reserve(cost) {
            return Err((SendError::QueueFull, message));
        }

        lane.bytes += cost;
        lane.waiting.push_back(message);
        drop(lanes);

        self.filled.notify_one();
        Ok(())
    }

    /// Waits for the next message, small ones first. Cancel-safe. Only one task may wait.
    pub async fn next(&self) -> Bytes {
        loop {
            if let Some(message) = self.pop_small().or_else(|| self.pop_bulk()) {
                return message;
            }
            self.filled.notified().await;
        }
    }

    /// Removes the next message of up to 16 KiB.
    pub fn pop_small(&self) -> Option<Bytes> {
        let message = lock(&self.lanes).small.pop()?;
        self.total.release(cost(&message));
        Some(message)
    }

    /// Removes the next message of more than 16 KiB.
    pub fn pop_bulk(&self) -> Option<Bytes> {
        let message = lock(&self.lanes).bulk.pop()?;
        self.total.release(cost(&message));
        Some(message)
    }

    /// Returns whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let lanes = lock(&self.lanes);
        lanes.small.waiting.is_empty() && lanes.bulk.waiting.is_empty()
    }

    /// Returns whether the queue has been closed, which happens when its connection closes.
    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.lanes).closed
    }

    /// Closes the queue, and returns what was in it.
    pub fn close(&self) -> Vec<Bytes> {
        lock(&self.lanes).closed = true;
        std::iter::from_fn(|| self.pop_small().or_else(|| self.pop_bulk())).collect()
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        self.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(len: usize) -> Bytes {
        Bytes::from(vec![0; len])
    }

    fn rejected(result: Result<(), (SendError, Bytes)>) -> Option<SendError> {
        result.err().map(|(error, _)| error)
    }

    #[test]
    fn gossip_has_room_when_bulk_has_filled_its_part() {
        let total = TotalBytes::new(1 << 30);
        let queue = SendQueue::new(400_000, Arc::clone(&total));
        while queue.push(message(20_000)).is_ok() {}
        assert_eq!(total.get(), 14 * 20_064, "three quarters");
        assert_eq!(rejected(queue.push(message(100))), None);
        while queue.push(message(10_000)).is_ok() {}
        assert!(total.get() <= 400_000);
        assert_eq!(queue.pop_small().map(|message| message.len()), Some(100));
        assert_eq!(queue.pop_bulk().map(|message| message.len()), Some(20_000));
    }

    #[test]
    fn all_queues_together_are_bounded_and_a_closed_one_gives_its_bytes_back() {
        let total = TotalBytes::new(3_000);
        let one = SendQueue::new(1 << 20, Arc::clone(&total));
        let other = SendQueue::new(1 << 20, Arc::clone(&total));
        assert_eq!(rejected(one.push(message(2_000))), None);
        assert_eq!(rejected(other.push(message(2_000))), Some(SendError::QueueFull));
        assert_eq!(one.close().len(), 1);
        assert_eq!(rejected(one.push(message(0))), Some(SendError::Closed));
        assert_eq!(rejected(other.push(message(2_000))), None);
        drop(other);
        assert_eq!(total.get(), 0);
    }

    #[test]
    fn a_single_message_has_room_in_the_smallest_queue() {
        let queue = SendQueue::new(64 << 10, TotalBytes::new(8 << 20));
        assert_eq!(rejected(queue.push(message(1 << 20))), None);
        assert_eq!(rejected(queue.push(message(1 << 20))), Some(SendError::QueueFull));
    }
}
