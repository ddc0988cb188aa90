//! Tracks the rows of keys with a time to live, which follow the node in the background.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime};

use super::row::{Edit, Kind, Row};

/// Longer times could overflow an [`Instant`].
const MAX_TIME_LEFT: Duration = Duration::from_hours(100 * 365 * 24);

#[derive(Default)]
pub(super) struct Expiring {
    /// The keys that have a row, and when it is to be removed.
    deadlines: HashMap<String, Instant>,
    /// The row that a key should have instead, if any. It stays here while it is being written.
    unwritten: HashMap<String, Option<Row>>,
}

impl Expiring {
    pub(super) fn has_row(&self, key: &str) -> bool {
        self.deadlines.contains_key(key)
    }

    /// Whether a key has a row that a start would restore.
    pub(super) fn has_value(&self, key: &str) -> bool {
        self.deadlines.get(key).is_some_and(|deadline| *deadline > Instant::now())
    }

    /// Whether a key has a row, or is about to get one.
    pub(super) fn may_have_row(&self, key: &str) -> bool {
        self.has_row(key) || self.unwritten.contains_key(key)
    }

    pub(super) fn unwritten_count(&self) -> usize {
        self.unwritten.len()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.values().copied().min()
    }

    /// Records the row that a key should have. Returns whether that needs a write.
    pub(super) fn change(&mut self, key: &str, row: Option<Row>) -> bool {
        let needs_write = row.is_some() || self.may_have_row(key);
        if needs_write {
            self.unwritten.insert(key.to_owned(), row);
        }
        needs_write
    }

    /// Returns the edits that are due. No earlier ones may be in progress.
    pub(super) fn edits(&mut self) -> Vec<Edit> {
        let now = Instant::now();
        for (key, _) in self.deadlines.iter().filter(|(_, deadline)| **deadline <= now) {
            self.unwritten.entry(key.clone()).or_insert(None);
        }
        self.unwritten.retain(|key, row| {
            row.take_if(|row| time_left(row).is_zero());
            row.is_some() || self.deadlines.contains_key(key)
        });

        let edit = |(key, row): (&String, &Option<Row>)| match row {
            Some(row) => Edit::Put(row.clone()),
            None => Edit::Remove(Kind::Expiring, key.clone()),
        };
        self.unwritten.iter().map(edit).collect()
    }

    /// Records a row of the database. One that the configuration has outdated is removed next.
    pub(super) fn record(&mut self, row: &Row, is_current: bool) {
        let left = if is_current { time_left(row).min(MAX_TIME_LEFT) } else { Duration::ZERO };
        self.deadlines.insert(row.key.clone(), Instant::now() + left);
        self.record_written(&row.key, Some(row));
    }

    pub(super) fn record_removal(&mut self, key: &str) {
        self.deadlines.remove(key);
        self.record_written(key, None);
    }

    /// Forgets the rows of the database, but not those that are still to be written.
    pub(super) fn clear_rows(&mut self) {
        self.deadlines.clear();
    }

    fn record_written(&mut self, key: &str, row: Option<&Row>) {
        if self.unwritten.get(key).is_some_and(|wanted| wanted.as_ref() == row) {
            self.unwritten.remove(key);
        }
    }
}

fn time_left(row: &Row) -> Duration {
    row.expiry.and_then(|expiry| expiry.time_left(SystemTime::now())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::state::row::Expiry;

    fn row(value: &str) -> Row {
        let expiry = Some(Expiry::new(Duration::from_hours(1), SystemTime::now()));
        Row { expiry, ..Row::new(Kind::Expiring, "k", Some(value.to_owned())) }
    }

    #[test]
    fn a_change_during_a_write_is_written_next() {
        let (mut expiring, old, new) = (Expiring::default(), row("old"), row("new"));
        expiring.change("k", Some(old.clone()));

        expiring.change("k", Some(new.clone()));
        expiring.record(&old, true);
        assert_matches!(&expiring.edits()[..], [Edit::Put(row)] if *row == new);

        expiring.change("k", None);
        expiring.record(&new, true);
        assert_matches!(expiring.edits()[..], [Edit::Remove(..)]);

        expiring.record_removal("k");
        assert!(expiring.edits().is_empty() && !expiring.may_have_row("k"));
    }
}
