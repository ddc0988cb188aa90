//! Many writes at once: they are sorted, compared with the state, and merged in one walk.

use std::time::Duration;

use super::{OwnLog, deadline_of, new_entry};
use crate::error::WriteError;
use crate::log::batch::Batch;
use crate::log::hidden::is_hidden;
use crate::log::reserved::RESERVED_PREFIX;
use crate::log::store::key::{Key, sorted_order};
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

/// Writes that take effect together. Not part of the API.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Writes<'a> {
    /// See [`Node::set_many`](crate::Node::set_many).
    Many(&'a [(String, String)]),
    /// See [`Node::replace_prefix`](crate::Node::replace_prefix).
    Prefix(&'a str, &'a [(String, String)]),
    /// See [`Node::apply_batch`](crate::Node::apply_batch).
    Batch(&'a Batch),
    /// Keys in the order of writing, each with its value, or `None` to delete it, and its time to
    /// live. Each write that changes its key takes a version, even if a later one replaces it.
    List(&'a [(String, Option<String>, Option<Duration>)]),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Write<'a> {
    pub(super) key: &'a str,
    /// `None` deletes the key.
    pub(super) value: Option<&'a str>,
    ttl: Option<Duration>,
}

impl<'a> Writes<'a> {
    /// The written keys, without the deletions that a prefix implies.
    pub fn keys(self) -> impl Iterator<Item = &'a str> {
        self.list().into_iter().map(|write| write.key)
    }

    /// The writes in the order of their versions, without the deletions that a prefix implies.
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
                .map(|(key, value, ttl)| Write { key, value: value.as_deref(), ttl: *ttl })
                .collect(),
        }
    }
}

impl<'a> Write<'a> {
    fn delete(key: &'a str) -> Write<'a> {
        Write { key, value: None, ttl: None }
    }
}

/// A value and its deadline, or `None` for a key that is not set.
type KeyState<'a> = Option<(&'a str, Timestamp)>;

fn key_state(entry: Option<&VersionedValue>) -> KeyState<'_> {
    entry.and_then(|entry| Some((&**entry.stored()?, entry.raw_deadline())))
}

/// How many versions a write takes.
fn versions_needed(before: KeyState<'_>, after: KeyState<'_>, now: Timestamp) -> u8 {
    match (before, after) {
        // An expired key is deleted before it is set again.
        (Some((_, deadline)), Some(_)) if deadline <= now => 2,
        _ => u8::from(before != after),
    }
}

impl OwnLog {
    /// Applies writes to user keys. If a key occurs twice, the last one counts. Everything is checked
    /// before anything changes. Returns the number of changes.
    pub(crate) fn write_all(
        &mut self,
        writes: Writes<'_>,
        now: Timestamp,
    ) -> Result<u64, WriteError> {
        let mut list = writes.list();
        self.check_writes(writes, &list)?;
        let mut order = sorted_order(&list, |write| write.key.as_bytes());
        let stale;
        if let Writes::Prefix(prefix, _) = writes {
            stale = self.stale_keys(prefix, order.iter().filter_map(|at| Some(list.get(*at)?.key)));
            // The implied deletions come first. No other write has their keys.
            list.splice(..0, stale.iter().map(|key| Write::delete(key.as_str())));
            order = (0..stale.len()).chain(order.iter().map(|at| at + stale.len())).collect();
        }
        let versions = self.plan(&list, &order, now)?;
        let (before, mut new) = (self.version, Vec::new());
        for (write, versions) in list.iter().zip(versions).filter(|(_, versions)| *versions > 0) {
            self.version += u64::from(versions);
            let (key, value) = (Key::new(write.key), write.value.map(Into::into));
            new.push(new_entry(key, value, write.ttl, self.version, now));
        }
        let changed = if matches!(writes, Writes::Batch(_)) {
            new.len() as u64
        } else {
            self.version - before
        };
        self.append_all(new, now);
        Ok(changed)
    }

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

    /// The user keys with this prefix that are set, except the `wanted` ones, which are sorted.
    fn stale_keys<'a>(&self, prefix: &str, wanted: impl Iterator<Item = &'a str>) -> Vec<Key> {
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

    /// Returns how many versions each write takes, or an error if the result would exceed the
    /// limits. `order` has the indexes of `list`, sorted by key.
    fn plan(
        &self,
        list: &[Write<'_>],
        order: &[usize],
        now: Timestamp,
    ) -> Result<Vec<u8>, WriteError> {
        let mut versions = vec![0; list.len()];
        let mut growth = super::Growth::default();
        let key_of = |at: &usize| list.get(*at).map(|write| write.key);
        for same_key in order.chunk_by(|one, other| key_of(one) == key_of(other)) {
            let Some(key) = same_key.first().and_then(key_of) else { continue };
            let old = self.entries().get(key);
            let mut value = key_state(old);
            for at in same_key {
                let (Some(write), Some(versions)) = (list.get(*at), versions.get_mut(*at)) else {
                    continue;
                };
                let after = write.value.map(|value| (value, deadline_of(write.ttl, now)));
                *versions = versions_needed(value, after, now);
                value = after;
            }
            // A key that is set and deleted again leaves a tombstone.
            if old.is_some() || same_key.iter().any(|at| versions.get(*at) > Some(&0)) {
                growth.add(key, old, value.map_or(0, |(value, _)| value.len()));
            }
        }
        self.check_growth(growth)?;
        Ok(versions)
    }
}
