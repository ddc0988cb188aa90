//! Reads a node's rows from a directory in any condition, and prepares the directory for writing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::database::{self, Database, Scan, Stamp};
use super::owner::{Claim, Owner};
use super::row::{KeyValues, Kind, Row};
use super::{files, format_1};

/// The files that have the rows.
enum Source {
    Nothing,
    Format1(BTreeMap<String, PathBuf>),
    Replacement(PathBuf),
    Database(PathBuf),
}

impl Source {
    fn find(claim: &Claim) -> io::Result<Source> {
        let folders = claim.folders();
        let find = |name| files::first_existing(folders.iter().map(|it| it.join(name)));
        let old_files = format_1::find(&folders)?;

        // An import counts once the owner has the new format. Old files next to a database were put
        // there later, by a rollback or an operator.
        let replacement = find(database::REPLACEMENT)?.filter(|_| !claim.has_format_1());
        let is_format_1 = claim.has_format_1() || !old_files.is_empty();
        Ok(match (replacement, find(database::FILE)?) {
            (Some(file), _) => Source::Replacement(file),
            _ if is_format_1 => Source::Format1(old_files),
            (None, Some(file)) => Source::Database(file),
            (None, None) => Source::Nothing,
        })
    }

    fn read(&self, open: Option<&Database>) -> io::Result<Contents> {
        let Scan { rows, damage, clean } = match (self, open) {
            (Source::Nothing, _) => Scan::default(),
            (Source::Format1(old_files), _) => {
                let (rows, damage) = format_1::read(old_files.clone())?;
                return Ok(Contents { rows, damage, clean: None });
            }
            (Source::Replacement(file) | Source::Database(file), Some(open)) => open.read(file)?,
            (Source::Replacement(file) | Source::Database(file), None) => database::read(file)?,
        };
        Ok(Contents { rows, damage: Vec::from_iter(damage), clean })
    }
}

#[derive(Default)]
pub(super) struct Contents {
    /// If a key occurs twice, the later row wins.
    pub(super) rows: Vec<Row>,
    /// Describes what could not be read.
    pub(super) damage: Vec<String>,
    /// Identifies the database, if it was read without any damage.
    pub(super) clean: Option<Stamp>,
}

impl Contents {
    /// Changes nothing, so it also works on a disk that is full or read-only.
    ///
    /// `open` is the database that this process has open, if any.
    pub(super) fn read(claim: &Claim, open: Option<&Database>) -> io::Result<Contents> {
        Source::find(claim)?.read(open)
    }
}

/// Makes a locked directory this node's, with a sound database. Returns the rows of that, unless it
/// is still the `known` one.
///
/// The values of the `rejected` keys stay in the files that are set aside.
pub(super) fn prepare(
    folder: &Path,
    own: &Owner,
    configured: &KeyValues,
    rejected: &BTreeSet<String>,
    known: Option<&Stamp>,
) -> io::Result<Option<Vec<Row>>> {
    Claim::read(folder, own)?.carry_out(own)?;
    let claim = Claim::read(folder, own)?;
    let source = Source::find(&claim)?;

    let is_known = match (&source, known) {
        (Source::Database(file), Some(_)) => Stamp::of(file)?.as_ref() == known,
        _ => false,
    };
    let contents = if is_known && rejected.is_empty() { None } else { Some(source.read(None)?) };
    let (mut rows, damage) = contents.map(|it| (it.rows, it.damage)).unzip();

    let is_rejected =
        |row: &Row| row.kind != Kind::Peer && row.value.is_some() && rejected.contains(&row.key);
    let needs_replacement = !matches!(source, Source::Database(_))
        || damage.is_some_and(|damage| !damage.is_empty())
        || rows.iter().flatten().any(is_rejected);

    if let Source::Format1(_) = source {
        format_1::clear_archive(folder)?;
    }
    if let Some(rows) = rows.as_mut().filter(|_| needs_replacement) {
        rows.retain(|row| row.is_current(configured) && !is_rejected(row));
        database::write_replacement(folder, rows)?;
    }
    if needs_replacement {
        // An import counts from here on.
        own.write(folder)?;
        format_1::archive(folder)?;
        database::install_replacement(folder)?;
    }
    Ok(rows)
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
