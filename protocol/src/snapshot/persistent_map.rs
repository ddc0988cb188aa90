//! Exposes the map behind snapshots, for the views that `chitchat-gossip` derives from them.

use crate::log::{Key, SortedMap};

/// A sorted map with string keys, whose clones share their unchanged parts.
///
/// Cloning takes constant time, and a write takes logarithmic time even while clones exist.
#[derive(Clone, Debug)]
pub struct PersistentMap<V>(SortedMap<V>);

impl<V> Default for PersistentMap<V> {
    fn default() -> Self {
        PersistentMap(SortedMap::default())
    }
}

impl<V: Clone> PersistentMap<V> {
    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Option<&V> {
        self.0.get(key)
    }

    /// Returns the values, in key order.
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.0.iter().map(|(_, value)| value)
    }

    /// Returns whether the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    /// Sets a key, and returns its previous value.
    pub fn insert(&mut self, key: &str, value: V) -> Option<V> {
        self.0.insert(Key::new(key), value)
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<V> {
        self.0.remove(key).map(|(_, value)| value)
    }
}
