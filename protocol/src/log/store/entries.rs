//! The entries of one log, indexed by key and by version, and their root.

use std::time::Duration;

use crate::log::delta::{DeltaEntry, DeltaOp};
use crate::log::store::SLICE_ENTRIES;
use crate::log::store::key::{Key, sorted_order};
use crate::log::store::map::{PREFETCHED, SortedMap};
use crate::log::store::root::{MAX_LISTED, Root, SignedEntry, Sum, list_root, value_hash};
use crate::log::store::tombstones::Tombstones;
use crate::log::store::trash::Bin;
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

/// The bytes that each entry counts against `max_bytes_per_node`, besides its key and value.
pub(crate) const ENTRY_OVERHEAD: usize = 64;

/// A merge is sparse if the map has more than this many times as many entries as are added. Only
/// then does prefetching help: if most leaves get an entry, the walk is sequential anyway.
const SPARSE_RATIO: usize = 8;

/// The newest entry of each key, including tombstones. A clone is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entries {
    /// Shared with the published snapshots. May have tombstones that wait to be swept.
    by_key: SortedMap<VersionedValue>,
    /// The keys that have a value, by version.
    values: SortedMap<Key, u64>,
    /// Their payload and overhead, in bytes.
    value_bytes: usize,
    tombstones: Tombstones,
    /// Deadline and version of each value that is going to expire.
    deadlines: SortedMap<(), (Timestamp, u64)>,
    /// Times to live in milliseconds, as set by the owner, by version.
    ttls_ms: SortedMap<u64, u64>,
    /// [Hashes](value_hash) of long values, by version.
    value_hashes: SortedMap<Root, u64>,
    /// The sum of the entries' hashes, from which the root of a large state follows (rule O2).
    /// Exists while there are more than [`MAX_LISTED`] entries.
    sum: Option<Box<Sum>>,
    pub(in crate::log) bin: Bin,
}

/// An entry that is about to be merged into a state.
#[derive(Debug)]
pub(crate) struct NewEntry {
    pub(in crate::log) key: Key,
    pub(in crate::log) entry: VersionedValue,
    ttl_ms: Option<u64>,
    value_hash: Option<Box<Root>>,
}

impl NewEntry {
    pub(crate) fn new(key: Key, entry: VersionedValue, ttl_ms: Option<u64>) -> NewEntry {
        let value_hash = value_hash(entry.stored().map(|value| &**value)).map(Box::new);
        NewEntry { key, entry, ttl_ms, value_hash }
    }

    /// An entry from a message. The sender says how much of its time to live is left. If this node
    /// already has the entry (`known`), it keeps the deadline that it computed first, so that an
    /// expired key does not return (rule E1).
    pub(crate) fn of_delta(
        entry: &DeltaEntry<'_>,
        known: Option<&VersionedValue>,
        arrived_at: Timestamp,
    ) -> NewEntry {
        let (value, lease) = match &entry.op {
            DeltaOp::Set { value, lease } => (Some((&**value).into()), *lease),
            DeltaOp::Delete => (None, None),
        };
        let deadline = lease.map_or(Timestamp::MAX, |lease| {
            arrived_at + Duration::from_millis(lease.left_ms.min(lease.ttl_ms))
        });
        let value = match known.filter(|known| known.stored() == value.as_ref()) {
            Some(known) => known.clone(),
            None => VersionedValue::new(value, entry.version, deadline),
        };
        NewEntry::new(Key::new(&entry.key), value, lease.map(|lease| lease.ttl_ms))
    }

    /// Caps the deadline. The entry was written before `written_before`, so it expires at the
    /// latest one time to live after that.
    pub(in crate::log) fn limit_lease(&mut self, written_before: Timestamp) {
        let Some(ttl) = self.ttl_ms.map(Duration::from_millis) else { return };
        self.entry.set_deadline(self.entry.raw_deadline().min(written_before + ttl));
    }

    /// Hides it from readers if its time is over.
    pub(in crate::log) fn expire(&mut self, now: Timestamp) {
        if self.entry.raw_deadline() <= now {
            self.entry.set_expired();
        }
    }

    fn signed(&self) -> SignedEntry<'_> {
        SignedEntry {
            version: self.entry.version(),
            key: self.key.as_bytes(),
            value: self.entry.stored().map(|value| &**value),
            value_hash: self.value_hash.as_deref().copied(),
            ttl_ms: self.ttl_ms,
        }
    }
}

/// Payload and overhead of an entry, in bytes.
pub(in crate::log) fn size(key: &Key, entry: &VersionedValue) -> usize {
    ENTRY_OVERHEAD + key.len() + entry.payload_len()
}

