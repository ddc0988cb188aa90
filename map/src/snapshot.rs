//! An immutable copy of a map's entries.

use std::fmt;

use crate::table::Table;

/// A map's entries at one moment, as one node had them.
///
/// Created by [`Map::snapshot`](crate::Map::snapshot). It shares its memory with the map, and blocks
/// nothing, however long you keep it.
#[derive(Clone)]
pub struct Snapshot(pub(crate) Table);

impl Snapshot {
    /// Returns the value of a key, or `None` if it is not set.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.value.as_deref()
    }

    /// Returns the keys and their values, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        by_key(self.0.records().filter_map(|record| Some((&*record.key, record.value.as_deref()?))))
    }

    /// Returns the number of entries, which excludes deleted keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.entries()
    }

    /// Returns whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the size that counts against [`Map::MAX_BYTES`](crate::Map::MAX_BYTES).
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.0.bytes()
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

pub(crate) fn by_key<'a, V>(
    entries: impl Iterator<Item = (&'a str, V)>,
) -> impl Iterator<Item = (&'a str, V)> {
    let mut entries: Vec<_> = entries.collect();
    entries.sort_unstable_by_key(|(key, _)| *key);
    entries.into_iter()
}
