//! What the store keeps in memory about its rows, so that it can answer without the disk.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use chitchat_admin::KeyWrite;

use super::expiring::Expiring;
use super::row::{Edit, KeyValues, Kind, Row};

#[derive(Default)]
pub(super) struct Index {
    pub(super) configured: KeyValues,
    /// The keys that have a row of [`Kind::Key`].
    pub(super) stored: HashMap<String, Stored>,
    pub(super) expiring: Expiring,
    /// The error of the last attempt to write.
    pub(super) fault: Option<String>,
    /// Why the last probe could not create a file, which a write to the open database never tries.
    pub(super) folder_fault: Option<String>,
    /// Why other programs cannot read the database, although writes may succeed.
    pub(super) sharing_fault: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stored {
    /// It outlasts a temporary value, which must not bring the configured one back.
    Deletion,
    Value,
    /// A row that no longer counts, and is still to be removed or replaced.
    Outdated,
}

impl Index {
    /// Replaces all that is known about the rows.
    pub(super) fn reset(&mut self, rows: &[Row]) {
        self.stored.clear();
        self.expiring.clear_rows();
        rows.iter().for_each(|row| self.record(row));
    }

    fn record(&mut self, row: &Row) {
        match row.kind {
            Kind::Key => {
                let stored = match (row.is_current(&self.configured), &row.value) {
                    (false, _) => Stored::Outdated,
                    (true, Some(_)) => Stored::Value,
                    (true, None) => Stored::Deletion,
                };
                self.stored.insert(row.key.clone(), stored);
            }
            Kind::Expiring => self.expiring.record(row, row.is_current(&self.configured)),
            Kind::Peer => {}
        }
    }

    pub(super) fn record_edits(&mut self, edits: &[Edit]) {
        for edit in edits {
            match edit {
                Edit::Put(row) => self.record(row),
                Edit::Remove(Kind::Key, key) => drop(self.stored.remove(key)),
                Edit::Remove(Kind::Expiring, key) => self.expiring.record_removal(key),
                Edit::Remove(Kind::Peer, _) | Edit::RemoveAll(_) | Edit::Touch => {}
            }
        }
    }

    pub(super) fn has_row(&self, key: &str) -> bool {
        self.stored.contains_key(key) || self.expiring.has_row(key)
    }

    /// Returns the keys whose rows the configuration has outdated.
    pub(super) fn outdated(&self) -> Vec<String> {
        let outdated = self.stored.iter().filter(|(_, stored)| **stored == Stored::Outdated);
        outdated.map(|(key, _)| key.clone()).collect()
    }

    /// Whether a write has to be committed before it is applied.
    pub(super) fn needs_commit(&self, key: &str, write: KeyWrite<'_>) -> bool {
        match write {
            KeyWrite::Set(_) => true,
            KeyWrite::Delete => {
                self.stored.contains_key(key)
                    || self.configured.contains_key(key)
                    || self.expiring.has_row(key)
            }
            KeyWrite::Temporary => self.stored.get(key).is_some_and(|it| *it != Stored::Deletion),
        }
    }

    fn is_deletion(&self, row: &Row) -> bool {
        row.value.is_none() && row.is_current(&self.configured)
    }

    pub(super) fn row(&self, kind: Kind, key: &str, value: Option<String>) -> Row {
        Row { configured: self.configured.get(key).cloned(), ..Row::new(kind, key, value) }
    }

    /// Returns the keys whose rows of [`Kind::Expiring`] must not outlast the commit of `writes`.
    pub(super) fn ended_expiring<'a>(
        &self,
        writes: &[(&'a str, KeyWrite<'_>)],
    ) -> BTreeSet<&'a str> {
        let lasting = writes.iter().filter(|(_, write)| *write != KeyWrite::Temporary);
        lasting.map(|(key, _)| *key).filter(|key| self.expiring.has_row(key)).collect()
    }

    /// Returns the edits that give `keys` the effect of `writes` on their `previous` rows.
    pub(super) fn edits<'a>(
        &self,
        keys: &BTreeSet<&'a str>,
        previous: &BTreeMap<&'a str, Row>,
        writes: impl Iterator<Item = &'a (&'a str, KeyWrite<'a>)>,
    ) -> Vec<Edit> {
        let mut rows = previous.clone();
        for &(key, write) in writes {
            let row = match write {
                KeyWrite::Set(value) => Some(self.row(Kind::Key, key, Some(value.to_owned()))),
                KeyWrite::Delete => {
                    Some(self.row(Kind::Key, key, None)).filter(|it| it.configured.is_some())
                }
                KeyWrite::Temporary => rows.remove(key).filter(|row| self.is_deletion(row)),
            };
            match row {
                Some(row) => rows.insert(key, row),
                None => rows.remove(key),
            };
        }

        let removal = |key: &str| Edit::Remove(Kind::Key, key.to_owned());
        keys.iter().map(|key| rows.remove(key).map_or_else(|| removal(key), Edit::Put)).collect()
    }
}