impl Entries {
    /// The index by key, for readers. It may contain dropped tombstones that have not been swept
    /// yet. Readers skip all tombstones, so they see no difference.
    pub(crate) fn by_key(&self) -> &SortedMap<VersionedValue> {
        &self.by_key
    }

    /// Whether an entry of [`Entries::by_key`] is part of the state.
    pub(crate) fn is_in_state(&self, entry: &VersionedValue) -> bool {
        !(entry.is_tombstone() && self.tombstones.is_dropped(entry.version()))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&VersionedValue> {
        self.by_key.get(key).filter(|entry| self.is_in_state(entry))
    }

    fn key_at(&self, version: u64) -> Option<&Key> {
        self.values.find(&version).or_else(|| self.tombstones.get(version))
    }

    pub(crate) fn has(&self, version: u64) -> bool {
        self.key_at(version).is_some()
    }

    /// The entry with this version, unless a later one has replaced it.
    pub(crate) fn at(&self, version: u64) -> Option<(&Key, &VersionedValue)> {
        let key = self.key_at(version)?;
        Some((key, self.by_key.find(key)?))
    }

    /// A copy of the entry with this version, to merge into another state.
    pub(crate) fn copy_at(&self, version: u64) -> Option<NewEntry> {
        let (key, entry) = self.at(version)?;
        let value_hash = self.value_hashes.find(&version).copied().map(Box::new);
        let ttl_ms = self.ttl_ms(entry);
        Some(NewEntry { key: key.clone(), entry: entry.clone(), ttl_ms, value_hash })
    }

    /// Versions in `(from, to]` and their keys, ascending.
    pub(crate) fn keys(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, &Key)> + Clone {
        let mut values = self.values.iter_after(&from).peekable();
        let mut tombstones = self.tombstones.after(from).peekable();
        let both = std::iter::from_fn(move || {
            let value = values.peek().map(|(version, _)| **version);
            let is_first = |(version, _): &(&u64, &Key)| {
                value.is_none_or(|value_version| **version < value_version)
            };
            tombstones.next_if(is_first).or_else(|| values.next())
        });
        both.map(|(version, key)| (*version, key)).take_while(move |(version, _)| *version <= to)
    }

    /// Entries with a version in `(from, to]`, ascending.
    pub(crate) fn range(
        &self,
        from: u64,
        to: u64,
    ) -> impl Iterator<Item = (u64, &Key, &VersionedValue)> {
        let (mut keys, mut read, mut found) = (self.keys(from, to), 0, Vec::new());
        std::iter::from_fn(move || {
            // Most ranges are short, so prefetching starts only after the first batch.
            if read > 0 && read % PREFETCHED == 0 {
                found = self.by_key.find_together(keys.clone().map(|(_, key)| key));
            }
            let entry = found.get(read % PREFETCHED).copied();
            read += 1;
            // Every version in the indexes has an entry; see `check`.
            let (version, key) = keys.next()?;
            Some((version, key, entry.unwrap_or_else(|| self.by_key.find(key))?))
        })
    }

    /// The versions of the tombstones, ascending.
    pub(crate) fn tombstones(&self) -> impl Iterator<Item = u64> {
        self.tombstones.after(0).map(|(version, _)| *version)
    }

    /// The highest version that a tombstone has had.
    pub(crate) fn newest_tombstone(&self) -> u64 {
        self.tombstones.newest()
    }

    /// Number of entries, tombstones included.
    pub(crate) fn len(&self) -> usize {
        self.by_key.len() - self.tombstones.unswept()
    }

    /// Payload and overhead, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.value_bytes + self.tombstones.bytes()
    }

