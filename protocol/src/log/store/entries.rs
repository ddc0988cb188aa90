//! The entries of one log, indexed by key and by version, and their root.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::log::delta::{DeltaEntry, DeltaOp};
use crate::log::store::key::Key;
use crate::log::store::map::SortedMap;
use crate::log::store::root::{MAX_LISTED, Root, SignedEntry, Sum, list_root, value_hash};
use crate::log::store::value::VersionedValue;
use crate::log::store::version_index::VersionIndex;
use crate::time::Timestamp;

/// What an entry counts besides its key and value, for the limit on bytes per node.
pub(crate) const ENTRY_OVERHEAD: usize = 64;

/// Entries that expire in one step, which takes some milliseconds.
const EXPIRED_AT_ONCE: usize = 10_000;

/// The newest entry of each key, including tombstones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entries {
    /// Shared with the published snapshots.
    by_key: SortedMap<VersionedValue>,
    by_version: VersionIndex,
    /// Versions of the tombstones, so that a purge costs only what it removes.
    tombstones: BTreeSet<u64>,
    deadlines: BTreeSet<(Timestamp, Key)>,
    /// Times to live in milliseconds, as set by the owner, by version.
    ttls_ms: BTreeMap<u64, u64>,
    /// [Hashes](value_hash) of long values, by version.
    value_hashes: BTreeMap<u64, Root>,
    /// Exists while there are more than [`MAX_LISTED`] entries.
    sum: Option<Box<Sum>>,
    bytes: usize,
}

/// The state that newer entries would lead to, computed without changing anything.
#[derive(Debug)]
pub(crate) struct Preview {
    pub(crate) root: Root,
    pub(crate) len: usize,
    pub(crate) bytes: usize,
    sum: Option<Sum>,
    /// Keys whose tombstones would be dropped.
    purged: Vec<Key>,
}

impl Preview {
    /// How many tombstones would be dropped.
    pub(crate) fn purged(&self) -> usize {
        self.purged.len()
    }
}

fn size(key: &Key, entry: &VersionedValue) -> usize {
    ENTRY_OVERHEAD + key.len() + entry.payload_len()
}

impl Entries {
    pub(crate) fn by_key(&self) -> &SortedMap<VersionedValue> {
        &self.by_key
    }

    pub(crate) fn get(&self, key: &str) -> Option<&VersionedValue> {
        self.by_key.get(key)
    }

    /// The entry with this version, unless a later one has replaced it.
    pub(crate) fn at(&self, version: u64) -> Option<(&Key, &VersionedValue)> {
        let key = self.by_version.get(version)?;
        Some((key, self.by_key.find(key)?))
    }

    /// Entries with a version in `(from, to]`, ascending.
    pub(crate) fn range(
        &self,
        from: u64,
        to: u64,
    ) -> impl Iterator<Item = (u64, &Key, &VersionedValue)> {
        let mut finder = self.by_key.finder();
        self.by_version.range(from, to).filter_map(move |(version, key)| {
            // Every version in the index has an entry; see `check`.
            finder.find(key).map(|value| (version, key, value))
        })
    }

    /// Number of entries, tombstones included.
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Payload and overhead, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The next deadline of a readable entry.
    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// The time to live in milliseconds that the owner set.
    pub(crate) fn ttl_ms(&self, entry: &VersionedValue) -> Option<u64> {
        self.ttls_ms.get(&entry.version()).copied()
    }

    fn signed<'a>(&self, key: &'a Key, entry: &'a VersionedValue) -> SignedEntry<'a> {
        SignedEntry {
            version: entry.version(),
            key: key.as_bytes(),
            value: entry.stored().map(|value| &**value),
            value_hash: self.value_hashes.get(&entry.version()).copied(),
            ttl_ms: self.ttl_ms(entry),
        }
    }

