//! This node's own log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use chitchat_notary::Signature;

use crate::error::WriteError;
use crate::limits::Limits;
use crate::log::KEY_INTERVAL;
use crate::log::batch::Batch;
use crate::log::copy::LogCopy;
use crate::log::head::Head;
use crate::log::reserved::RESERVED_PREFIX;
use crate::log::store::entries::{ENTRY_OVERHEAD, Entries};
use crate::log::store::key::Key;
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

/// This node's own log. Every write that changes something takes the next version.
#[derive(Clone, Debug)]
pub(crate) struct OwnLog {
    /// The entries, and the head of the last [`OwnLog::seal`].
    copy: LogCopy,
    /// Version of the last change, which the head may not have yet.
    version: u64,
    watermark: u64,
    /// Version from which the current credential is valid.
    credential_version: u64,
    limits: Limits,
    /// The transport's limit for key and value together.
    max_entry_len: usize,
    /// When each tombstone was written. Only the owner needs this.
    tombstones: VecDeque<(u64, Timestamp)>,
    /// When the watermark may move again.
    next_gc: Timestamp,
}

/// An initial entry: key, value, time to live.
pub(crate) type FirstEntry = (Arc<str>, Arc<str>, Option<Duration>);

impl OwnLog {
    /// Starts a log with these entries. Peers see all of them or none.
    pub(crate) fn new(
        limits: Limits,
        max_entry_len: usize,
        first: impl IntoIterator<Item = FirstEntry>,
        now: Timestamp,
    ) -> OwnLog {
        let mut own = OwnLog {
            copy: LogCopy::new(),
            version: 0,
            watermark: 0,
            credential_version: 0,
            limits,
            max_entry_len,
            tombstones: VecDeque::new(),
            next_gc: Timestamp::MIN,
        };
        for (key, value, ttl) in first {
            own.append(Key::new(&key), Some(value), ttl, now);
        }
        own
    }

    fn entries(&self) -> &Entries {
        &self.copy.entries
    }

    /// The current entries, and the head of the last [`OwnLog::seal`].
    pub(crate) fn state(&self) -> &LogCopy {
        &self.copy
    }

    /// Version of the last change. Peers see it after the next [`OwnLog::seal`].
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn watermark(&self) -> u64 {
        self.watermark
    }

    /// The log as peers receive it. Creates a head for the current state if there is none, and
    /// signs it with `sign`.
    pub(crate) fn seal(&mut self, sign: impl FnOnce(&Head) -> Option<Signature>) -> &LogCopy {
        if self.copy.version() != self.version {
            let mut head = Head {
                version: self.version,
                watermark: self.watermark,
                credential_version: self.credential_version,
                entries: self.entries().len() as u64,
                bytes: self.entries().bytes() as u64,
                root: self.entries().root(),
                signature: None,
            };
            head.signature = sign(&head);
            self.copy.set_head(head);
        }
        &self.copy
    }

    /// Announces a new credential, which peers will then request.
    pub(crate) fn renew_credential(&mut self) {
        self.version += 1;
        self.credential_version = self.version;
    }

    /// All readable user keys, with the rest of their time to live, for a new log.
    pub(crate) fn live_entries(&self, now: Timestamp) -> Vec<FirstEntry> {
        let mut live = Vec::new();
        for (key, entry) in self.copy.entries() {
            let Some(value) = entry.value_arc().filter(|_| entry.is_readable_at(now)) else {
                continue;
            };
            if !key.starts_with(RESERVED_PREFIX) {
                let ttl = entry.deadline().map(|deadline| deadline.since(now));
                live.push((key.into(), value.clone(), ttl));
            }
        }
        live
    }

