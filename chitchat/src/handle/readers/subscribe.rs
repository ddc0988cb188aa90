//! Subscriptions to keys with a common prefix.
//!
//! A subscription has no queue. When it has returned all changes up to one snapshot, it compares
//! that snapshot with the latest one.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use chitchat_protocol::__internal::Changes;
use chitchat_protocol::{ChitchatId, ClusterStateSnapshot, Event};
use futures_core::Stream;
use serde::{Deserialize, Serialize};

use crate::handle::readers::stream::poll_changes;
use crate::shared::published::Published;
use crate::shared::waiter::Waiter;

/// A change to a key, as reported by a [`PrefixSubscription`].
///
/// In JSON: `{"set": {"owner": …, "key": "role", "value": "indexer", "version": 4}}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum KeyEvent {
    /// A key was set, or its owner has appeared with it.
    ///
    /// With [`live_only`](PrefixSubscription::live_only), also when its owner recovers.
    Set {
        /// The node that owns the key.
        owner: ChitchatId,
        /// The whole key, including the prefix.
        key: Arc<str>,
        /// The value.
        value: Arc<str>,
        /// The version of the write.
        version: u64,
    },
    /// A key was deleted or has expired, or its owner was removed.
    ///
    /// With [`live_only`](PrefixSubscription::live_only), also when its owner dies or leaves.
    Deleted {
        /// The node that owns the key.
        owner: ChitchatId,
        /// The whole key, including the prefix.
        key: Arc<str>,
    },
}

/// A stream of changes to the keys that start with a prefix, on all nodes including this one.
///
/// Created by [`ChitchatHandle::subscribe`](crate::ChitchatHandle::subscribe), which also shows how
/// to call a function for each change.
///
/// - When a node joins, there is a [`KeyEvent::Set`] for each of its keys.
/// - When a node is removed, or replaced by its next generation, there is a [`KeyEvent::Deleted`]
///   for each.
/// - A node that dies or leaves keeps its keys until it is removed, unless you call
///   [`live_only`](Self::live_only).
///
/// Starting from [`with_existing`](Self::with_existing), the changes always lead to the current
/// snapshot. Changes of one node's keys come in the order of its writes.
///
/// A slow reader may skip values, and **may get outdated ones**: a subscription returns all changes
/// up to one snapshot before it moves on to the latest. If you need the current value of a key,
/// read it from a [snapshot](crate::ChitchatHandle::snapshot).
///
/// It is also a [`Stream`], which ends when the node stops. A subscription does not keep its node
/// running. If you do not read it, it keeps an old snapshot in memory.
///
/// # Batches
///
/// An atomic batch is reported as one change per key, so a copy that you build from the changes
/// can hold part of it. Whenever [`try_next`](Self::try_next) returns `None`, the changes so far
/// add up to a snapshot, and include only whole batches. Drain the subscription before you act:
///
/// ```no_run
/// # async fn example(node: chitchat::ChitchatHandle) {
/// let mut shards = node.subscribe("shard/").with_existing();
/// while let Some(first) = shards.next().await {
///     let mut changes = vec![first];
///     changes.extend(std::iter::from_fn(|| shards.try_next()));
///     println!("apply these together: {changes:?}");
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct PrefixSubscription {
    prefix: Arc<str>,
    waiter: Waiter,
    position: Position,
}

/// How far a subscription has read.
#[derive(Debug)]
struct Position {
    published: Arc<Published>,
    /// The snapshot that the changes so far lead to; `None` between `with_existing` and the first
    /// read.
    seen: Option<Arc<ClusterStateSnapshot>>,
    /// The changes that lead to `seen`, and have not been read yet.
    changes: Changes,
    /// Whether nodes that are not alive count as having no keys.
    is_live_only: bool,
}

/// The outcome of moving a subscription to the latest snapshot.
#[derive(PartialEq, Eq)]
enum Advance {
    /// There is a new snapshot, whose changes can now be read.
    NewSnapshot,
    /// The node has stopped, and its last snapshot has been read.
    NodeStopped,
}

impl PrefixSubscription {
    pub(crate) fn new(prefix: Arc<str>, published: &Arc<Published>) -> Self {
        let position = Position {
            published: Arc::clone(published),
            seen: Some(Arc::clone(&published.newest().snapshot)),
            changes: Changes::default(),
            is_live_only: false,
        };
        Self { prefix, waiter: Waiter::new(&published.changed), position }
    }

    /// Starts with a [`KeyEvent::Set`] for each key that exists at the first read.
    #[must_use]
    pub fn with_existing(mut self) -> Self {
        self.position.seen = None;
        self
    }

    /// Treats a node that is not alive as having no keys. Call this before the first read.
    ///
    /// When a node dies or leaves, there is a [`KeyEvent::Deleted`] for each of its keys, and if it
    /// recovers, a [`KeyEvent::Set`]. Together with [`with_existing`](Self::with_existing), the
    /// changes lead to the keys of [`live_nodes`](ClusterStateSnapshot::live_nodes).
    ///
    /// Use this to maintain an index of the live nodes' keys, at a cost that depends only on what
    /// changes. The [guide](crate::guide#build-an-index) shows how.
    #[must_use]
    pub fn live_only(mut self) -> Self {
        self.position.is_live_only = true;
        self
    }

    /// Returns the subscribed prefix.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Waits for the next change.
    ///
    /// Returns `None` once the node has stopped and all changes have been read. This method is
    /// cancel-safe.
    pub async fn next(&mut self) -> Option<KeyEvent> {
        poll_fn(|cx| self.poll(cx)).await
    }

    /// Returns the next change without waiting, or `None` if none is available.
    ///
    /// This never returns `None` in the middle of a [batch](Self#batches).
    pub fn try_next(&mut self) -> Option<KeyEvent> {
        loop {
            if let Some(event) = self.position.changes.find_map(key_event) {
                return Some(event);
            }

            match self.position.advance(&self.prefix) {
                Some(Advance::NewSnapshot) => {}
                Some(Advance::NodeStopped) | None => return None,
            }
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<KeyEvent>> {
        let Self { prefix, waiter, position } = self;
        loop {
            if let Some(event) = ready!(poll_changes(&mut position.changes, cx)) {
                let Some(event) = key_event(event) else { continue };
                return Poll::Ready(Some(event));
            }

            let advance = ready!(waiter.poll(cx, || position.advance(prefix)));
            if advance == Advance::NodeStopped {
                return Poll::Ready(None);
            }
        }
    }
}

impl Stream for PrefixSubscription {
    type Item = KeyEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<KeyEvent>> {
        self.poll(cx)
    }
}

impl Position {
    /// Moves to the latest snapshot, or returns `None` if the caller has to wait for one.
    fn advance(&mut self, prefix: &Arc<str>) -> Option<Advance> {
        let newest = self.published.newest();
        let before = self.seen.replace(Arc::clone(&newest.snapshot));
        if before.as_ref().is_some_and(|before| Arc::ptr_eq(before, &newest.snapshot)) {
            return newest.ended.is_some().then_some(Advance::NodeStopped);
        }

        let compare = if self.is_live_only { Changes::of_live_keys } else { Changes::of_keys };
        self.changes = compare(before.as_deref(), &newest.snapshot, prefix);
        Some(Advance::NewSnapshot)
    }
}

fn key_event(event: Event) -> Option<KeyEvent> {
    match event {
        Event::KeySet { id, key, value, version } => {
            Some(KeyEvent::Set { owner: id, key, value, version })
        }
        Event::KeyDeleted { id, key } => Some(KeyEvent::Deleted { owner: id, key }),
        _ => None,
    }
}
