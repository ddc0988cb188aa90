//! The SQLite file that holds the rows.
//!
//! It is never repaired or converted in place. Its *replacement* is written next to it, and counts
//! from the moment that it gets its name, so a kill at any point leaves one complete set of rows.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension as _, params};

use super::files::{self, VERSION, unless_missing, with_suffix};
use super::row::{Edit, Expiry, Kind, Row};

pub(super) const FILE: &str = "state.db";
pub(super) const REPLACEMENT: &str = "state.db.new";
const DRAFT: &str = "state.db.tmp";
/// The suffixes of the write-ahead log and of its index.
const LOG: &str = "-wal";
const LOG_INDEX: &str = "-shm";
const LOG_HEADER_LEN: u64 = 32;

const SCHEMA: &str = "CREATE TABLE entries (kind TEXT NOT NULL, key TEXT NOT NULL, value TEXT, \
    configured TEXT, stored_at_ms INTEGER, ttl_ms INTEGER, checksum BLOB NOT NULL, \
    PRIMARY KEY (kind, key))";
const SELECT: &str =
    "SELECT kind, key, value, configured, stored_at_ms, ttl_ms, checksum FROM entries";
const PUT: &str = "INSERT INTO entries VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7) ON CONFLICT DO UPDATE \
    SET value = ?3, configured = ?4, stored_at_ms = ?5, ttl_ms = ?6, checksum = ?7";
/// The node has all values in memory, so a cache of 256 KiB is enough.
const SETTINGS: &str = "PRAGMA cache_size = -256; PRAGMA temp_store = MEMORY";

/// Whether a file belongs to the database.
pub(super) fn is_part(name: &str) -> bool {
    name == REPLACEMENT
        || name.strip_prefix(FILE).is_some_and(|it| ["", LOG, LOG_INDEX].contains(&it))
}

/// Whether an error of this module is due to the content of a file.
pub(super) fn is_damage(error: &io::Error) -> bool {
    error.kind() == ErrorKind::InvalidData
}

fn convert(error: rusqlite::Error) -> io::Error {
    let kind = match error.sqlite_error_code() {
        // The statements are fixed, so the generic error means that the schema is not ours.
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase | ErrorCode::Unknown) | None => {
            ErrorKind::InvalidData
        }
        Some(_) => ErrorKind::Other,
    };
    io::Error::new(kind, error.to_string())
}

fn damage(text: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text.into())
}

/// Whether an agent may be writing while the rows are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sharing {
    Exclusive,
    Shared,
}

/// Returns the intact rows, and describes the damage if there are others. Changes no file.
pub(super) fn read(file: &Path, sharing: Sharing) -> io::Result<(Vec<Row>, Option<String>)> {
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

fn has_logged_commits(file: &Path) -> bool {
    with_suffix(file, LOG).metadata().is_ok_and(|log| log.len() > LOG_HEADER_LEN)
}

fn connect(file: &Path, parameter: &str, flags: OpenFlags) -> io::Result<Connection> {
    let path = percent_encode(file.as_os_str().as_bytes(), NON_ALPHANUMERIC);
    let flags = flags | OpenFlags::SQLITE_OPEN_URI | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection =
        Connection::open_with_flags(format!("file:{path}?{parameter}"), flags).map_err(convert)?;

    // Closing must neither change a file nor wait for the disk.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true).map_err(convert)?;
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

/// `None` if the row is damaged.
fn decode(columns: &rusqlite::Row<'_>) -> Option<Row> {
    let times = Option::zip(columns.get(4).ok()?, columns.get(5).ok()?);
    let row = Row {
        kind: Kind::parse(columns.get_ref(0).ok()?.as_str().ok()?)?,
        key: columns.get(1).ok()?,
        value: columns.get(2).ok()?,
        configured: columns.get(3).ok()?,
        expiry: times.map(|(stored_at_ms, ttl_ms)| Expiry { stored_at_ms, ttl_ms }),
    };
    (columns.get_ref(6).ok()?.as_blob().ok()? == row.checksum()).then_some(row)
}

/// Finds what the checksums cannot, such as a wrong index, which would misdirect later writes.
fn check_integrity(connection: &Connection) -> io::Result<()> {
    let verdict = connection.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0));
    let verdict: String = verdict.map_err(convert)?;
    if verdict == "ok" { Ok(()) } else { Err(damage(verdict.replace('\n', " "))) }
}

/// Writes a replacement with these rows, and waits for the disk.
pub(super) fn write_replacement(folder: &Path, rows: &[Row]) -> io::Result<()> {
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
            "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; {SETTINGS}; BEGIN; {SCHEMA}; \
             PRAGMA user_version = {VERSION}"
        ))?;
        rows.iter().try_for_each(|row| put(&connection, row))?;
        connection.execute_batch("COMMIT; PRAGMA journal_mode = WAL")
    };
    fill().map_err(convert)?;

    drop(connection);
    file.sync_all()
}

