//! Replaces and moves a database.
//!
//! It is never repaired or converted in place. Its *replacement* is written next to it, and counts
//! from the moment that it gets its name, so a kill at any point leaves one complete set of rows.

use std::path::Path;
use std::{fs, io};

use rusqlite::OpenFlags;

use super::{
    DRAFT, Database, ERASED, FILE, LOG, LOG_INDEX, REPLACEMENT, SCHEMA, SETTINGS, connect, convert,
    is_damage, log, put, read,
};
use crate::state::files::{self, VERSION, unless_missing, with_suffix};
use crate::state::row::Row;

/// Writes a replacement with these rows, and waits for the disk.
pub(in crate::state) fn write_replacement(folder: &Path, rows: &[Row]) -> io::Result<()> {
    let draft = folder.join(DRAFT);
    if let Err(error) = write_draft(&draft, rows) {
        // The disk may be full.
        let _ = fs::remove_file(&draft);
        return Err(error);
    }

    fs::rename(draft, folder.join(REPLACEMENT))?;
    files::sync(folder)
}

fn write_draft(draft: &Path, rows: &[Row]) -> io::Result<()> {
    let file = files::private_file().truncate(true).open(draft)?;
    let connection = connect(draft, "", OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    let fill = || {
        connection.execute_batch(&format!(
            "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA secure_delete = ON; \
             {SETTINGS}; BEGIN; {SCHEMA}; PRAGMA user_version = {VERSION}; \
             PRAGMA application_id = {ERASED}"
        ))?;
        rows.iter().try_for_each(|row| put(&connection, row))?;
        connection.execute_batch("COMMIT; PRAGMA journal_mode = WAL")
    };
    fill().map_err(convert)?;

    drop(connection);
    file.sync_all()
}

/// Makes the replacement the database, and sets a previous one aside.
pub(in crate::state) fn install_replacement(folder: &Path) -> io::Result<()> {
    let file = folder.join(FILE);
    set_aside(&file)?;
    fs::rename(folder.join(REPLACEMENT), file)?;
    files::sync(folder)
}

/// Also removes a log without a database, which SQLite would apply to the next one.
pub(in crate::state) fn set_aside(file: &Path) -> io::Result<()> {
    let aside_log = with_suffix(&files::aside_name(file)?, LOG);
    unless_missing(fs::remove_file(with_suffix(file, LOG_INDEX)))?;
    unless_missing(fs::rename(with_suffix(file, LOG), aside_log))?;
    files::set_aside(file)
}

/// Empties the log, so that the files can be moved one by one.
pub(in crate::state) fn make_movable(folder: &Path) -> io::Result<()> {
    let file = folder.join(FILE);
    if !files::exists(&file)? || log::is_empty(&file)? {
        return Ok(());
    }
    match Database::open(folder).and_then(|database| database.checkpoint()) {
        Err(error) if is_damage(&error) => read(&file)?.damage.map(drop).ok_or(error),
        outcome => outcome,
    }
}