    /// Checks a write against the limits that do not depend on the state.
    pub(crate) fn check_entry(
        limits: &Limits,
        max_entry_len: usize,
        key: &str,
        value: &str,
    ) -> Result<(), WriteError> {
        if key.is_empty() {
            return Err(WriteError::EmptyKey);
        }
        if key.starts_with(RESERVED_PREFIX) {
            return Err(WriteError::ReservedKey);
        }
        if key.len() > limits.max_key_len {
            return Err(WriteError::KeyTooLong { len: key.len(), limit: limits.max_key_len });
        }
        let len = key.len() + value.len();
        let limit = max_entry_len.min(key.len() + limits.max_value_len);
        if len > limit {
            return Err(WriteError::ValueTooLong { len, limit });
        }
        Ok(())
    }

    /// Checks that there is room for these entries, given as key and length of the value. Each key
    /// occurs once. Sizes are counted as peers do.
    pub(super) fn check_room<'k>(
        &self,
        entries: impl IntoIterator<Item = (&'k str, usize)>,
    ) -> Result<(), WriteError> {
        let bytes = self.entries().bytes();
        let (mut added, mut bytes_after, mut replaced_bytes) = (0, bytes, 0);
        for (key, value_len) in entries {
            bytes_after += value_len;
            if let Some(old) = self.entries().get(key) {
                replaced_bytes += old.payload_len();
            } else {
                added += 1;
                bytes_after += ENTRY_OVERHEAD + key.len();
            }
        }
        let limit = self.limits.max_keys_per_node;
        if added > 0 && self.entries().len() + added > limit {
            return Err(WriteError::TooManyKeys { limit });
        }
        // The protocol's own keys may have exceeded the limit. Writes that add nothing go on.
        let limit = self.limits.max_bytes_per_node;
        if bytes_after > limit.max(bytes).saturating_add(replaced_bytes) {
            return Err(WriteError::StateTooLarge { limit });
        }
        Ok(())
    }

    /// Sets a user key. Returns the new version, or `None` if nothing changed.
    pub(crate) fn set(
        &mut self,
        key: &str,
        value: &str,
        ttl: Option<Duration>,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        Self::check_entry(&self.limits, self.max_entry_len, key, value)?;
        if ttl == Some(Duration::ZERO) {
            return Err(WriteError::ZeroTtl);
        }
        self.check_room([(key, value.len())])?;
        Ok(self.put(key, value, ttl, now))
    }

    /// Sets a reserved key.
    pub(crate) fn set_reserved(&mut self, key: &str, value: &str, now: Timestamp) -> Option<u64> {
        self.put(key, value, None, now)
    }

    /// Announces the gossip interval. Peers reserve no room for that, so it counts like a key of the
    /// application.
    pub(crate) fn announce_interval(
        &mut self,
        interval: Duration,
        now: Timestamp,
    ) -> Result<(), WriteError> {
        let value = interval.as_millis().to_string();
        self.check_room([(KEY_INTERVAL, value.len())])?;
        self.put(KEY_INTERVAL, &value, None, now);
        Ok(())
    }

    pub(super) fn put(
        &mut self,
        key: &str,
        value: &str,
        ttl: Option<Duration>,
        now: Timestamp,
    ) -> Option<u64> {
        let deadline = ttl.map_or(Timestamp::MAX, |ttl| now + whole_ms(ttl).0);
        if let Some(old) = self.entries().get(key) {
            if !old.is_tombstone() && !old.is_readable_at(now) {
                // Delete an expired key before setting it again, so that watchers see both.
                self.delete_entry(key, now);
            } else if old.value() == Some(value) && old.raw_deadline() == deadline {
                return None;
            }
        }
        Some(self.append(Key::new(key), Some(value.into()), ttl, now))
    }

    /// Deletes a user key. Returns the new version, or `None` if the key was not set.
    pub(crate) fn delete(&mut self, key: &str, now: Timestamp) -> Result<Option<u64>, WriteError> {
        if key.starts_with(RESERVED_PREFIX) {
            return Err(WriteError::ReservedKey);
        }
        Ok(self.delete_entry(key, now))
    }

