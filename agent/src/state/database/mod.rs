//! The SQLite file that holds the rows.
//!
//! While a [`Database`] is open, this process must not open its file again, because closing any
//! descriptor of a file releases all of the process's locks on it.

mod log;
mod read;
mod replace;
mod space;
mod write;

use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::config::DbConfig;
use rusqlite::ffi::{
    SQLITE_FULL, SQLITE_IOERR_FSYNC, SQLITE_IOERR_SHMMAP, SQLITE_IOERR_SHMSIZE, SQLITE_IOERR_WRITE,
};
use rusqlite::{Connection, ErrorCode, OpenFlags, params};

pub(super) use self::read::{Scan, Stamp, read};
pub(super) use self::replace::{install_replacement, make_movable, set_aside, write_replacement};
pub(super) use self::write::Database;
use super::row::{Expiry, Kind, Row};

pub(super) const FILE: &str = "state.db";
pub(super) const REPLACEMENT: &str = "state.db.new";
const DRAFT: &str = "state.db.tmp";
/// The suffixes of the write-ahead log and of its index.
const LOG: &str = "-wal";
const LOG_INDEX: &str = "-shm";

const SCHEMA: &str = "CREATE TABLE entries (kind TEXT NOT NULL, key TEXT NOT NULL, value TEXT, \
    configured TEXT, stored_at_ms INTEGER, ttl_ms INTEGER, checksum BLOB NOT NULL, \
    PRIMARY KEY (kind, key))";
const SELECT: &str =
    "SELECT kind, key, value, configured, stored_at_ms, ttl_ms, checksum FROM entries";
const PUT: &str = "INSERT INTO entries VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7) ON CONFLICT DO UPDATE \
    SET value = ?3, configured = ?4, stored_at_ms = ?5, ttl_ms = ?6, checksum = ?7";
/// The node has all values in memory, so a cache of 256 KiB is enough.
const SETTINGS: &str = "PRAGMA cache_size = -256; PRAGMA temp_store = MEMORY";

/// The `application_id` of a database whose unused space has no former values.
const ERASED: u64 = 1;

/// Whether a file belongs to the database.
pub(super) fn is_part(name: &str) -> bool {
    name == REPLACEMENT
        || name.strip_prefix(FILE).is_some_and(|it| ["", LOG, LOG_INDEX].contains(&it))
}

/// Whether an error of this module may be due to the content of a file. SQLite reports some failed
/// reads in the same way, so only [`read()`] can tell.
pub(super) fn is_damage(error: &io::Error) -> bool {
    error.kind() == ErrorKind::InvalidData
}

fn convert(error: rusqlite::Error) -> io::Error {
    let kind = match error.sqlite_error().map(|error| (error.code, error.extended_code.get())) {
        // The statements are fixed, so the generic error means that the schema is not ours.
        Some((ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase | ErrorCode::Unknown, _))
        | None => ErrorKind::InvalidData,
        // These hide their cause, which can be a quota, or a share that only reports it on a sync.
        Some((_, SQLITE_FULL | SQLITE_IOERR_WRITE | SQLITE_IOERR_FSYNC | SQLITE_IOERR_SHMSIZE)) => {
            ErrorKind::StorageFull
        }
        Some((_, SQLITE_IOERR_SHMMAP)) => ErrorKind::Unsupported,
        Some(_) => ErrorKind::Other,
    };
    io::Error::new(kind, error.to_string())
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

fn put(connection: &Connection, row: &Row) -> rusqlite::Result<()> {
    let Row { kind, key, value, configured, expiry } = row;
    let (stored_at_ms, ttl_ms) = expiry.map(|it| (it.stored_at_ms, it.ttl_ms)).unzip();
    let columns =
        params![kind.name(), key, value, configured, stored_at_ms, ttl_ms, row.checksum()];
    connection.prepare_cached(PUT)?.execute(columns).map(drop)
}
