//! An atomic change of the node's keys, by a client that is no holder.

use std::collections::BTreeMap;
use std::time::Duration;

use chitchat::__internal::check_entry;
use chitchat::{Batch, ChitchatHandle, Error};

use crate::key_store::{KeyStore, KeyWrite};

/// A key with less time to live is probably renewed by a program that may not survive a restart.
const MIN_STORED_TTL: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(crate) struct Change {
    /// `None` deletes a key.
    values: BTreeMap<String, Option<String>>,
    ttl: Option<Duration>,
    is_single: bool,
}

/// What the node has done with a [`Change`].
pub(crate) struct Applied {
    /// How many keys have changed.
    pub(crate) count: u64,
    /// The version of a [single](Change::single) change, unless it had no effect.
    pub(crate) version: Option<u64>,
}

impl Change {
    /// A `ttl` also delays a deletion.
    pub(crate) fn single(key: String, value: Option<String>, ttl: Option<Duration>) -> Change {
        Change { values: BTreeMap::from([(key, value)]), ttl, is_single: true }
    }

    /// A `ttl` applies only to the keys that are set.
    pub(crate) fn batch(values: BTreeMap<String, Option<String>>, ttl: Option<Duration>) -> Change {
        Change { values, ttl, is_single: false }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.values.keys()
    }

    pub(super) fn names(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    /// The size of its keys and values, in bytes.
    pub(super) fn size(&self) -> usize {
        let sizes = self.values.iter();
        sizes.map(|(key, value)| key.len() + value.as_ref().map_or(0, String::len)).sum()
    }

    /// Returns what a store has to know of each key.
    pub(super) fn writes(&self) -> impl Iterator<Item = (&str, KeyWrite<'_>)> {
        self.values.iter().map(|(key, value)| match (value, self.ttl) {
            (Some(value), None) => (&**key, KeyWrite::Set(value)),
            (Some(_), Some(_)) => (&**key, KeyWrite::Temporary),
            (None, _) => (&**key, KeyWrite::Delete),
        })
    }

    /// Fails if the node would reject a key or a value in any state.
    pub(super) fn check_sizes(&self, node: &ChitchatHandle) -> Result<(), Error> {
        let mut set = self.values.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
        set.try_for_each(|(key, value)| check_entry(node, key, value))
    }

    pub(super) fn apply(&self, node: &ChitchatHandle) -> Result<Applied, Error> {
        let Some((key, value)) = self.values.first_key_value().filter(|_| self.is_single) else {
            return Ok(Applied { count: node.apply_batch(&self.to_batch())?, version: None });
        };

        let version = match (value, self.ttl) {
            (Some(value), Some(ttl)) => node.set_with_ttl(key, value, ttl),
            (Some(value), None) => node.set(key, value),
            (None, Some(ttl)) => node.delete_after_ttl(key, ttl),
            (None, None) => node.delete(key),
        }?;
        Ok(Applied { count: version.is_some().into(), version })
    }

    /// Tells the store that the node has applied this change.
    pub(super) fn report(&self, node: &ChitchatHandle, store: &dyn KeyStore) {
        for (key, value) in &self.values {
            match (value, self.ttl) {
                (Some(value), Some(ttl)) if ttl >= MIN_STORED_TTL => {
                    store.record_change(key, Some((value, ttl)));
                }
                (None, Some(ttl)) if self.is_single => {
                    store.record_change(key, node.get(key).as_deref().map(|value| (value, ttl)));
                }
                _ => store.record_change(key, None),
            }
        }
    }

    fn to_batch(&self) -> Batch {
        let mut batch = Batch::new();
        for (key, value) in &self.values {
            match (value, self.ttl) {
                (Some(value), Some(ttl)) => batch.set_with_ttl(key, value, ttl),
                (Some(value), None) => batch.set(key, value),
                (None, _) => batch.delete(key),
            };
        }
        batch
    }
}
