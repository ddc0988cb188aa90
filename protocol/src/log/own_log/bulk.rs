//! Atomic writes of many keys to this node's own log.
//!
//! All writes are first compared with the current state, to find those that change something, and
//! to check the result against the limits. Only then is each change assigned the next version of
//! the log, and all are merged into the state in one pass.

use std::time::Duration;

use super::room::Growth;
use super::{OwnLog, deadline_of, new_entry};
use crate::error::WriteError;
use crate::log::batch::Batch;
use crate::log::hidden::is_hidden;
use crate::log::reserved::RESERVED_PREFIX;
use crate::log::store::key::{Key, sorted_order};
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

/// Writes that take effect together.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Writes<'a> {
    /// See [`Node::set_many`](crate::Node::set_many).
    Many(&'a [(String, String)]),
    /// See [`Node::replace_prefix`](crate::Node::replace_prefix).
    Prefix(&'a str, &'a [(String, String)]),
    /// See [`Node::apply_batch`](crate::Node::apply_batch).
    Batch(&'a Batch),
    /// Writes in order. Each that changes its key takes a version, even if a later one replaces it.
    List(&'a [ListedWrite]),
}

/// One write of a [`Writes::List`].
#[derive(Clone, Debug)]
pub struct ListedWrite {
    /// The key.
    pub key: String,
    /// The value, or `None` to delete the key.
    pub value: Option<String>,
    /// The time to live, if the key expires.
    pub ttl: Option<Duration>,
}

/// One write, in the form to which all kinds of [`Writes`] are converted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write<'a> {
    pub(super) key: &'a str,
    /// `None` deletes the key.
    pub(super) value: Option<&'a str>,
    ttl: Option<Duration>,
}

impl<'a> Writes<'a> {
    /// Returns the written keys, without the deletions that a prefix implies.
    pub fn keys(self) -> impl Iterator<Item = &'a str> {
        self.list().into_iter().map(|write| write.key)
    }

    /// Returns the writes in the order of their versions, without the deletions that a prefix
    /// implies.
    pub(super) fn list(self) -> Vec<Write<'a>> {
        match self {
            Writes::Many(entries) | Writes::Prefix(_, entries) => entries
                .iter()
                .map(|(key, value)| Write { key, value: Some(value), ttl: None })
                .collect(),
            Writes::Batch(batch) => {
                let deletes = batch.deletes().map(Write::delete);
                let sets =
                    batch.sets().map(|(key, value, ttl)| Write { key, value: Some(value), ttl });
                deletes.chain(sets).collect()
            }
            Writes::List(writes) => writes
                .iter()
                .map(|ListedWrite { key, value, ttl }| Write {
                    key,
                    value: value.as_deref(),
                    ttl: *ttl,
                })
                .collect(),
        }
    }
}

impl<'a> Write<'a> {
    fn delete(key: &'a str) -> Write<'a> {
        Write { key, value: None, ttl: None }
    }
}

/// The contents of a key that is set. A write that leaves both fields unchanged has no effect.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Contents<'a> {
    value: &'a str,
    /// When the value expires, which may be in the past.
    deadline: Timestamp,
}

