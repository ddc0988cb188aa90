//! An immutable view of the live nodes' decoded values.
//!
//! The view is a persistent map of nodes, each with a persistent map of keys. Its watcher updates
//! one entry at a time, which copies only the path to that entry. Views that the application
//! still holds are unaffected.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use chitchat_protocol::__internal::{Changes, PersistentMap};
use chitchat_protocol::{ChitchatId, ClusterStateSnapshot, Event};

use crate::types::placement::Candidate;

/// The decoded values of all live nodes, including this one, as of a single snapshot.
///
/// Returned by a [`LiveValuesWatcher`](crate::LiveValuesWatcher). `T` is the decoded type, and `E`
/// is the decoder's error. A value that could not be decoded appears only in
/// [`errors`](Self::errors), even if an earlier value of that key was valid.
///
/// A view never changes, and never contains part of a batch. Cloning it is as cheap as cloning an
/// [`Arc`], so you can pass one to each request handler.
#[non_exhaustive]
pub struct LiveValues<T, E> {
    /// The entries by node id and key. No inner map is empty.
    nodes: PersistentMap<NodeEntries<T, E>>,
    /// The number of entries that were decoded successfully.
    len: usize,
}

type NodeEntries<T, E> = PersistentMap<Arc<Decoded<T, E>>>;

/// One key of one node, with the result of decoding its value.
struct Decoded<T, E> {
    owner: ChitchatId,
    key: Arc<str>,
    /// The encoded value, which is kept to recognise a write that does not change it.
    text: Arc<str>,
    result: Result<T, E>,
}

/// A key of a live node, as listed by [`LiveValues`].
///
/// You can pass entries to [`rank`](crate::rank), which orders them by their owners' node ids.
#[derive(Debug)]
#[non_exhaustive]
pub struct LiveEntry<'a, T> {
    /// The node that owns the key.
    pub owner: &'a ChitchatId,
    /// The whole key, including any prefix.
    pub key: &'a str,
    /// The decoded value or, in [`LiveValues::errors`], the decoder's error.
    pub value: &'a T,
}

impl<T, E> LiveValues<T, E> {
    /// Decodes one key of all live nodes in a snapshot.
    ///
    /// The result is the view that [`watch_key`](crate::ChitchatHandle::watch_key) returns for that
    /// snapshot. To unit-test code that takes a view, pass a snapshot from
    /// `chitchat::testing::snapshot`. For a running node, prefer a watcher, which decodes only
    /// the values that change.
    ///
    /// ```
    /// use chitchat::{ClusterStateSnapshot, LiveValues};
    ///
    /// fn total_load(snapshot: &ClusterStateSnapshot) -> f64 {
    ///     let loads = LiveValues::decode_key(snapshot, "load", str::parse::<f64>);
    ///     loads.iter().map(|load| load.value).sum()
    /// }
    /// ```
    #[must_use]
    pub fn decode_key(
        snapshot: &ClusterStateSnapshot,
        key: impl AsRef<str>,
        decode: impl FnMut(&str) -> Result<T, E>,
    ) -> Self {
        Self::from_events(Changes::of_live_key(None, snapshot, &key.as_ref().into()), decode)
    }

    /// Like [`decode_key`](Self::decode_key), but for all keys that start with `prefix`.
    #[must_use]
    pub fn decode_prefix(
        snapshot: &ClusterStateSnapshot,
        prefix: impl AsRef<str>,
        decode: impl FnMut(&str) -> Result<T, E>,
    ) -> Self {
        Self::from_events(Changes::of_live_keys(None, snapshot, &prefix.as_ref().into()), decode)
    }

    /// Returns the decoded value of a node's key.
    ///
    /// Returns `None` if the node is not alive, the key is not set or not watched, or its value
    /// could not be decoded.
    #[must_use]
    pub fn get(&self, node_id: &str, key: &str) -> Option<&T> {
        self.find(node_id, key)?.result.as_ref().ok()
    }

