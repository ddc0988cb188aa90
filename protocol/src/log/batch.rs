//! Atomic updates of several keys.

use std::collections::BTreeMap;
use std::time::Duration;

/// A set of writes to a node's own keys that is applied atomically.
///
/// No node observes part of a batch. If a key is written twice, the last write wins.
///
/// Pass it to `apply_batch` of the handle, or to [`Node::apply_batch`](crate::Node::apply_batch).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The new value of each key with its time to live, or `None` to delete the key.
    writes: BTreeMap<String, Option<(String, Option<Duration>)>>,
}

impl Batch {
    /// Creates an empty batch.
    #[must_use]
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Sets a key, without a time to live.
    pub fn set(&mut self, key: impl Into<String>, value: impl Into<String>) -> &mut Batch {
        self.writes.insert(key.into(), Some((value.into(), None)));
        self
    }

    /// Sets a key that expires `ttl` after the batch is applied.
    pub fn set_with_ttl(
        &mut self,
        key: impl Into<String>,
        value: impl Into<String>,
        ttl: Duration,
    ) -> &mut Batch {
        self.writes.insert(key.into(), Some((value.into(), Some(ttl))));
        self
    }

    /// Deletes a key, if it is set.
    pub fn delete(&mut self, key: impl Into<String>) -> &mut Batch {
        self.writes.insert(key.into(), None);
        self
    }

    /// Returns the keys to set, each with its value and time to live.
    pub(super) fn sets(&self) -> impl Iterator<Item = (&str, &str, Option<Duration>)> {
        self.writes.iter().filter_map(|(key, write)| {
            write.as_ref().map(|(value, ttl)| (key.as_str(), value.as_str(), *ttl))
        })
    }

    /// Returns the keys to delete.
    pub(super) fn deletes(&self) -> impl Iterator<Item = &str> {
        self.writes.iter().filter(|(_, write)| write.is_none()).map(|(key, _)| key.as_str())
    }
}
