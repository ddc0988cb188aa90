//! Holds the messages for peers that are still being dialled.
//!
//! A message is *bulk* if it is larger than [`BULK_FROM`], and *small* otherwise. Only small
//! messages are dropped because of their age.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::SendError;
use crate::connections::queue::{BULK_FROM, SendQueue, TotalBytes};

/// Maximum number of peers that are being dialled. Each costs a task and a queue, so they need a
/// bound. Beyond it, messages for further peers are rejected, so it is far above the default
/// `max_connections`.
const MAX_WAITING: usize = 4_096;

/// The age at which a small message is dropped, if another message follows it.
///
/// Gossip repeats its requests, and a slow peer would otherwise get them all in one burst, with
/// heartbeats that look more recent than they are. Messages that were sent together stay together.
const STALE_AFTER: Duration = Duration::from_secs(1);
/// The same for a [`Recipient::Addr`], which gets only requests that replace each other. It is below the
/// default gossip interval, so that a seed gets a single request.
const STALE_AFTER_AT_ADDR: Duration = Duration::from_millis(400);

/// The recipient of a message.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Recipient {
    /// A known node, and no other.
    Node(Arc<str>),
    /// Any node that listens at this address.
    Addr(SocketAddr),
}

impl Recipient {
    /// Returns the node that must be there, if known.
    pub(crate) fn node_id(&self) -> Option<&Arc<str>> {
        match self {
            Recipient::Node(node_id) => Some(node_id),
            Recipient::Addr(_) => None,
        }
    }
}

/// A peer that is being dialled.
#[derive(Debug)]
struct Waiting {
    /// Its latest addresses.
    addrs: Vec<SocketAddr>,
    queue: SendQueue,
    /// When each small message in `queue` was added, oldest first. Bulk messages have no entry.
    queued_at: VecDeque<Instant>,
}

impl Waiting {
    fn push(&mut self, message: Bytes) -> Result<(), SendError> {
        let is_small = message.len() <= BULK_FROM;
        self.queue.push(message).map_err(|(error, _)| error)?;
        if is_small {
            self.queued_at.push_back(Instant::now());
        }
        Ok(())
    }

    /// Drops the small messages that have waited too long, and returns their number.
    fn drop_stale(&mut self, peer: &Recipient) -> u64 {
        let stale_after = match peer {
            Recipient::Node(_) => STALE_AFTER,
            Recipient::Addr(_) => STALE_AFTER_AT_ADDR,
        };

        let mut dropped = 0;
        while self.queued_at.front().is_some_and(|at| at.elapsed() >= stale_after) {
            self.queued_at.pop_front();
            if self.queue.pop_small().is_some() {
                dropped += 1;
            }
        }
        dropped
    }
}

/// All peers that are being dialled, each by one task.
#[derive(Debug)]
pub(crate) struct WaitingRoom {
    peers: HashMap<Recipient, Waiting>,
    queue_bytes: usize,
    total: Arc<TotalBytes>,
    /// How many stale messages have been dropped.
    pub(crate) stale: u64,
}

impl WaitingRoom {
    pub(crate) fn new(queue_bytes: usize, total: Arc<TotalBytes>) -> Self {
        Self { peers: HashMap::new(), queue_bytes, total, stale: 0 }
    }

    /// Stores a message until the peer is reached. Returns whether the caller must start a dial.
    pub(crate) fn push(
        &mut self,
        peer: &Recipient,
        addrs: Vec<SocketAddr>,
        message: Bytes,
    ) -> Result<bool, SendError> {
        if let Some(waiting) = self.peers.get_mut(peer) {
            // Keep the known addresses if the new ones are a subset. Messages that are requeued
            // from an ended connection may name only its one address.
            if !addrs.iter().all(|addr| waiting.addrs.contains(addr)) {
                waiting.addrs = addrs;
            }
            self.stale += waiting.drop_stale(peer);
            waiting.push(message)?;
            return Ok(false);
        }

        if self.peers.len() >= MAX_WAITING {
            return Err(SendError::QueueFull);
        }

        let queue = SendQueue::new(self.queue_bytes, Arc::clone(&self.total));
        let mut waiting = Waiting { addrs, queue, queued_at: VecDeque::new() };
        waiting.push(message)?;
        self.peers.insert(peer.clone(), waiting);
        Ok(true)
    }

    /// Returns the addresses to dial.
    ///
    /// If no messages are waiting, removes the peer and returns `None`, so that the next message
    /// starts a new dial.
    pub(crate) fn addrs(&mut self, peer: &Recipient) -> Option<Vec<SocketAddr>> {
        let waiting = self.peers.get(peer)?;
        if waiting.queue.is_empty() {
            self.peers.remove(peer);
            return None;
        }
        Some(waiting.addrs.clone())
    }

