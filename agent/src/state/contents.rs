//! Reads a node's rows from a directory in any condition, and prepares the directory for writing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::SystemTime;

use super::database::{self, Database, Scan};
use super::owner::{Claim, Owner};
use super::row::{Edit, KeyValues, Kind, Row};
use super::{files, format_1};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Source {
    #[default]
    Nothing,
    Format1,
    Replacement,
    Database,
}

#[derive(Default)]
pub(super) struct Contents {
    /// If a key occurs twice, the later row wins.
    pub(super) rows: Vec<Row>,
    /// Describes what could not be read.
    pub(super) damage: Vec<String>,
    source: Source,
}

impl Contents {
    /// Changes nothing, so it also works on a disk that is full or read-only.
    ///
    /// `open` is the database that this process has open, if any.
    pub(super) fn read(claim: &Claim, open: Option<&Database>) -> io::Result<Contents> {
        let folders = claim.folders();
        let find = |name| files::first_existing(folders.iter().map(|it| it.join(name)));
        let old_files = format_1::find(&folders)?;

        // An import counts once the owner has the new format. Old files next to a database were put
        // there later, by a rollback or an operator.
        let replacement = find(database::REPLACEMENT)?.filter(|_| !claim.has_format_1());
        let is_format_1 = claim.has_format_1() || !old_files.is_empty();
        let (source, file) = match (replacement, find(database::FILE)?) {
            (Some(file), _) => (Source::Replacement, file),
            _ if is_format_1 => {
                let (rows, damage) = format_1::read(old_files)?;
                return Ok(Contents { rows, damage, source: Source::Format1 });
            }
            (None, Some(file)) => (Source::Database, file),
            (None, None) => return Ok(Contents::default()),
        };

        let Scan { rows, damage } = match open {
            Some(open) => open.read(&file)?,
            None => database::read(&file)?,
        };
        Ok(Contents { rows, damage: Vec::from_iter(damage), source })
    }
}

/// Makes a locked directory this node's, with a sound database. Returns that, and its rows.
///
/// It drops the rows that are outdated. The values of the `rejected` keys stay in the files that are
/// set aside.
pub(super) fn prepare(
    folder: &Path,
    own: &Owner,
    configured: &KeyValues,
    rejected: &BTreeSet<String>,
) -> io::Result<(Database, Vec<Row>)> {
    Claim::read(folder, own)?.carry_out(own)?;
    let claim = Claim::read(folder, own)?;
    let Contents { rows, damage, source } = Contents::read(&claim, None)?;

    let is_rejected =
        |row: &Row| row.kind != Kind::Peer && row.value.is_some() && rejected.contains(&row.key);
    let needs_replacement =
        source != Source::Database || !damage.is_empty() || rows.iter().any(is_rejected);
    let (kept, dropped): (Vec<_>, Vec<_>) =
        rows.into_iter().partition(|row| row.is_current(configured) && !is_rejected(row));

    if source == Source::Format1 {
        format_1::clear_archive(folder)?;
    }
    if needs_replacement {
        database::write_replacement(folder, &kept)?;
    }
    if claim.has_format_1() {
        format_1::archive_owner(folder)?;
    }
    if claim.named() != Some(own) || claim.has_format_1() {
        own.write(folder)?;
    }
    if needs_replacement {
        format_1::archive(folder)?;
        database::install_replacement(folder)?;
    }

    let database = Database::open(folder)?;
    let removals = dropped.into_iter().filter(|_| !needs_replacement);
    let removals = removals.map(|row| Edit::Remove(row.kind, row.key));
    // A killed agent may have left a commit that is not on the disk yet.
    database.commit(&Vec::from_iter(removals.chain([Edit::Touch])))?;
    Ok((database, kept))
}

/// Returns the rows that override the configuration, by key.
pub(super) fn overrides<'a>(
    rows: &'a [Row],
    configured: &KeyValues,
    now: SystemTime,
) -> BTreeMap<&'a str, &'a Row> {
    let is_live = |row: &&Row| row.expiry.is_none_or(|expiry| expiry.time_left(now).is_some());
    let keys = rows.iter().filter(|row| row.kind != Kind::Peer && row.is_current(configured));
    let mut current: Vec<_> = keys.filter(is_live).collect();

    // A deletion outlasts a temporary value, whereas a lasting value can only have come later.
    current.sort_by_key(|row| (row.value.is_some(), row.kind == Kind::Key));
    current.into_iter().map(|row| (&*row.key, row)).collect()
}
