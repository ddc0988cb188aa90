//! The connection through which the agent changes the database.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::{Connection, OpenFlags, OptionalExtension as _};

use super::read::{Scan, read, scan_into, scan_twice_if_damaged};
use super::{FILE, SELECT, SETTINGS, connect, convert, decode, put};
use crate::state::files::{self, VERSION};
use crate::state::reserve::{self, Share, lacks_room};
use crate::state::row::{Edit, Kind, Row};

/// How long a commit waits for another program that writes.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection for writing. Hold the lock of the directory while it exists.
pub(in crate::state) struct Database {
    pub(super) connection: Connection,
    /// It follows `connection`, so that it is closed after that.
    pub(super) handle: File,
    pub(super) folder: PathBuf,
    pub(super) page_size: u64,
    file: PathBuf,
    inode: u64,
}

/// What an attempt to commit may do to find room.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effort {
    Plain,
    WithReserve,
    /// Erasing a value needs as much room in the log as writing it.
    WithoutErasing,
}

impl Database {
    pub(in crate::state) fn open(folder: &Path) -> io::Result<Database> {
        // SQLite would silently fall back to reading.
        let file = folder.join(FILE);
        let handle = File::options().read(true).write(true).open(&file);
        let handle = handle.map_err(|error| files::about(&file, &error))?;
        let inode = handle.metadata()?.ino();

        let (connection, page_size) = match connect_for_writing(&file, "NORMAL") {
            // This needs no memory map, but locks out other programs, such as a backup.
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                connect_for_writing(&file, "EXCLUSIVE")?
            }
            connected => connected?,
        };
        Ok(Database { connection, handle, folder: folder.to_owned(), page_size, file, inode })
    }

    /// False if the file was deleted or moved, in which case commits would still succeed.
    pub(in crate::state) fn is_in_place(&self) -> io::Result<bool> {
        match self.file.metadata() {
            Ok(found) => Ok(found.ino() == self.inode),
            Err(error) if is_gone(&error) => Ok(false),
            Err(error) => Err(files::about(&self.file, &error)),
        }
    }

    /// Reads all rows to tell damage from a failing disk.
    pub(in crate::state) fn is_damaged(&self) -> io::Result<bool> {
        Ok(self.read(&self.file)?.damage.is_some())
    }

    /// Reads any database, through this connection if it is the same file.
    pub(in crate::state) fn read(&self, file: &Path) -> io::Result<Scan> {
        let (found, own) = (file.metadata()?, self.handle.metadata()?);
        if (found.dev(), found.ino()) != (own.dev(), own.ino()) {
            return read(file);
        }

        scan_twice_if_damaged(file, &self.handle, |rows| {
            // The cache could hide damage.
            self.connection.release_memory().map_err(convert)?;
            scan_into(rows, &self.connection, file)
        })
    }

    /// Returns the rows that exist for these keys.
    pub(in crate::state) fn rows<'a>(
        &self,
        kind: Kind,
        keys: &BTreeSet<&'a str>,
    ) -> io::Result<BTreeMap<&'a str, Row>> {
        if keys.is_empty() {
            return Ok(BTreeMap::new());
        }

        let read = || {
            let _snapshot = self.connection.unchecked_transaction()?;
            let query = format!("{SELECT} WHERE kind = ?1 AND key = ?2");
            let mut statement = self.connection.prepare_cached(&query)?;

            let mut rows = BTreeMap::new();
            for &key in keys {
                let found = statement.query_row([kind.name(), key], |it| Ok(decode(it)));
                rows.extend(found.optional()?.flatten().map(|row| (key, row)));
            }
            Ok(rows)
        };
        read().map_err(convert)
    }

    /// Makes all edits or none, and waits for the disk.
    pub(in crate::state) fn commit(&self, edits: &[Edit]) -> io::Result<()> {
        let mut outcome = self.attempt(edits, Effort::Plain);
        if lacks_room(&outcome) {
            // Whether this has helped shows in the next attempt.
            let _ = self.make_room();
        }

        for effort in [Effort::Plain, Effort::WithReserve, Effort::WithoutErasing] {
            if lacks_room(&outcome) {
                outcome = self.attempt(edits, effort);
            }
        }
        outcome
    }

    fn attempt(&self, edits: &[Edit], effort: Effort) -> io::Result<()> {
        let outcome = match effort {
            Effort::WithoutErasing => self.without_erasing(|| self.transact(edits, effort)),
            _ => self.transact(edits, effort),
        };

        outcome.inspect_err(|_| {
            // If only the sync has failed, the log has the complete transaction, and the next start
            // would recover it. Another write takes its place there, even if that fails too.
            let _ = self.touch();
            let _ = self.trim();
        })
    }

    fn transact(&self, edits: &[Edit], effort: Effort) -> io::Result<()> {
        let transaction = self.connection.unchecked_transaction().map_err(convert)?;
        edits.iter().try_for_each(|edit| self.execute(edit)).map_err(convert)?;
        if effort == Effort::WithoutErasing {
            self.set_erased(false)?;
        }

        let commit = || self.grow().and_then(|()| transaction.commit().map_err(convert));
        if effort == Effort::Plain {
            return commit();
        }

        let share = if edits.iter().any(Edit::adds_value) {
            // Only the log returns what it borrows.
            self.grow()?;
            Share::Half
        } else {
            Share::All
        };
        reserve::lend(&self.folder, share, || {
            let committed = commit();
            // After a failure, this is repeated in the background.
            let _ = self.checkpoint();
            committed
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
            Edit::Touch => self.connection.pragma_update(None, "user_version", VERSION),
        }
    }

    /// Commits [`Edit::Touch`] without using the reserve.
    pub(in crate::state) fn touch(&self) -> io::Result<()> {
        self.execute(&Edit::Touch).map_err(convert)
    }

    /// Moves the commits out of the log. Damage there would silently revert all later commits,
    /// whereas the checksums reveal it in the database.
    ///
    /// Fails while another program reads, because all writes would have to wait for that.
    pub(super) fn checkpoint(&self) -> io::Result<()> {
        self.connection.busy_timeout(Duration::ZERO).map_err(convert)?;
        let is_blocked = self.pragma("PRAGMA wal_checkpoint(TRUNCATE)");
        self.connection.busy_timeout(BUSY_TIMEOUT).map_err(convert)?;

        match is_blocked? {
            0 => Ok(()),
            _ => Err(io::Error::other("another program is using the database")),
        }
    }

    /// Returns the first number in the result of a pragma.
    pub(super) fn pragma(&self, statement: &str) -> io::Result<u64> {
        let mut statement = self.connection.prepare_cached(statement).map_err(convert)?;
        statement.query_row([], |row| row.get(0)).map(i64::cast_unsigned).map_err(convert)
    }
}

fn is_gone(error: &io::Error) -> bool {
    use ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    matches!(error.kind(), NotFound | NotADirectory | StaleNetworkFileHandle)
}

/// Also returns the size of a page.
fn connect_for_writing(file: &Path, locking_mode: &str) -> io::Result<(Connection, u64)> {
    let connection = connect(file, "", OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    let configure = || {
        connection.busy_timeout(BUSY_TIMEOUT)?;
        // The last statement opens the log, if the database has had none.
        connection.execute_batch(&format!(
            "PRAGMA locking_mode = {locking_mode}; PRAGMA synchronous = FULL; \
             PRAGMA fullfsync = ON; PRAGMA journal_mode = WAL; PRAGMA secure_delete = ON; \
             {SETTINGS}; PRAGMA user_version"
        ))?;
        connection.pragma_query_value(None, "page_size", |row| row.get(0))
    };

    let page_size: u32 = configure().map_err(convert)?;
    Ok((connection, page_size.into()))
}
