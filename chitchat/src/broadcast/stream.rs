//! Follows a topic.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use chitchat_protocol::{Changes, ChitchatId, ClusterStateSnapshot, Event, Timestamp};
use futures_core::Stream;

use super::Broadcast;
use super::record::{PREFIX, RELAYED_PREFIX, Record};
use super::seen::Seen;
use crate::clock::Clock;
use crate::readers::stream::poll_changes;
use crate::readers::watch::Watcher;

/// The broadcasts of one topic, each once. Created by
/// [`ChitchatHandle::broadcasts`](crate::ChitchatHandle::broadcasts).
///
/// It reads the node's current state, so a slow reader blocks nothing, and misses only broadcasts
/// that expire before it reads them. If you do not read it, it keeps an old snapshot in memory.
///
/// It is also a [`Stream`], which ends with the node. It does not keep its node running.
#[derive(Debug)]
pub struct BroadcastStream {
    topic: Arc<str>,
    watcher: Watcher,
    clock: Clock,
    /// The snapshot that `changes` lead to; `None` before the first read.
    snapshot: Option<Arc<ClusterStateSnapshot>>,
    /// `None` once they have all been read, and `arrivals` is sorted.
    changes: Option<Changes>,
    arrivals: VecDeque<Arrival>,
    seen: Seen,
}

/// A broadcast that has not been returned yet.
#[derive(Debug)]
struct Arrival {
    broadcast: Broadcast,
    sequence: u64,
    deadline: Timestamp,
}

impl Arrival {
    /// The sort key. Relayed broadcasts come first, by generation. Those of the running sender are
    /// ordered by sequence alone, because it may raise its generation while it runs.
    fn order(&self) -> (u64, u64) {
        let Broadcast { relay, sender, .. } = &self.broadcast;
        (if relay.is_some() { sender.generation_id } else { u64::MAX }, self.sequence)
    }
}

impl BroadcastStream {
    pub(super) fn new(topic: Arc<str>, watcher: Watcher, clock: Clock) -> Self {
        let (arrivals, seen) = Default::default();
        Self { topic, watcher, clock, snapshot: None, changes: None, arrivals, seen }
    }

    /// Waits for the next broadcast. `None` if the node has ended and everything has been read.
    ///
    /// Cancel-safe: dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Broadcast> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// The next broadcast, if there is one now. `None` does not mean that the node has ended.
    pub fn try_next(&mut self) -> Option<Broadcast> {
        if self.changes.is_none() && self.arrivals.is_empty() {
            let snapshot = self.watcher.current();
            self.advance(snapshot);
        }
        while let Some(changes) = &mut self.changes {
            let event = changes.next();
            self.handle_change(event);
        }
        self.pop()
    }

    fn advance(&mut self, snapshot: Arc<ClusterStateSnapshot>) {
        self.changes = Some(Changes::of_keys(self.snapshot.as_deref(), &snapshot, &PREFIX.into()));
        self.snapshot = Some(snapshot);
    }

    /// Handles the next change. `None` means that all are read, so the arrivals can be sorted.
    fn handle_change(&mut self, event: Option<Event>) {
        match event {
            Some(Event::KeySet { id, key, value, .. }) => {
                let arrival = self.arrival(&id, &key, &value);
                self.arrivals.extend(arrival);
            }
            Some(_) => {}
            None => {
                self.changes = None;
                if !self.arrivals.is_empty() {
                    self.arrivals.make_contiguous().sort_by_key(Arrival::order);
                    self.seen.forget_expired(self.clock.now());
                }
            }
        }
    }

    /// The broadcast in a key, if it has this topic and is new.
    fn arrival(&mut self, owner: &ChitchatId, key: &str, value: &str) -> Option<Arrival> {
        let owner = &owner.node_id;
        let record =
            Record::read(owner, key, value).filter(|record| *record.topic == *self.topic)?;
        let deadline = self.snapshot.as_ref()?.node(owner)?.get_versioned(key)?.deadline()?;
        self.seen.insert(owner, value, deadline).then(|| {
            let broadcast = Broadcast {
                id: record.id(),
                sender: ChitchatId::new(record.sender, record.incarnation.generation_id),
                relay: key.starts_with(RELAYED_PREFIX).then(|| owner.clone()),
                topic: Arc::clone(&self.topic),
                text: record.text.into(),
                time_left: Default::default(),
            };
            Arrival { broadcast, sequence: record.sequence, deadline }
        })
    }

    fn pop(&mut self) -> Option<Broadcast> {
        let Arrival { broadcast, deadline, .. } = self.arrivals.pop_front()?;
        Some(Broadcast { time_left: deadline.since(self.clock.now()), ..broadcast })
    }
}

impl Stream for BroadcastStream {
    type Item = Broadcast;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Broadcast>> {
        loop {
            while let Some(changes) = &mut self.changes {
                let event = ready!(poll_changes(changes, cx));
                self.handle_change(event);
            }
            if let Some(broadcast) = self.pop() {
                return Poll::Ready(Some(broadcast));
            }
            let snapshot = match self.snapshot {
                None => Some(self.watcher.current()),
                Some(_) => ready!(Pin::new(&mut self.watcher).poll_next(cx)),
            };
            let Some(snapshot) = snapshot else { return Poll::Ready(None) };
            self.advance(snapshot);
        }
    }
}