    /// Sets or replaces the time to live of a key, and keeps its value.
    pub(crate) fn delete_after_ttl(
        &mut self,
        key: &str,
        ttl: Duration,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        if ttl == Duration::ZERO {
            return Err(WriteError::ZeroTtl);
        }
        if key.starts_with(RESERVED_PREFIX) {
            return Err(WriteError::ReservedKey);
        }
        let value = self
            .entries()
            .get(key)
            .filter(|entry| entry.is_readable_at(now))
            .and_then(|entry| entry.value_arc().cloned())
            .ok_or(WriteError::NoSuchKey)?;
        Ok(self.put(key, &value, Some(ttl), now))
    }

    /// Sets several user keys. If a key occurs twice, the last one counts. All entries are checked
    /// before anything changes. Returns the number of new versions.
    pub(crate) fn set_many(
        &mut self,
        entries: &[(String, String)],
        now: Timestamp,
    ) -> Result<u64, WriteError> {
        self.check_all(entries, &[])?;
        let before = self.version;
        for (key, value) in entries {
            self.put(key, value, None, now);
        }
        Ok(self.version - before)
    }

    /// Applies a batch. Everything is checked before anything changes. Returns the number of keys
    /// that changed.
    pub(crate) fn apply(&mut self, batch: &Batch, now: Timestamp) -> Result<u64, WriteError> {
        for (key, value, ttl) in batch.sets() {
            Self::check_entry(&self.limits, self.max_entry_len, key, value)?;
            if ttl == Some(Duration::ZERO) {
                return Err(WriteError::ZeroTtl);
            }
        }
        if batch.deletes().any(|key| key.starts_with(RESERVED_PREFIX)) {
            return Err(WriteError::ReservedKey);
        }
        // A delete frees the value. The key stays, as a tombstone.
        let deleted = batch.deletes().filter(|key| self.entries().get(*key).is_some());
        let set = batch.sets().map(|(key, value, _)| (key, value.len()));
        self.check_room(deleted.map(|key| (key, 0)).chain(set))?;
        let deleted = batch.deletes().filter_map(|key| self.delete_entry(key, now)).count();
        let set = batch.sets().filter_map(|(key, value, ttl)| self.put(key, value, ttl, now));
        Ok((deleted + set.count()) as u64)
    }

    /// Checks whether all entries can be set together, after these others have been deleted.
    pub(crate) fn check_all(
        &self,
        entries: &[(String, String)],
        deleted: &[Key],
    ) -> Result<(), WriteError> {
        let mut bytes_after = self.entries().bytes();
        for (key, value) in entries {
            Self::check_entry(&self.limits, self.max_entry_len, key, value)?;
            bytes_after += ENTRY_OVERHEAD + key.len() + value.len();
        }
        if self.entries().len() + entries.len() <= self.limits.max_keys_per_node
            && bytes_after <= self.limits.max_bytes_per_node
        {
            return Ok(());
        }
        // Close to a limit, take into account which existing and repeated entries are replaced. The
        // key of a deleted one stays.
        let deleted = deleted.iter().map(|key| (key.as_str(), 0));
        let set = entries.iter().map(|(key, value)| (&**key, value.len()));
        let unique: BTreeMap<&str, usize> = deleted.chain(set).collect();
        self.check_room(unique)
    }

    /// Replaces all user keys that start with `prefix` with `entries`. Everything is checked before
    /// anything changes. Returns the number of new versions.
    pub(crate) fn replace_prefix(
        &mut self,
        prefix: &str,
        entries: &[(String, String)],
        now: Timestamp,
    ) -> Result<u64, WriteError> {
        if prefix.starts_with(RESERVED_PREFIX) {
            return Err(WriteError::ReservedKey);
        }
        if let Some((key, _)) = entries.iter().find(|(key, _)| !key.starts_with(prefix)) {
            return Err(WriteError::OutsidePrefix { key: key.clone() });
        }
        let wanted: BTreeSet<&str> = entries.iter().map(|(key, _)| &**key).collect();
        let stale: Vec<Key> = self
            .entries()
            .by_key()
            .iter_from(prefix)
            .take_while(|(key, _)| key.as_str().starts_with(prefix))
            .filter(|(key, entry)| {
                !entry.is_tombstone()
                    && !wanted.contains(key.as_str())
                    && !key.as_str().starts_with(RESERVED_PREFIX)
            })
            .map(|(key, _)| key.clone())
            .collect();
        self.check_all(entries, &stale)?;
        let before = self.version;
        for key in stale {
            self.delete_entry(key.as_str(), now);
        }
        for (key, value) in entries {
            self.put(key, value, None, now);
        }
        Ok(self.version - before)
    }