    /// When there is something to [expire](Entries::due) or to [sweep](Entries::sweep).
    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        if self.tombstones.unswept() > 0 {
            return Some(Timestamp::MIN);
        }
        self.deadlines.first().map(|((deadline, _), ())| *deadline)
    }

    /// Whether a value is still readable although its time is over.
    pub(crate) fn has_due(&self, now: Timestamp) -> bool {
        self.deadlines.first().is_some_and(|((deadline, _), ())| *deadline <= now)
    }

    /// The time to live in milliseconds that the owner set.
    pub(crate) fn ttl_ms(&self, entry: &VersionedValue) -> Option<u64> {
        self.ttls_ms.find(&entry.version()).copied()
    }

    /// The same for all entries, by version.
    pub(crate) fn ttls_ms(&self) -> &SortedMap<u64, u64> {
        &self.ttls_ms
    }

    fn iter_signed(&self) -> impl Iterator<Item = SignedEntry<'_>> {
        self.range(0, u64::MAX).map(|(version, key, entry)| SignedEntry {
            version,
            key: key.as_bytes(),
            value: entry.stored().map(|value| &**value),
            value_hash: self.value_hashes.find(&version).copied(),
            ttl_ms: self.ttl_ms(entry),
        })
    }

    /// The hash that identifies this state.
    pub(crate) fn root(&self) -> Root {
        match &self.sum {
            Some(sum) => sum.root(),
            None => list_root(self.iter_signed()),
        }
    }

    /// A copy of the entries above version `from`; `None` if there are more than `max_entries`. The
    /// copy is only a part of a state, so its root is not valid.
    pub(crate) fn entries_above(&self, from: u64, max_entries: usize) -> Option<Entries> {
        let versions = self.keys(from, u64::MAX).map(|(version, _)| version);
        if versions.clone().nth(max_entries).is_some() {
            return None;
        }
        let mut copy = Entries::default();
        copy.index(versions.filter_map(|version| self.copy_at(version)).collect(), |_, _| {});
        Some(copy)
    }

    /// Adds entries with new versions, in any order. Each replaces the earlier entry of its key, which
    /// is passed to `replaced`.
    pub(crate) fn merge(
        &mut self,
        new: Vec<NewEntry>,
        replaced: impl FnMut(&Key, &VersionedValue),
    ) {
        if self.sum.is_none() && new.len() > MAX_LISTED {
            self.sum = Some(self.compute_sum());
        }
        self.index(new, replaced);
        self.adjust_sum();
    }

    fn index(&mut self, mut new: Vec<NewEntry>, mut replaced: impl FnMut(&Key, &VersionedValue)) {
        new.sort_by_key(|new| new.entry.version());
        self.index_versions(&new);
        let mut old = self.index_keys(new);
        old.sort_unstable_by_key(|(_, entry)| entry.version());
        for (key, entry) in &old {
            self.unindex(key, entry);
            replaced(key, entry);
        }
    }

    /// Adds entries to `by_key`, and returns those that they replace.
    fn index_keys(&mut self, new: Vec<NewEntry>) -> Vec<(Key, VersionedValue)> {
        let mut old = Vec::new();
        if new.is_sorted_by(|one, other| one.key <= other.key) {
            self.by_key
                .merge(new.into_iter().map(|new| (new.key, new.entry)), |entry| old.push(entry));
            return old;
        }
        let is_sparse = new.len() < self.by_key.len() / SPARSE_RATIO;
        let order = sorted_order(&new, |new| new.key.as_bytes());
        let mut new: Vec<_> = new.into_iter().map(|new| Some((new.key, new.entry))).collect();
        for order in order.chunks(if is_sparse { PREFETCHED } else { order.len() }) {
            self.by_key.prefetch(order.iter().filter_map(|at| Some(&new.get(*at)?.as_ref()?.0)));
            let sorted = order.iter().filter_map(|at| new.get_mut(*at)?.take());
            self.by_key.merge(sorted, |entry| old.push(entry));
        }
        old
    }

    /// Adds entries to the sum, and to all indexes but `by_key`. They are sorted by version.
    fn index_versions(&mut self, new: &[NewEntry]) {
        let all = || new.iter().map(|added| (added.entry.version(), added));
        let values = || all().filter(|(_, added)| !added.entry.is_tombstone());
        let mut deadlines = Vec::new();
        for (version, added) in values() {
            self.value_bytes += size(&added.key, &added.entry);
            let deadline = added.entry.deadline().filter(|_| added.entry.is_readable());
            deadlines.extend(deadline.map(|deadline| ((deadline, version), ())));
            if let Some(sum) = &mut self.sum {
                sum.add(added.signed());
            }
        }
        deadlines.sort_unstable();
        self.deadlines.merge(deadlines, drop);
        self.values.merge(values().map(|(version, added)| (version, added.key.clone())), drop);
        self.ttls_ms
            .merge(values().filter_map(|(version, added)| Some((version, added.ttl_ms?))), drop);
        let hashes =
            values().filter_map(|(version, added)| Some((version, **added.value_hash.as_ref()?)));
        self.value_hashes.merge(hashes, drop);
        let tombstones = all().filter(|(_, added)| added.entry.is_tombstone());
        let tombstones = tombstones.map(|(version, added)| (version, added.key.clone())).collect();
        self.tombstones.add(tombstones, self.sum.as_deref_mut());
    }

    /// Removes an entry from the sum, and from all indexes but `by_key`.
    fn unindex(&mut self, key: &Key, entry: &VersionedValue) {
        let version = entry.version();
        let Some(value) = entry.stored() else {
            return self.tombstones.remove(version, key, self.sum.as_deref_mut());
        };
        self.value_bytes -= size(key, entry);
        self.values.take(&version);
        self.deadlines.take(&(entry.raw_deadline(), version));
        let value_hash = self.value_hashes.take(&version).map(|(_, hash)| hash);
        let ttl_ms = self.ttls_ms.take(&version).map(|(_, ttl_ms)| ttl_ms);
        if let Some(sum) = &mut self.sum {
            let (key, value) = (key.as_bytes(), Some(&**value));
            sum.remove(SignedEntry { version, key, value, value_hash, ttl_ms });
        }
    }

    /// Removes an entry, and leaves no tombstone.
    pub(crate) fn remove(&mut self, key: &Key) {
        if let Some((key, entry)) = self.by_key.take(key) {
            self.unindex(&key, &entry);
            self.adjust_sum();
        }
    }

    fn adjust_sum(&mut self) {
        if self.len() <= MAX_LISTED {
            self.sum = None;
            self.tombstones.ungroup();
        } else if self.sum.is_none() {
            self.sum = Some(self.compute_sum());
        }
    }

    fn compute_sum(&self) -> Box<Sum> {
        let mut sum = Box::<Sum>::default();
        self.iter_signed().for_each(|entry| sum.add(entry));
        sum
    }

    /// Drops tombstones with versions up to `watermark`, and returns their number.
    pub(crate) fn purge(&mut self, watermark: u64) -> usize {
        let dropped = self.tombstones.drop_until(watermark, self.sum.as_deref_mut());
        if dropped > 0 {
            self.adjust_sum();
            self.sweep();
        }
        dropped
    }

    /// Frees a slice of the dropped tombstones. True if there were any.
    pub(crate) fn sweep(&mut self) -> bool {
        let keys: Vec<Key> =
            std::iter::from_fn(|| self.tombstones.sweep()).take(SLICE_ENTRIES).collect();
        for keys in keys.chunks(PREFETCHED) {
            self.by_key.prefetch(keys.iter());
            for key in keys {
                self.by_key.take(key);
            }
        }
        !keys.is_empty()
    }

    /// The versions and keys of expired values, at most one slice of them.
    pub(crate) fn due(&self, now: Timestamp) -> Vec<(u64, Key)> {
        let due = self.deadlines.iter().take_while(|((deadline, _), ())| *deadline <= now);
        let versions = due.take(SLICE_ENTRIES).map(|((_, version), ())| *version);
        versions
            .filter_map(|version| Some((version, self.values.find(&version)?.clone())))
            .collect()
    }

    /// Hides these values from readers. Skips those that this state does not have, or has hidden
    /// already.
    pub(crate) fn expire(&mut self, due: &[(u64, Key)]) {
        for due in due.chunks(PREFETCHED) {
            self.by_key.prefetch(due.iter().map(|(_, key)| key));
            for (version, key) in due {
                let entry = self.by_key.find(key).filter(|entry| entry.version() == *version);
                let deadline = entry.map(|entry| (entry.raw_deadline(), *version));
                if deadline.and_then(|deadline| self.deadlines.take(&deadline)).is_some() {
                    self.by_key.update(key, VersionedValue::set_expired);
                }
            }
        }
    }

    /// Checks that the indexes agree; for tests.
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(crate) fn check(&self) -> Result<(), String> {
        self.by_key.check()?;
        self.values.check()?;
        self.tombstones.check()?;
        let (mut len, mut bytes, mut deadlines) = (0, 0, 0);
        for (key, entry) in self.by_key.iter().filter(|(_, entry)| self.is_in_state(entry)) {
            let version = entry.version();
            (len, bytes) = (len + 1, bytes + size(key, entry));
            deadlines += usize::from(entry.is_readable() && entry.deadline().is_some());
            let indexed = if entry.is_tombstone() {
                self.tombstones.get(version)
            } else {
                self.values.find(&version)
            };
            if indexed != Some(key) {
                return Err(format!("{key:?}@{version} is not in its version index"));
            }
            let hash = value_hash(entry.stored().map(|value| &**value));
            if hash.as_ref() != self.value_hashes.find(&version) {
                return Err(format!("the hash of the value at {version} was not kept"));
            }
        }
        if [self.len(), self.keys(0, u64::MAX).count()] != [len; 2] || bytes != self.bytes() {
            return Err("the version indexes or the size were not kept".into());
        }
        if deadlines != self.deadlines.len() {
            return Err("the deadlines were not kept".into());
        }
        if self.sum.is_some() != (self.len() > MAX_LISTED) {
            return Err("the sum is kept for other sizes".into());
        }
        if self.sum.as_ref().is_some_and(|sum| **sum != *self.compute_sum()) {
            return Err("the sum was not kept".into());
        }
        Ok(())
    }
}

impl Drop for Entries {
    fn drop(&mut self) {
        self.bin.take(&mut self.by_key);
        self.bin.take(&mut self.values);
        self.tombstones.drop_into(&self.bin);
        self.bin.take(&mut self.deadlines);
        self.bin.take(&mut self.ttls_ms);
        self.bin.take(&mut self.value_hashes);
    }
}

#[cfg(test)]
mod tests;