/// Makes the replacement the database, and sets a previous one aside.
pub(super) fn install_replacement(folder: &Path) -> io::Result<()> {
    let file = folder.join(FILE);
    set_aside(&file)?;
    fs::rename(folder.join(REPLACEMENT), file)?;
    files::sync(folder)
}

/// Also removes a log without a database, which SQLite would apply to the next one.
pub(super) fn set_aside(file: &Path) -> io::Result<()> {
    let aside_log = with_suffix(&files::aside_name(file), LOG);
    unless_missing(fs::remove_file(with_suffix(file, LOG_INDEX)))?;
    unless_missing(fs::rename(with_suffix(file, LOG), aside_log))?;
    files::set_aside(file)
}

/// Empties the log, so that the files can be moved one by one.
pub(super) fn make_movable(folder: &Path) -> io::Result<()> {
    let file = folder.join(FILE);
    if !file.exists() || !has_logged_commits(&file) {
        return Ok(());
    }
    match Database::open(folder).and_then(|database| database.checkpoint()) {
        Err(error) if is_damage(&error) => Ok(()),
        outcome => outcome,
    }
}

fn put(connection: &Connection, row: &Row) -> rusqlite::Result<()> {
    let Row { kind, key, value, configured, expiry } = row;
    let (stored_at_ms, ttl_ms) = expiry.map(|it| (it.stored_at_ms, it.ttl_ms)).unzip();
    let columns =
        params![kind.name(), key, value, configured, stored_at_ms, ttl_ms, row.checksum()];
    connection.prepare_cached(PUT)?.execute(columns).map(drop)
}

/// A connection for writing. Hold the lock of the directory while it exists.
pub(super) struct Database {
    connection: Connection,
    file: PathBuf,
    inode: u64,
}

impl Database {
    pub(super) fn open(folder: &Path) -> io::Result<Database> {
        // SQLite would silently fall back to reading.
        let file = folder.join(FILE);
        let found = File::options().write(true).open(&file).and_then(|file| file.metadata());
        let inode = found.map_err(|error| files::about(&file, &error))?.ino();

        let connection = connect(&file, "", OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        let settings = format!(
            "PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; PRAGMA journal_mode = WAL; \
             PRAGMA secure_delete = ON; {SETTINGS}"
        );
        connection.execute_batch(&settings).map_err(convert)?;
        Ok(Database { connection, file, inode })
    }

    /// False if the file was deleted or moved, in which case commits would still succeed.
    pub(super) fn is_in_place(&self) -> bool {
        self.file.metadata().is_ok_and(|found| found.ino() == self.inode)
    }

    /// Returns the rows of [`Kind::Key`] that exist for these keys.
    pub(super) fn key_rows<'a>(
        &self,
        keys: impl IntoIterator<Item = &'a str>,
    ) -> io::Result<BTreeMap<&'a str, Row>> {
        let read = || {
            let _snapshot = self.connection.unchecked_transaction()?;
            let query = format!("{SELECT} WHERE kind = ?1 AND key = ?2");
            let mut statement = self.connection.prepare_cached(&query)?;

            let mut rows = BTreeMap::new();
            for key in keys {
                let found = statement.query_row([Kind::Key.name(), key], |it| Ok(decode(it)));
                rows.extend(found.optional()?.flatten().map(|row| (key, row)));
            }
            Ok(rows)
        };
        read().map_err(convert)
    }

    /// Makes all edits or none, and waits for the disk.
    pub(super) fn commit(&self, edits: &[Edit]) -> io::Result<()> {
        let commit = || {
            let transaction = self.connection.unchecked_transaction()?;
            edits.iter().try_for_each(|edit| self.execute(edit))?;
            transaction.commit()
        };

        commit().map_err(convert).inspect_err(|_| {
            // If only the sync has failed, the log has the complete transaction, and the next start
            // would recover it. Another write takes its place there, even if that fails too.
            let _ = self.touch();
        })
    }

    fn execute(&self, edit: &Edit) -> rusqlite::Result<()> {
        let delete = |query| self.connection.prepare_cached(query);
        match edit {
            Edit::Put(row) => put(&self.connection, row),
            Edit::Remove(kind, key) => delete("DELETE FROM entries WHERE kind = ?1 AND key = ?2")?
                .execute([kind.name(), key])
                .map(drop),
            Edit::RemoveAll(kind) => {
                delete("DELETE FROM entries WHERE kind = ?1")?.execute([kind.name()]).map(drop)
            }
        }
    }

    /// Commits a write that changes nothing, which also syncs all that the log already has.
    pub(super) fn touch(&self) -> io::Result<()> {
        self.connection.pragma_update(None, "user_version", VERSION).map_err(convert)
    }

    /// Moves the commits out of the log. Damage there would silently revert all later commits,
    /// whereas the checksums reveal it in the database.
    pub(super) fn checkpoint(&self) -> io::Result<()> {
        self.connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").map_err(convert)
    }
}
