//! The bounded send queue of one socket.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use chitchat_transport::{Destination, SendError};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Bytes charged for each datagram on top of its length, so that empty ones fill the queue too.
const ENTRY_OVERHEAD: usize = 64;

/// How long a datagram may wait for a saturated link.
///
/// Heartbeats queue behind it, so this is well below the timeout of the failure detector. It still
/// covers the longest *train*, the burst of datagrams that a transfer sends for one request.
///
/// Time in the kernel's send buffer does not count. A buffer small enough to bound that would be
/// filled by datagrams that wait for the link-layer address of a dead host, and block all peers.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// A queued datagram.
#[derive(Debug, Clone)]
pub(crate) struct QueuedDatagram {
    pub(crate) bytes: Bytes,
    pub(crate) to: SocketAddr,
    /// The local address to send from, if it matters.
    pub(crate) source: Option<IpAddr>,
    /// For choosing another address if this one is rejected.
    pub(crate) destination: Destination,
    /// How often sending it has failed.
    pub(crate) attempts: u8,
    pub(crate) queued_at: Instant,
}

impl QueuedDatagram {
    fn cost(&self) -> usize {
        self.bytes.len() + ENTRY_OVERHEAD
    }
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<QueuedDatagram>,
    /// The sum of the costs of all waiting datagrams.
    bytes: usize,
    closed: bool,
}

#[derive(Debug)]
pub(crate) struct SendQueue {
    state: Mutex<State>,
    limit: usize,
    /// Wakes the task that sends the datagrams.
    pub(crate) filled: Notify,
}

impl SendQueue {
    pub(crate) fn new(limit: usize) -> Self {
        Self { state: Mutex::default(), limit, filled: Notify::new() }
    }

    pub(crate) fn push(&self, outgoing: QueuedDatagram) -> Result<(), SendError> {
        let mut state = self.lock();
        if state.closed {
            return Err(SendError::Closed);
        }

        let bytes = state.bytes + outgoing.cost();
        // One datagram always fits, even if it exceeds the limit on its own.
        if bytes > self.limit && !state.waiting.is_empty() {
            return Err(SendError::QueueFull);
        }

        state.bytes = bytes;
        state.waiting.push_back(outgoing);
        drop(state);

        self.filled.notify_one();
        Ok(())
    }

    pub(crate) fn pop(&self) -> Option<QueuedDatagram> {
        let mut state = self.lock();
        let outgoing = state.waiting.pop_front()?;
        state.bytes -= outgoing.cost();
        debug_assert_eq!(state.waiting.is_empty(), state.bytes == 0);
        Some(outgoing)
    }

    /// Puts a datagram back to the front. The queue may exceed its limit by this one.
    pub(crate) fn put_back(&self, outgoing: QueuedDatagram) {
        let mut state = self.lock();
        state.bytes += outgoing.cost();
        state.waiting.push_front(outgoing);
    }

    /// Drops the datagrams that have waited for too long, and returns their number.
    pub(crate) fn drop_stale(&self, now: Instant) -> usize {
        let State { waiting, bytes, .. } = &mut *self.lock();
        let count =
            waiting.iter().take_while(|outgoing| outgoing.queued_at + MAX_WAIT < now).count();
        for stale in waiting.drain(..count) {
            *bytes -= stale.cost();
        }
        count
    }

    pub(crate) fn close(&self) {
        self.lock().closed = true;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().waiting.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Empties the queue, and returns the number of datagrams.
    pub(crate) fn clear(&self) -> usize {
        let mut state = self.lock();
        state.bytes = 0;
        std::mem::take(&mut state.waiting).len()
    }

    /// Locks the state and ignores poisoning, because nothing under this lock can panic halfway.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outgoing(len: usize) -> QueuedDatagram {
        let to = "127.0.0.1:9".parse().unwrap();
        let bytes = Bytes::from(vec![0; len]);
        QueuedDatagram {
            bytes,
            to,
            destination: Destination::addr(to),
            source: None,
            attempts: 0,
            queued_at: Instant::now(),
        }
    }

    #[test]
    fn the_smallest_queue_takes_the_longest_datagram() {
        let queue = SendQueue::new(64 << 10);
        assert_eq!(queue.push(outgoing(65_507)), Ok(()));
        assert_eq!(queue.push(outgoing(0)), Err(SendError::QueueFull));
    }

    #[test]
    fn a_full_queue_rejects_and_a_closed_one_too() {
        let queue = SendQueue::new(1_000);
        assert_eq!(queue.push(outgoing(900)), Ok(()));
        assert_eq!(queue.push(outgoing(0)), Err(SendError::QueueFull), "the overhead counts");
        let first = queue.pop().unwrap();
        assert_eq!(queue.bytes(), 0);
        queue.put_back(first);
        assert_eq!((queue.bytes(), queue.is_empty()), (964, false));
        queue.close();
        assert_eq!(queue.push(outgoing(0)), Err(SendError::Closed));
        assert_eq!((queue.clear(), queue.bytes()), (1, 0));
    }
}