    fn delete_entry(&mut self, key: &str, now: Timestamp) -> Option<u64> {
        if self.entries().get(key)?.is_tombstone() {
            return None;
        }
        let version = self.append(Key::new(key), None, None, now);
        self.tombstones.push_back((version, now));
        Some(version)
    }

    fn append(
        &mut self,
        key: Key,
        value: Option<Arc<str>>,
        ttl: Option<Duration>,
        now: Timestamp,
    ) -> u64 {
        self.version += 1;
        let ttl = ttl.map(whole_ms);
        let deadline = ttl.map_or(Timestamp::MAX, |(ttl, _)| now + ttl);
        let entry = VersionedValue::new(value, self.version, deadline);
        self.copy.entries.insert(key, entry, ttl.map(|(_, ttl_ms)| ttl_ms));
        self.version
    }

    /// Deletes all expired keys. True if there were any.
    pub(crate) fn expire(&mut self, now: Timestamp) -> bool {
        let expired = self.copy.entries.expire(now);
        for key in &expired {
            self.delete_entry(key.as_str(), now);
        }
        !expired.is_empty()
    }

    /// Moves the watermark to the newest tombstone that is older than the grace period (rule G1).
    /// True if it moved.
    pub(crate) fn collect_garbage(&mut self, now: Timestamp, grace: Duration) -> bool {
        if now < self.next_gc {
            return false;
        }
        let mut newest = None;
        for _ in 0..MAX_PURGED {
            match self.tombstones.front() {
                Some((version, written)) if now.since(*written) >= grace => newest = Some(*version),
                _ => break,
            }
            self.tombstones.pop_front();
        }
        let Some(watermark) = newest.filter(|version| *version > self.watermark) else {
            return false;
        };
        // The new watermark is a change like any other, so that peers receive it.
        self.version += 1;
        self.watermark = watermark;
        let is_due = |(_, written): &(u64, Timestamp)| now.since(*written) >= grace;
        let has_more = self.tombstones.front().is_some_and(is_due);
        self.next_gc = now + if has_more { gc_pace(grace) / 30 } else { gc_pace(grace) };
        self.copy.entries.purge(watermark);
        true
    }

    /// When to look again: at the next expiry, or when the oldest tombstone can be dropped.
    pub(crate) fn next_deadline(&self, grace: Duration) -> Timestamp {
        let expiry = self.entries().next_deadline().unwrap_or(Timestamp::MAX);
        let garbage = self.tombstones.front();
        let garbage =
            garbage.map_or(Timestamp::MAX, |(_, written)| (*written + grace).max(self.next_gc));
        expiry.min(garbage)
    }
}

/// Maximum number of tombstones that one move of the watermark drops. For each, every node computes a
/// hash. More are dropped in steps, up to a second apart.
const MAX_PURGED: usize = 16_384;

/// Minimum time between two moves of the watermark, so that there are few different watermarks in
/// the cluster (rule G1).
fn gc_pace(grace: Duration) -> Duration {
    (grace / 4).min(Duration::from_secs(30))
}

/// A time to live in whole milliseconds, as peers receive it, rounded up.
fn whole_ms(ttl: Duration) -> (Duration, u64) {
    let ms = u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
    (Duration::from_millis(ms), ms)
}