impl<'a> Contents<'a> {
    /// Returns the contents of a stored entry, or `None` for a tombstone.
    fn of_entry(entry: &'a VersionedValue) -> Option<Contents<'a>> {
        Some(Contents { value: entry.stored()?, deadline: entry.raw_deadline() })
    }

    /// Returns the contents after a write, or `None` for a deletion.
    fn of_write(write: &Write<'a>, now: Timestamp) -> Option<Contents<'a>> {
        Some(Contents { value: write.value?, deadline: deadline_of(write.ttl, now) })
    }
}

/// Returns by how much a write advances the log's version. `None` stands for a key that is not set.
fn versions_needed(
    before: Option<Contents<'_>>,
    after: Option<Contents<'_>>,
    now: Timestamp,
) -> u8 {
    match (before, after) {
        // An expired key is deleted before it is set again.
        (Some(before), Some(_)) if before.deadline <= now => 2,
        _ if before == after => 0,
        _ => 1,
    }
}

impl OwnLog {
    /// Applies writes to the application's keys, and returns the number of changes.
    ///
    /// If a key occurs twice, the last write wins. If any write is rejected, nothing changes.
    pub(crate) fn write_all(
        &mut self,
        writes: Writes<'_>,
        now: Timestamp,
    ) -> Result<u64, WriteError> {
        let mut list = writes.list();
        self.check_writes(writes, &list)?;
        let mut order = sorted_order(&list, |write| write.key.as_bytes());

        // Replacing a prefix also deletes the keys under it that are not written.
        let stale;
        if let Writes::Prefix(prefix, _) = writes {
            let written_keys = order.iter().filter_map(|index| Some(list.get(*index)?.key));
            stale = self.stale_keys(prefix, written_keys);

            // The deletions come first. No other write has their keys, so `order` stays grouped by
            // key without sorting again.
            list.splice(..0, stale.iter().map(|key| Write::delete(key.as_str())));
            let shifted = order.iter().map(|index| index + stale.len());
            order = (0..stale.len()).chain(shifted).collect();
        }

        let version_steps = self.plan(&list, &order, now)?;

        let version_before = self.version;
        let mut new = Vec::new();
        for (write, step) in list.iter().zip(version_steps) {
            if step == 0 {
                continue;
            }
            self.version += u64::from(step);
            let key = Key::new(write.key);
            new.push(new_entry(key, write.value.map(Into::into), write.ttl, self.version, now));
        }

        // A batch counts changed keys, and the others count versions. The two differ if an expired
        // key is set again.
        let changed = match writes {
            Writes::Batch(_) => new.len() as u64,
            _ => self.version - version_before,
        };
        self.append_all(new, now);
        Ok(changed)
    }

    /// Checks each write against the rules that do not depend on the current state.
    fn check_writes(&self, writes: Writes<'_>, list: &[Write<'_>]) -> Result<(), WriteError> {
        if let Writes::Prefix(prefix, _) = writes {
            if prefix.starts_with(RESERVED_PREFIX) {
                return Err(WriteError::ReservedKey);
            }
            if let Some(write) = list.iter().find(|write| !write.key.starts_with(prefix)) {
                return Err(WriteError::OutsidePrefix { key: write.key.to_owned() });
            }
        }

        list.iter().try_for_each(|write| match write.value {
            Some(value) => self.check_set(write.key, value, write.ttl),
            None if write.key.starts_with(RESERVED_PREFIX) => Err(WriteError::ReservedKey),
            None => Ok(()),
        })
    }

    /// Returns the visible keys under `prefix` that are set, but not among the sorted `wanted`
    /// keys.
    fn stale_keys<'a>(&self, prefix: &str, wanted: impl Iterator<Item = &'a str>) -> Vec<Key> {
        // Both sequences are sorted, so one pass over `wanted` is enough.
        let mut wanted = wanted.map(str::as_bytes).peekable();
        let mut is_wanted = |key: &[u8]| {
            while wanted.next_if(|next| *next < key).is_some() {}
            wanted.peek() == Some(&key)
        };

        let entries = self.entries().by_key().iter_from(prefix);
        entries
            .take_while(|(key, _)| key.as_bytes().starts_with(prefix.as_bytes()))
            .filter(|(key, entry)| !entry.is_tombstone() && !is_wanted(key.as_bytes()))
            .filter(|(key, _)| !is_hidden(key.as_str(), prefix))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Returns by how much each write in `list` advances the version, without applying any.
    ///
    /// `order` holds the indexes of `list`, grouped by key, and ascending within each group. Fails
    /// if the resulting state would exceed the limits.
    fn plan(
        &self,
        list: &[Write<'_>],
        order: &[usize],
        now: Timestamp,
    ) -> Result<Vec<u8>, WriteError> {
        let mut version_steps = vec![0; list.len()];
        let mut growth = Growth::default();

        let key_of = |index: &usize| list.get(*index).map(|write| write.key);
        for same_key in order.chunk_by(|one, other| key_of(one) == key_of(other)) {
            let Some(key) = same_key.first().and_then(key_of) else { continue };
            let old = self.entries().get(key);

            // Replay the writes to this key.
            let mut contents = old.and_then(Contents::of_entry);
            let mut has_changed = false;
            for &index in same_key {
                let Some(write) = list.get(index) else { continue };
                let Some(step) = version_steps.get_mut(index) else { continue };

                let after = Contents::of_write(write, now);
                *step = versions_needed(contents, after, now);
                has_changed |= *step > 0;
                contents = after;
            }

            // A new key that is set and deleted again still takes room, for its tombstone.
            if old.is_some() || has_changed {
                growth.add(key, old, contents.map(|contents| contents.value.len()));
            }
        }

        self.check_growth(growth)?;
        Ok(version_steps)
    }
}
