//! Reads the rows of a database that may be damaged.

use std::fs::File;
use std::io::{self, ErrorKind, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

use rusqlite::{Connection, OpenFlags};

use super::{LOG, SELECT, SETTINGS, connect, convert, decode, is_damage, log};
use crate::state::files::{self, unless_missing, with_suffix};
use crate::state::row::Row;

/// How often a database is read before it counts as too busy.
const MAX_READS: usize = 5;

/// The result of reading all rows.
#[derive(Default)]
pub(in crate::state) struct Scan {
    /// The intact ones.
    pub(in crate::state) rows: Vec<Row>,
    /// Describes why there may be others.
    pub(in crate::state) damage: Option<String>,
    /// Identifies the files that were read, unless they are damaged or open in this process.
    pub(in crate::state) clean: Option<Stamp>,
}

/// Changes when any page of a database is overwritten, but not when its log merely grows.
#[derive(PartialEq, Eq)]
pub(in crate::state) struct Stamp {
    inode: u64,
    len: u64,
    modified: SystemTime,
    /// It gets new random bytes whenever the log starts over.
    log_header: Vec<u8>,
}

impl Stamp {
    /// `None` if there is no such file.
    pub(in crate::state) fn of(file: &Path) -> io::Result<Option<Stamp>> {
        let Some(found) = unless_missing(file.metadata())? else { return Ok(None) };

        let log_header = log::header(file)?;
        let (inode, len, modified) = (found.ino(), found.len(), found.modified()?);
        Ok(Some(Stamp { inode, len, modified, log_header }))
    }
}

/// Reads a database that this process has not opened. Changes no file, and takes no lock.
///
/// Fails with [`ErrorKind::ResourceBusy`] if another process keeps changing it.
pub(in crate::state) fn read(file: &Path) -> io::Result<Scan> {
    for _ in 0..MAX_READS {
        let before = Stamp::of(file)?;
        // SQLite would not say why it cannot open the file.
        let Some(handle) = open_plain(file)? else { continue };
        let scan = scan_twice_if_damaged(file, &handle, |rows| {
            scan_into(rows, &connect_read_only(file)?, file)
        });

        if Stamp::of(file)? == before {
            return scan
                .map(|scan| Scan { clean: before.filter(|_| scan.damage.is_none()), ..scan });
        }
    }
    Err(files::about(file, &io::Error::new(ErrorKind::ResourceBusy, "it keeps changing")))
}

/// SQLite reports EIO as corruption. So it is only damage if a plain read of the files succeeds, and
/// SQLite then fails again.
pub(super) fn scan_twice_if_damaged(
    file: &Path,
    handle: &File,
    scan_into: impl Fn(&mut Vec<Row>) -> io::Result<()>,
) -> io::Result<Scan> {
    let scan = || {
        let mut rows = Vec::new();
        match scan_into(&mut rows) {
            Ok(()) => Ok(Scan { rows, damage: None, clean: None }),
            Err(error) if is_damage(&error) => {
                rows.sort_by(|a, b| (a.kind, &a.key).cmp(&(b.kind, &b.key)));
                rows.dedup_by(|a, b| (a.kind, &a.key) == (b.kind, &b.key));
                let damage = Some(files::about(file, &error).to_string());
                Ok(Scan { rows, damage, clean: None })
            }
            Err(error) => Err(error),
        }
    };
    if let clean @ Scan { damage: None, .. } = scan()? {
        return Ok(clean);
    }

    let log = with_suffix(file, LOG);
    read_plain(file, handle)?;
    open_plain(&log)?.map_or(Ok(()), |handle| read_plain(&log, &handle))?;
    scan()
}

fn open_plain(path: &Path) -> io::Result<Option<File>> {
    unless_missing(File::open(path)).map_err(|error| files::about(path, &error))
}

fn read_plain(path: &Path, mut handle: &File) -> io::Result<()> {
    let read = handle.rewind().and_then(|()| io::copy(&mut handle, &mut io::sink()));
    read.map(drop).map_err(|error| files::about(path, &error))
}

/// Even a read-only connection would create the log and its index, which fails on a full disk.
fn connect_read_only(file: &Path) -> io::Result<Connection> {
    let (parameter, locking_mode) = match log::is_empty(file)? {
        true => ("immutable=1", "NORMAL"),
        // This keeps the index of the log in memory.
        false => ("vfs=unix-none", "EXCLUSIVE"),
    };

    let connection = connect(file, parameter, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let settings = format!("PRAGMA locking_mode = {locking_mode}; {SETTINGS}");
    connection.execute_batch(&settings).map_err(convert)?;
    Ok(connection)
}

/// Adds the intact rows. If it finds damage, it may add some of them twice.
pub(super) fn scan_into(
    rows: &mut Vec<Row>,
    connection: &Connection,
    file: &Path,
) -> io::Result<()> {
    let _snapshot = connection.unchecked_transaction().map_err(convert)?;
    let version = connection.pragma_query_value(None, "user_version", |row| row.get(0));
    files::check_version(file, version.map_err(convert)?)?;

    match scan_in_order(connection, "ASC", rows) {
        Ok(()) => check_integrity(connection),
        // A damaged page ends a scan, so the rows behind it are read from the other end.
        Err(error) if is_damage(&error) => scan_in_order(connection, "DESC", rows).and(Err(error)),
        Err(error) => Err(error),
    }
}

fn scan_in_order(connection: &Connection, order: &str, intact: &mut Vec<Row>) -> io::Result<()> {
    let query = format!("{SELECT} ORDER BY rowid {order}");
    let mut statement = connection.prepare(&query).map_err(convert)?;
    let mut damaged = 0;
    for row in statement.query_map([], |columns| Ok(decode(columns))).map_err(convert)? {
        match row.map_err(convert)? {
            Some(row) => intact.push(row),
            None => damaged += 1,
        }
    }
    if damaged == 0 { Ok(()) } else { Err(damage(format!("wrong checksums: {damaged}"))) }
}

fn damage(text: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text.into())
}

/// Finds what the checksums cannot, such as a wrong index, which would misdirect later writes.
fn check_integrity(connection: &Connection) -> io::Result<()> {
    let verdict = connection.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0));
    let verdict: String = verdict.map_err(convert)?;
    if verdict == "ok" { Ok(()) } else { Err(damage(verdict.replace('\n', " "))) }
}