    fn iter_signed(&self) -> impl Iterator<Item = SignedEntry<'_>> {
        self.range(0, u64::MAX).map(|(_, key, entry)| self.signed(key, entry))
    }

    /// The hash that identifies this state.
    pub(crate) fn root(&self) -> Root {
        match &self.sum {
            Some(sum) => sum.root(),
            None => list_root(self.iter_signed()),
        }
    }

    /// Replaces the entry of a key.
    pub(crate) fn insert(&mut self, key: Key, entry: VersionedValue, ttl_ms: Option<u64>) {
        let hash = value_hash(entry.stored().map(|value| &**value));
        self.insert_hashed(key, entry, ttl_ms, hash);
    }

    /// Inserts an entry of another state, if it is there.
    pub(crate) fn insert_from(&mut self, other: &Entries, version: u64) {
        if let Some((key, entry)) = other.at(version) {
            let hash = other.value_hashes.get(&version).copied();
            self.insert_hashed(key.clone(), entry.clone(), other.ttl_ms(entry), hash);
        }
    }

    /// The entries above a version, unless they are more than `most`. They have no valid root.
    pub(crate) fn rest(&self, from: u64, most: usize) -> Option<Entries> {
        if self.by_version.range(from, u64::MAX).nth(most).is_some() {
            return None;
        }
        let mut rest = Entries::default();
        for (_, key, entry) in self.range(from, u64::MAX) {
            rest.put(key.clone(), entry.clone(), self.ttl_ms(entry), None);
        }
        Some(rest)
    }

    fn insert_hashed(
        &mut self,
        key: Key,
        entry: VersionedValue,
        ttl_ms: Option<u64>,
        value_hash: Option<Root>,
    ) {
        self.take(key.as_str());
        if let Some(sum) = &mut self.sum {
            sum.add(SignedEntry {
                version: entry.version(),
                key: key.as_bytes(),
                value: entry.stored().map(|value| &**value),
                value_hash,
                ttl_ms,
            });
        }
        self.put(key, entry, ttl_ms, value_hash);
        if self.sum.is_none() && self.len() > MAX_LISTED {
            self.sum = Some(self.sum_up());
        }
    }

    /// Inserts an entry from a message. The sender says how much of its time to live is left. If
    /// the entry is `known` already, the deadline that was heard first counts (rule E1): an expired
    /// key does not return.
    pub(crate) fn insert_delta(
        &mut self,
        entry: &DeltaEntry<'_>,
        known: Option<&VersionedValue>,
        now: Timestamp,
    ) {
        let (value, lease) = match &entry.op {
            DeltaOp::Set { value, lease } => (Some((&**value).into()), *lease),
            DeltaOp::Delete => (None, None),
        };
        let deadline = lease.map_or(Timestamp::MAX, |lease| {
            now + Duration::from_millis(lease.left_ms.min(lease.ttl_ms))
        });
        let value = match known.filter(|known| known.stored() == value.as_ref()) {
            Some(known) => known.clone(),
            None => VersionedValue::new(value, entry.version, deadline),
        };
        self.insert(Key::new(&entry.key), value, lease.map(|lease| lease.ttl_ms));
    }

    pub(crate) fn remove(&mut self, key: &str) {
        self.take(key);
        if self.len() <= MAX_LISTED {
            self.sum = None;
        }
    }

    /// Removes an entry from every index, and from the sum.
    fn take(&mut self, key: &str) {
        let Some((key, entry)) = self.by_key.remove(key) else { return };
        if let Some(mut sum) = self.sum.take() {
            sum.remove(self.signed(&key, &entry));
            self.sum = Some(sum);
        }
        self.forget(&key, &entry);
    }

    fn sum_up(&self) -> Box<Sum> {
        let mut sum = Box::<Sum>::default();
        self.iter_signed().for_each(|entry| sum.add(entry));
        sum
    }

    /// Adds an entry to the indexes, but not to the sum. An earlier one of its key must be forgotten.
    fn put(
        &mut self,
        key: Key,
        entry: VersionedValue,
        ttl_ms: Option<u64>,
        value_hash: Option<Root>,
    ) {
        let version = entry.version();
        self.bytes += size(&key, &entry);
        if entry.is_tombstone() {
            self.tombstones.insert(version);
        } else if let Some(deadline) = entry.deadline() {
            self.deadlines.insert((deadline, key.clone()));
        }
        self.ttls_ms.extend(ttl_ms.map(|ttl_ms| (version, ttl_ms)));
        self.value_hashes.extend(value_hash.map(|hash| (version, hash)));
        self.by_version.insert(version, key.clone());
        self.by_key.insert(key, entry);
    }

    /// Removes an entry from all indexes but `by_key`.
    fn forget(&mut self, key: &Key, entry: &VersionedValue) {
        self.bytes -= size(key, entry);
        self.by_version.remove(entry.version());
        self.tombstones.remove(&entry.version());
        self.value_hashes.remove(&entry.version());
        self.ttls_ms.remove(&entry.version());
        if let Some(deadline) = entry.deadline() {
            self.deadlines.remove(&(deadline, key.clone()));
        }
    }

    /// Drops tombstones with versions up to `watermark`.
    pub(crate) fn purge(&mut self, watermark: u64) {
        let purged: Vec<Key> = self.tombstones_until(watermark).cloned().collect();
        purged.iter().for_each(|key| self.remove(key.as_str()));
    }

    /// The keys of tombstones with versions up to this one.
    fn tombstones_until(&self, version: u64) -> impl Iterator<Item = &Key> {
        self.tombstones.range(..=version).filter_map(|it| self.by_version.get(*it))
    }

    /// The state after adding the `newer` entries and dropping tombstones up to `watermark`.
    /// Costs only what changes.
    pub(crate) fn preview(&self, newer: &Entries, watermark: u64) -> Preview {
        let purged: Vec<Key> = self
            .tombstones_until(watermark)
            .filter(|key| newer.by_key.find(key).is_none())
            .cloned()
            .collect();
        let replaced =
            newer.by_key.iter().filter_map(|(key, _)| Some((key, self.by_key.find(key)?)));
        let goes = purged.iter().filter_map(|key| Some((key, self.by_key.find(key)?)));
        let gone: Vec<(&Key, &VersionedValue)> = replaced.chain(goes).collect();
        let len = self.len() + newer.len() - gone.len();
        let lost: usize = gone.iter().map(|(key, entry)| size(key, entry)).sum();
        let bytes = self.bytes + newer.bytes - lost;
        if len <= MAX_LISTED {
            let gone: BTreeSet<u64> = gone.iter().map(|(_, entry)| entry.version()).collect();
            let stays = self.iter_signed().filter(|entry| !gone.contains(&entry.version));
            let mut entries: Vec<SignedEntry<'_>> = stays.chain(newer.iter_signed()).collect();
            entries.sort_unstable_by_key(|entry| entry.version);
            return Preview { root: list_root(entries.into_iter()), len, bytes, sum: None, purged };
        }
        let mut sum = self.sum.as_deref().cloned().unwrap_or_else(|| *self.sum_up());
        gone.iter().for_each(|(key, entry)| sum.remove(self.signed(key, entry)));
        match &newer.sum {
            Some(more) => sum.add_all(more),
            None => newer.iter_signed().for_each(|entry| sum.add(entry)),
        }
        Preview { root: sum.root(), len, bytes, sum: Some(sum), purged }
    }

    /// Applies a preview.
    pub(crate) fn merge(&mut self, newer: &Entries, preview: Preview) {
        // These stay in the map until they are replaced, which costs less than to remove them.
        for (key, _) in newer.by_key.iter() {
            if let Some(old) = self.by_key.find(key).cloned() {
                self.forget(key, &old);
            }
        }
        for key in &preview.purged {
            if let Some((key, old)) = self.by_key.remove(key.as_str()) {
                self.forget(&key, &old);
            }
        }
        for (key, entry) in newer.by_key.iter() {
            let hash = newer.value_hashes.get(&entry.version()).copied();
            self.put(key.clone(), entry.clone(), newer.ttl_ms(entry), hash);
        }
        match (&mut self.sum, preview.sum) {
            (Some(sum), Some(new)) => **sum = new,
            (sum, new) => *sum = new.map(Box::new),
        }
    }

    /// See [`LogCopy::limit_leases`](crate::log::LogCopy::limit_leases).
    pub(in crate::log) fn limit_leases(&mut self, version: u64, written_before: Timestamp) {
        for (version, ttl_ms) in self.ttls_ms.range(..=version) {
            let Some(key) = self.by_version.get(*version) else { continue };
            let Some(old) = self.by_key.find(key).map(VersionedValue::raw_deadline) else {
                continue;
            };
            let latest = written_before + Duration::from_millis(*ttl_ms);
            if latest < old {
                self.by_key.update(key, |entry| entry.set_deadline(latest));
                self.deadlines.remove(&(old, key.clone()));
                self.deadlines.insert((latest, key.clone()));
            }
        }
    }

    /// Hides expired entries, and returns their keys: at most [`EXPIRED_AT_ONCE`].
    pub(crate) fn expire(&mut self, now: Timestamp) -> Vec<Key> {
        let mut expired = Vec::new();
        while expired.len() < EXPIRED_AT_ONCE
            && self.deadlines.first().is_some_and(|(deadline, _)| *deadline <= now)
        {
            let Some((_, key)) = self.deadlines.pop_first() else { break };
            if self.by_key.update(&key, VersionedValue::set_expired) {
                expired.push(key);
            }
        }
        expired
    }

    /// Checks that the indexes agree; for tests.
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(crate) fn check(&self) -> Result<(), String> {
        self.by_key.check()?;
        let mut bytes = 0;
        for (key, entry) in self.by_key.iter() {
            bytes += size(key, entry);
            if self.by_version.get(entry.version()) != Some(key) {
                return Err(format!("{key:?}@{} is not in the version index", entry.version()));
            }
            if entry.is_tombstone() != self.tombstones.contains(&entry.version()) {
                return Err(format!("{key:?}: the index of tombstones disagrees"));
            }
        }
        if self.by_version.len() != self.len() || bytes != self.bytes {
            return Err("the version index or the size was not kept".into());
        }
        for (version, hash) in &self.value_hashes {
            let entry = self.at(*version).and_then(|(_, entry)| entry.stored());
            if value_hash(entry.map(|value| &**value)) != Some(*hash) {
                return Err(format!("the hash of the value at {version} was not kept"));
            }
        }
        if self.sum.is_some() != (self.len() > MAX_LISTED) {
            return Err("the sum is kept for other sizes".into());
        }
        if self.sum.as_ref().is_some_and(|sum| **sum != *self.sum_up()) {
            return Err("the sum was not kept".into());
        }
        Ok(())
    }
}
