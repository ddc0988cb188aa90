//! This node's own log: the key-value pairs that it writes, and that its peers replicate.
//!
//! Every change takes the next *version* (rule O1). A deletion leaves a *tombstone*, so that it
//! reaches peers like any other write. After a grace period, tombstones are garbage-collected by
//! advancing the *watermark* past their versions (rule G1).
//!
//! Before the log is sent, it is *sealed*: its state is summarised in a signed [`Head`]. Any number
//! of writes can share one signature in this way.
//!
//! *User keys* belong to the application. *Reserved keys* start with [`RESERVED_PREFIX`], and hold
//! the protocol's own data, such as the node's addresses.

mod bulk;
mod draft;
mod expiry;
mod room;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use chitchat_notary::Signature;

use crate::error::WriteError;
use crate::log::KEY_INTERVAL;
use crate::log::copy::LogCopy;
use crate::log::head::Head;
use crate::log::reserved::RESERVED_PREFIX;
use crate::log::store::entries::{Entries, NewEntry};
use crate::log::store::key::Key;
use crate::log::store::trash::Bin;
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

pub use bulk::{ListedWrite, Writes};
pub use draft::Draft;
use expiry::LargeExpiry;
pub(crate) use room::OwnLimits;

/// This node's own log. Every write that changes something takes the next version.
///
/// # Invariants
///
/// - `version` never decreases. The watermark, the credential version, the head's version and the
///   versions of all entries are at most `version`.
/// - The head describes the entries only while its version equals `version`.
/// - A rejected write changes nothing.
#[derive(Clone, Debug)]
pub(crate) struct OwnLog {
    /// The entries, and the head of the last [`OwnLog::seal`].
    copy: LogCopy,
    /// Version of the last change, which the head may not have yet.
    version: u64,
    /// Tombstones up to this version have been garbage-collected.
    watermark: u64,
    /// The version from which the current credential (the certified signing key) is valid, or 0.
    credential_version: u64,
    limits: OwnLimits,
    /// The queue for garbage collection, oldest first. For each write that has deleted keys, it
    /// holds the version of the last tombstone, and the time of the write.
    deletions: VecDeque<(u64, Timestamp)>,
    /// How many incarnations this log has had before the present one.
    restarts: u64,
    /// The earliest time for the next garbage collection.
    next_gc_at: Timestamp,
    /// Set while more keys are expiring than one slice can delete.
    large_expiry: Option<Box<LargeExpiry>>,
}

/// An initial entry: key, value, time to live.
pub(crate) type InitialEntry = (Arc<str>, Arc<str>, Option<Duration>);

impl OwnLog {
    /// Starts a log with these entries. Peers see all of them or none.
    pub(crate) fn new(
        limits: OwnLimits,
        initial: impl IntoIterator<Item = InitialEntry>,
        now: Timestamp,
    ) -> OwnLog {
        let mut own = OwnLog {
            copy: LogCopy::new(),
            version: 0,
            watermark: 0,
            credential_version: 0,
            limits,
            deletions: VecDeque::new(),
            restarts: 0,
            next_gc_at: Timestamp::MIN,
            large_expiry: None,
        };
        own.append_initial(initial, now);
        own
    }

    fn append_initial(&mut self, initial: impl IntoIterator<Item = InitialEntry>, now: Timestamp) {
        let initial = initial.into_iter();
        let mut new = Vec::with_capacity(initial.size_hint().0);
        for (key, value, ttl) in initial {
            self.version += 1;
            new.push(new_entry(Key::new(&key), Some(value), ttl, self.version, now));
        }
        self.append_all(new, now);
    }

    /// Turns this into the log of a new incarnation of the node, and replaces the reserved keys.
    ///
    /// User keys keep their versions, so that the cost does not depend on their number.
    pub(crate) fn restart(&mut self, reserved: Vec<InitialEntry>, now: Timestamp) {
        let old: Vec<Key> = self.reserved_entries().map(|(key, _)| key.clone()).collect();
        for key in &old {
            self.copy.entries.remove(key);
        }

        self.copy.set_head(Head::default());
        self.credential_version = 0;
        self.restarts += 1;

        self.append_initial(reserved, now);
    }

    /// See [`LogCopy::set_bin`].
    pub(crate) fn set_bin(&mut self, bin: Bin) {
        self.copy.set_bin(bin);
    }

    fn entries(&self) -> &Entries {
        &self.copy.entries
    }

    fn reserved_entries(&self) -> impl Iterator<Item = (&Key, &VersionedValue)> {
        let entries = self.copy.map().iter_from(RESERVED_PREFIX);
        entries.take_while(|(key, _)| key.as_str().starts_with(RESERVED_PREFIX))
    }

    /// Returns the current entries, and the head of the last [`OwnLog::seal`].
    pub(crate) fn state(&self) -> &LogCopy {
        &self.copy
    }

    /// Returns the version of the last change. Peers see it after the next [`OwnLog::seal`].
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn watermark(&self) -> u64 {
        self.watermark
    }

