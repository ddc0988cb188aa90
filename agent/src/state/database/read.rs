//! Reads the rows of a database that may be damaged.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;

use rusqlite::{Connection, OpenFlags};

use super::{
    LOG, LOG_INDEX, SELECT, SETTINGS, connect, convert, decode, has_logged_commits, is_damage,
};
use crate::state::files::{self, with_suffix};
use crate::state::row::{Kind, Row};

fn damage(text: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text.into())
}

/// Whether an agent may be writing while the rows are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::state) enum Sharing {
    Exclusive,
    Shared,
}

/// Returns the intact rows, and describes the damage if there are others. Changes no file.
pub(in crate::state) fn read(
    file: &Path,
    sharing: Sharing,
) -> io::Result<(Vec<Row>, Option<String>)> {
    let mut rows = BTreeMap::new();
    let outcome = connect_read_only(file, sharing).and_then(|connection| {
        let version = connection.pragma_query_value(None, "user_version", |row| row.get(0));
        files::check_version(file, version.map_err(convert)?)?;

        // A damaged page ends a scan, so the rows behind it are read from the other end.
        scan(&connection, "ASC", &mut rows)
            .or_else(|error| scan(&connection, "DESC", &mut rows).and(Err(error)))?;
        check_integrity(&connection)
    });

    let damage = match outcome {
        Ok(()) => None,
        Err(error) if is_damage(&error) => Some(files::about(file, &error).to_string()),
        Err(error) => return Err(error),
    };
    Ok((rows.into_values().collect(), damage))
}

/// Even a read-only connection would create the log and its index, which fails on a full disk.
fn connect_read_only(file: &Path, sharing: Sharing) -> io::Result<Connection> {
    // SQLite would not say why it cannot open a file.
    let log = with_suffix(file, LOG);
    for path in [file, &log].into_iter().filter(|path| path.exists()) {
        let access = rustix::fs::access(path, rustix::fs::Access::READ_OK);
        access.map_err(|error| files::about(path, &error.into()))?;
    }

    let may_have_writer = sharing == Sharing::Shared && with_suffix(file, LOG_INDEX).exists();
    let (parameter, locking_mode) = match (has_logged_commits(file), may_have_writer) {
        (false, _) => ("immutable=1", "NORMAL"),
        (true, true) => ("readonly_shm=1", "NORMAL"),
        // This keeps the index of the log in memory.
        (true, false) => ("vfs=unix-none", "EXCLUSIVE"),
    };

    let connection = connect(file, parameter, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let settings = format!("PRAGMA locking_mode = {locking_mode}; {SETTINGS}; BEGIN");
    connection.execute_batch(&settings).map_err(convert)?;
    Ok(connection)
}

fn scan(
    connection: &Connection,
    order: &str,
    intact: &mut BTreeMap<(Kind, String), Row>,
) -> io::Result<()> {
    let query = format!("{SELECT} ORDER BY rowid {order}");
    let mut statement = connection.prepare(&query).map_err(convert)?;
    let mut damaged = 0;
    for row in statement.query_map([], |columns| Ok(decode(columns))).map_err(convert)? {
        match row.map_err(convert)? {
            Some(row) => drop(intact.insert((row.kind, row.key.clone()), row)),
            None => damaged += 1,
        }
    }
    if damaged == 0 { Ok(()) } else { Err(damage(format!("wrong checksums: {damaged}"))) }
}

/// Finds what the checksums cannot, such as a wrong index, which would misdirect later writes.
fn check_integrity(connection: &Connection) -> io::Result<()> {
    let verdict = connection.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0));
    let verdict: String = verdict.map_err(convert)?;
    if verdict == "ok" { Ok(()) } else { Err(damage(verdict.replace('\n', " "))) }
}
