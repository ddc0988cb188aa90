//! The values that one node holds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use axum::body::Bytes;

pub(crate) struct Value {
    /// The time of the write, in nanoseconds. While a key moves, two nodes can accept writes to
    /// it, and the later one wins.
    pub(crate) version: u128,
    pub(crate) bytes: Bytes,
}

#[derive(Default)]
pub(crate) struct Values(HashMap<String, Arc<Value>>);

impl Values {
    pub(crate) fn get(&self, key: &str) -> Option<Arc<Value>> {
        self.0.get(key).cloned()
    }

    pub(crate) fn keys(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    pub(crate) fn write(&mut self, key: &str, bytes: Bytes) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        // The current value can come from a node whose clock is ahead.
        let next = self.0.get(key).map_or(0, |current| current.version.saturating_add(1));
        self.merge(key, Value { version: now.max(next), bytes });
    }

    /// Stores a value, unless this node has a newer one.
    pub(crate) fn merge(&mut self, key: &str, value: Value) {
        if self.0.get(key).is_none_or(|current| current.version <= value.version) {
            self.0.insert(key.to_owned(), Arc::new(value));
        }
    }

    /// Removes a value that another node has accepted, unless the key has been stored again since.
    ///
    /// Comparing versions is not enough: a node with a different view can hand the same value back,
    /// and both nodes would remove it.
    pub(crate) fn release(&mut self, key: &str, sent: &Arc<Value>) {
        if self.0.get(key).is_some_and(|current| Arc::ptr_eq(current, sent)) {
            self.0.remove(key);
        }
    }
}