    /// Takes the messages for a peer, but keeps its entry, because its dial is still running.
    pub(crate) fn take_messages(&mut self, peer: &Recipient) -> Vec<Bytes> {
        let Some(waiting) = self.peers.get_mut(peer) else { return Vec::new() };
        waiting.queued_at.clear();
        let next = || waiting.queue.pop_small().or_else(|| waiting.queue.pop_bulk());
        std::iter::from_fn(next).collect()
    }

    /// Stops waiting for a peer. Returns its messages.
    pub(crate) fn remove(&mut self, peer: &Recipient) -> Vec<Bytes> {
        self.peers.remove(peer).map_or_else(Vec::new, |waiting| waiting.queue.close())
    }

    /// Returns each address of each peer for which messages are waiting.
    pub(crate) fn targets(&self) -> impl Iterator<Item = (&Recipient, SocketAddr)> {
        let with_messages = self.peers.iter().filter(|(_, waiting)| !waiting.queue.is_empty());
        with_messages
            .flat_map(|(peer, waiting)| waiting.addrs.iter().map(move |addr| (peer, *addr)))
    }

    /// Removes all peers, and returns the number of dropped messages.
    pub(crate) fn clear(&mut self) -> usize {
        self.peers.drain().map(|(_, waiting)| waiting.queue.close().len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_dialled_once_and_its_messages_come_out_in_order() {
        let mut room = WaitingRoom::new(1 << 20, TotalBytes::new(1 << 20));
        let peer = Recipient::Node("n".into());
        let addrs = vec!["192.0.2.1:7".parse().unwrap()];
        assert_eq!(room.push(&peer, addrs.clone(), Bytes::from_static(b"1")), Ok(true));
        assert_eq!(room.push(&peer, addrs.clone(), Bytes::from_static(b"2")), Ok(false));
        assert_eq!(room.addrs(&peer), Some(addrs));
        assert_eq!(room.take_messages(&peer), [&b"1"[..], b"2"]);
        assert_eq!(room.addrs(&peer), None, "nothing to dial for");
        assert_eq!(room.push(&peer, Vec::new(), Bytes::new()), Ok(true), "so it starts again");
        assert_eq!(room.remove(&peer).len(), 1);
    }

    #[test]
    fn addresses_are_replaced_by_others_and_not_by_fewer_of_the_same() {
        let mut room = WaitingRoom::new(1 << 20, TotalBytes::new(1 << 20));
        let peer = Recipient::Node("n".into());
        let addr = |host| SocketAddr::from(([192, 0, 2, host], 7));
        let mut push = |addrs: Vec<SocketAddr>| {
            room.push(&peer, addrs, Bytes::from_static(b"m")).unwrap();
            room.addrs(&peer).unwrap()
        };
        assert_eq!(push(vec![addr(1), addr(2)]), [addr(1), addr(2)]);
        assert_eq!(push(vec![addr(2)]), [addr(1), addr(2)]);
        assert_eq!(push(vec![addr(3)]), [addr(3)]);
    }

    #[test]
    fn the_number_of_peers_is_bounded() {
        let mut room = WaitingRoom::new(1 << 20, TotalBytes::new(1 << 30));
        for port in 0..4_096 {
            let peer = Recipient::Addr(SocketAddr::from(([192, 0, 2, 1], port)));
            assert_eq!(room.push(&peer, Vec::new(), Bytes::new()), Ok(true));
        }
        let one_more = Recipient::Node("n".into());
        let rejected = room.push(&one_more, Vec::new(), Bytes::new());
        assert_eq!(rejected, Err(SendError::QueueFull));
        assert_eq!(room.clear(), 4_096);
    }

    #[tokio::test(start_paused = true)]
    async fn a_newer_message_replaces_stale_ones_but_the_last_ones_wait_for_as_long_as_it_takes() {
        let mut room = WaitingRoom::new(1 << 20, TotalBytes::new(1 << 20));
        let peer = Recipient::Node("n".into());
        room.push(&peer, Vec::new(), vec![9; BULK_FROM + 1].into()).unwrap();
        for round in 0..5 {
            for _ in 0..2 {
                room.push(&peer, Vec::new(), vec![round].into()).unwrap();
            }
            tokio::time::advance(STALE_AFTER / 2).await;
        }
        tokio::time::advance(STALE_AFTER * 5).await;
        let left: Vec<u8> = room.remove(&peer).iter().map(|message| message[0]).collect();
        assert_eq!((left, room.stale), (vec![3, 3, 4, 4, 9], 6));
    }
}
