//! Subscriptions to keys with a common prefix.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use chitchat_protocol::{ChitchatId, ClusterStateSnapshot, Event, NodeState, diff_prefix};
use futures_core::Stream;
use serde::{Deserialize, Serialize};

use crate::readers::published::Published;
use crate::readers::waiter::Waiter;

/// A change of a key with the prefix of a [`PrefixSubscription`].
///
/// In JSON: `{"set": {"owner": …, "key": "role", "value": "indexer", "version": 4}}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum KeyEvent {
    /// A key was set, or its owner has appeared with it.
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
    Deleted {
        /// The node that owns the key.
        owner: ChitchatId,
        /// The whole key, including the prefix.
        key: Arc<str>,
    },
}

/// Changes of all keys that start with a prefix, on all nodes including this one. Created by
/// [`ChitchatHandle::subscribe`](crate::ChitchatHandle::subscribe), which also shows how to call a
/// function for each change.
///
/// - When a node joins, there is a [`KeyEvent::Set`] for each of its keys.
/// - When a node is removed, or replaced by its next generation, there is a [`KeyEvent::Deleted`]
///   for each.
/// - A node that dies or leaves keeps its keys until it is removed. Look into the
///   [snapshot](crate::ChitchatHandle::snapshot) to see whether the owner of a key is alive.
///
/// Starting from [`with_existing`](Self::with_existing), the changes always lead to the current
/// snapshot. A slow reader misses no key, but sees only the last of several writes to it. Changes
/// of one node's keys come in the order of its writes.
///
/// It is also a [`Stream`], which ends with the node. A subscription does not keep its node
/// running. If you do not read it, it keeps an old snapshot in memory.
#[derive(Debug)]
pub struct PrefixSubscription {
    prefix: Arc<str>,
    waiter: Waiter,
    changes: Changes,
}

/// The state of a subscription.
#[derive(Debug)]
struct Changes {
    published: Arc<Published>,
    /// The snapshot that the changes so far lead to; `None` before the first read.
    seen: Option<Arc<ClusterStateSnapshot>>,
    ready: VecDeque<KeyEvent>,
}

impl PrefixSubscription {
    pub(crate) fn new(prefix: Arc<str>, published: &Arc<Published>) -> Self {
        let changes = Changes {
            published: Arc::clone(published),
            seen: Some(Arc::clone(&published.newest().snapshot)),
            ready: VecDeque::new(),
        };
        Self { prefix, waiter: Waiter::new(&published.changed), changes }
    }

    /// Starts with a [`KeyEvent::Set`] for each key that exists at the first read.
    #[must_use]
    pub fn with_existing(mut self) -> Self {
        self.changes.seen = None;
        self
    }

    /// The prefix.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Waits for the next change. `None` if the node has ended and everything has been read.
    ///
    /// Cancel-safe: dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<KeyEvent> {
        poll_fn(|cx| self.poll(cx)).await
    }

    /// The next change, if there is one now. `None` does not mean that the node has ended.
    pub fn try_next(&mut self) -> Option<KeyEvent> {
        self.changes.next(&self.prefix).flatten()
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<KeyEvent>> {
        let Self { prefix, waiter, changes } = self;
        waiter.poll(cx, || changes.next(prefix))
    }
}

impl Stream for PrefixSubscription {
    type Item = KeyEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<KeyEvent>> {
        self.poll(cx)
    }
}

impl Changes {
    /// The next change, if there is one now, or `Some(None)` if there will be no more.
    fn next(&mut self, prefix: &str) -> Option<Option<KeyEvent>> {
        while self.ready.is_empty() {
            let newest = self.published.newest();
            let after = &newest.snapshot;
            match self.seen.replace(Arc::clone(after)) {
                Some(before) if Arc::ptr_eq(&before, after) => {
                    return newest.ended.is_some().then_some(None);
                }
                Some(before) => {
                    for event in diff_prefix(&before, after, prefix) {
                        self.take_in(event, &before, prefix);
                    }
                }
                None => after.nodes().for_each(|state| self.bring(state, prefix)),
            }
        }
        self.ready.pop_front().map(Some)
    }

    fn take_in(&mut self, event: Event, before: &ClusterStateSnapshot, prefix: &str) {
        match event {
            Event::KeySet { id, key, value, version } => {
                self.ready.push_back(KeyEvent::Set { owner: id, key, value, version });
            }
            Event::KeyDeleted { id, key } => {
                self.ready.push_back(KeyEvent::Deleted { owner: id, key });
            }
            Event::Joined { state } => self.bring(&state, prefix),
            Event::Removed { id, .. } => {
                for (key, _) in
                    before.node(&id.node_id).iter().flat_map(|it| it.iter_prefix(prefix))
                {
                    let (owner, key) = (id.clone(), key.into());
                    self.ready.push_back(KeyEvent::Deleted { owner, key });
                }
            }
            _ => {}
        }
    }

    fn bring(&mut self, state: &NodeState, prefix: &str) {
        for (key, entry) in state.iter_prefix(prefix) {
            let Some(value) = entry.value_arc() else { continue };
            self.ready.push_back(KeyEvent::Set {
                owner: state.id().clone(),
                key: key.into(),
                value: Arc::clone(value),
                version: entry.version(),
            });
        }
    }
}