    /// Returns the decoded values, sorted by node id and then by key.
    pub fn iter(&self) -> impl Iterator<Item = LiveEntry<'_, T>> + Clone {
        self.all().filter_map(|decoded| Some(decoded.entry(decoded.result.as_ref().ok()?)))
    }

    /// Returns the errors of the values that could not be decoded, in the same order.
    pub fn errors(&self) -> impl Iterator<Item = LiveEntry<'_, E>> + Clone {
        self.all().filter_map(|decoded| Some(decoded.entry(decoded.result.as_ref().err()?)))
    }

    /// Returns the number of decoded values, excluding errors.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no decoded values. There may still be errors.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn empty() -> Self {
        LiveValues { nodes: PersistentMap::default(), len: 0 }
    }

    fn from_events(events: Changes, mut decode: impl FnMut(&str) -> Result<T, E>) -> Self {
        let mut view = Self::empty();
        for event in events {
            view.apply(event, &mut decode);
        }
        view
    }

    /// Applies a key event, and returns whether that has changed the view.
    ///
    /// If `decode` panics, the key is left without a value.
    pub(super) fn apply(
        &mut self,
        event: Event,
        decode: impl FnOnce(&str) -> Result<T, E>,
    ) -> bool {
        match event {
            Event::KeySet { id, key, value, .. } => {
                let old = self.find(&id.node_id, &key);
                if old.is_some_and(|old| old.text == value) {
                    return false;
                }

                // The application may catch the panic, and must not find the old value next to the
                // rest of its batch. Retrying would let one bad value block all later views.
                let result =
                    catch_unwind(AssertUnwindSafe(|| decode(&value))).unwrap_or_else(|panic| {
                        self.replace(&id.node_id, &key, None);
                        resume_unwind(panic)
                    });

                let new = Decoded { owner: id.clone(), key: Arc::clone(&key), text: value, result };
                self.replace(&id.node_id, &key, Some(new));
            }
            Event::KeyDeleted { id, key } => self.replace(&id.node_id, &key, None),
            _ => return false,
        }
        true
    }

    fn find(&self, node_id: &str, key: &str) -> Option<&Decoded<T, E>> {
        self.nodes.get(node_id)?.get(key).map(Arc::as_ref)
    }

    /// Sets the entry for a node's key, or removes it if `new` is `None`.
    fn replace(&mut self, node_id: &str, key: &str, new: Option<Decoded<T, E>>) {
        if new.as_ref().is_some_and(|new| new.result.is_ok()) {
            self.len += 1;
        }

        // Take the node's map out, so that it is modified in place unless an older view shares it.
        let mut entries = self.nodes.remove(node_id).unwrap_or_default();
        let old = match new {
            Some(new) => entries.insert(key, Arc::new(new)),
            None => entries.remove(key),
        };
        if !entries.is_empty() {
            self.nodes.insert(node_id, entries);
        }

        if old.is_some_and(|old| old.result.is_ok()) {
            self.len -= 1;
        }
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Decoded<T, E>>> + Clone {
        self.nodes.values().flat_map(PersistentMap::values)
    }
}

impl<T, E> Decoded<T, E> {
    fn entry<'a, V>(&'a self, value: &'a V) -> LiveEntry<'a, V> {
        LiveEntry { owner: &self.owner, key: &self.key, value }
    }
}

// Deriving `Clone` and `Copy` would require them of the decoded type too.
impl<T, E> Clone for LiveValues<T, E> {
    fn clone(&self) -> Self {
        LiveValues { nodes: self.nodes.clone(), len: self.len }
    }
}

impl<T> Clone for LiveEntry<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for LiveEntry<'_, T> {}

impl<T> Candidate for LiveEntry<'_, T> {
    fn name(&self) -> &str {
        &self.owner.node_id
    }
}

impl<T: fmt::Debug, E: fmt::Debug> fmt::Debug for LiveValues<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut map = f.debug_map();
        for decoded in self.all() {
            map.entry(&(&decoded.owner.node_id, &decoded.key), &decoded.result);
        }
        map.finish()
    }
}