    /// Brings the head up to date, and returns the log as peers should receive it.
    ///
    /// `sign` is called only if the log has changed since it was last sealed.
    pub(crate) fn seal(&mut self, sign: impl FnOnce(&Head) -> Option<Signature>) -> &LogCopy {
        debug_assert!(self.watermark <= self.version && self.credential_version <= self.version);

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

    pub(crate) fn check_set(
        &self,
        key: &str,
        value: &str,
        ttl: Option<Duration>,
    ) -> Result<(), WriteError> {
        self.limits.check_entry(key, value)?;
        if ttl == Some(Duration::ZERO) { Err(WriteError::ZeroTtl) } else { Ok(()) }
    }

    /// Sets a user key. Returns the new version, or `None` if nothing changed.
    pub(crate) fn set(
        &mut self,
        key: &str,
        value: &str,
        ttl: Option<Duration>,
        now: Timestamp,
    ) -> Result<Option<u64>, WriteError> {
        self.check_set(key, value, ttl)?;
        self.check_room([(key, value.len())])?;
        Ok(self.put(key, value, ttl, now))
    }

    /// Sets a reserved key regardless of the limits. Returns the new version if it changed.
    pub(crate) fn set_reserved(&mut self, key: &str, value: &str, now: Timestamp) -> Option<u64> {
        self.put(key, value, None, now)
    }

    /// Announces the gossip interval. Peers reserve no room for this key, so it counts against the
    /// limits like a user key.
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

    /// Sets a key without any checks. Returns the new version, or `None` if nothing changed.
    pub(super) fn put(
        &mut self,
        key: &str,
        value: &str,
        ttl: Option<Duration>,
        now: Timestamp,
    ) -> Option<u64> {
        let deadline = deadline_of(ttl, now);
        if let Some(old) = self.entries().get(key) {
            let has_expired = !old.is_tombstone() && !old.is_readable_at(now);
            if has_expired {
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

    /// Writes a tombstone if the key is set, and returns its version.
    fn delete_entry(&mut self, key: &str, now: Timestamp) -> Option<u64> {
        if self.entries().get(key)?.is_tombstone() {
            return None;
        }
        Some(self.append(Key::new(key), None, None, now))
    }

    /// Writes one entry, which is a tombstone if `value` is `None`, and returns its version.
    fn append(
        &mut self,
        key: Key,
        value: Option<Arc<str>>,
        ttl: Option<Duration>,
        now: Timestamp,
    ) -> u64 {
        self.version += 1;
        self.append_all(vec![new_entry(key, value, ttl, self.version, now)], now);
        self.version
    }

    /// Stores entries, to which the caller has assigned the latest versions in ascending order.
    fn append_all(&mut self, new: Vec<NewEntry>, now: Timestamp) {
        debug_assert!(new.last().is_none_or(|last| last.entry.version() == self.version));

        if let Some(last_tombstone) = new.iter().rfind(|added| added.entry.is_tombstone()) {
            self.deletions.push_back((last_tombstone.entry.version(), now));
        }
        self.copy.entries.merge(new, |_, _| {});
    }

    /// Advances the watermark to the newest tombstone that is older than `grace` (rule G1).
    ///
    /// Returns whether it advanced.
    pub(crate) fn collect_garbage(&mut self, now: Timestamp, grace: Duration) -> bool {
        if now < self.next_gc_at || self.is_preparing_expiry() {
            return false;
        }

        let is_due = |(_, written_at): &(u64, Timestamp)| now.since(*written_at) >= grace;
        let due = self.deletions.iter().take(MAX_PURGED).take_while(|deletion| is_due(deletion));
        let Some(&(newest_due, _)) = due.last() else { return false };

        // A single write can have more tombstones than one collection may drop.
        let watermark = match self.entries().tombstones().nth(MAX_PURGED - 1) {
            Some(last_allowed) => last_allowed.min(newest_due),
            None => newest_due,
        };

        let collected = self.deletions.partition_point(|(version, _)| *version <= watermark);
        self.deletions.drain(..collected);
        // Shrinking copies the queue, so wait until most of its capacity is unused.
        if self.deletions.capacity() > 4 * self.deletions.len() {
            self.deletions.shrink_to_fit();
        }

        // The new watermark is a change like any other, so that peers receive it.
        self.version += 1;
        self.watermark = watermark;
        self.copy.entries.purge(watermark);

        let has_backlog = self.deletions.front().is_some_and(is_due);
        let interval =
            if has_backlog { gc_interval(grace) / BACKLOG_SPEEDUP } else { gc_interval(grace) };
        self.next_gc_at = now + interval;
        true
    }

    /// Returns when [`OwnLog::expire`] or [`OwnLog::collect_garbage`] next has work to do.
    pub(crate) fn next_deadline(&self, grace: Duration) -> Timestamp {
        let next_expiry = self.entries().next_deadline().unwrap_or(Timestamp::MAX);
        let next_collection = match self.deletions.front() {
            Some(&(_, written_at)) => (written_at + grace).max(self.next_gc_at),
            None => Timestamp::MAX,
        };
        next_expiry.min(next_collection)
    }
}

/// Returns when an entry that is written now expires, or [`Timestamp::MAX`] if it never does.
fn deadline_of(ttl: Option<Duration>, now: Timestamp) -> Timestamp {
    ttl.map_or(Timestamp::MAX, |ttl| now + Duration::from_millis(whole_ms(ttl)))
}

fn new_entry(
    key: Key,
    value: Option<Arc<str>>,
    ttl: Option<Duration>,
    version: u64,
    now: Timestamp,
) -> NewEntry {
    let entry = VersionedValue::new(value, version, deadline_of(ttl, now));
    NewEntry::new(key, entry, ttl.map(whole_ms))
}

/// The maximum number of tombstones that one garbage collection drops.
///
/// Peers rate-limit the work that each of them causes (rule K7), so a larger backlog is dropped in
/// several steps.
const MAX_PURGED: usize = 16_384;

/// While more tombstones are due, the watermark moves this many times as often, which is at least
/// once per second.
const BACKLOG_SPEEDUP: u32 = 30;

/// Returns the usual minimum time between two garbage collections.
///
/// It keeps the number of different watermarks in the cluster low (rule G1).
fn gc_interval(grace: Duration) -> Duration {
    (grace / 4).min(Duration::from_secs(30))
}

/// Rounds a time to live up to whole milliseconds, the unit in which peers receive it.
fn whole_ms(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
