//! The connection through which the agent changes the database.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::{Connection, OpenFlags, OptionalExtension as _, Transaction, TransactionBehavior};

use super::read::{Scan, read, scan_into, scan_twice_if_damaged};
use super::{FILE, LOG, SELECT, SETTINGS, connect, convert, decode, put};
use crate::state::files::{self, VERSION, lacks_room, with_suffix};
use crate::state::row::{Edit, Kind, Row};

/// How long a commit waits for another program that writes.
pub(super) const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// The suffix of a file with which 0.4.0 reserved room. It has no data.
const FORMER_RESERVE: &str = ".reserve";

/// A connection for writing. Hold the lock of the directory while it exists.
pub(in crate::state) struct Database {
    pub(super) connection: Connection,
    /// It follows `connection`, so that it is closed after that.
    pub(super) handle: File,
    pub(super) log: File,
    pub(super) page_size: u64,
    /// How many free pages are kept for deletions.
    pub(super) spare_pages: u64,
    pub(super) file: PathBuf,
    /// The disk had no room for the index of the log, without which other programs are locked out.
    pub(in crate::state) lacks_index: bool,
    inode: u64,
    log_inode: u64,
}

impl Database {
    pub(in crate::state) fn open(folder: &Path) -> io::Result<Database> {
        // SQLite would silently fall back to reading.
        let file = folder.join(FILE);
        let handle = open_for_writing(&file)?;
        let inode = handle.metadata()?.ino();
        let _ = fs::remove_file(with_suffix(&file, FORMER_RESERVE));

        let shared = connect_for_writing(&file, "NORMAL");
        let lacks_index = lacks_room(&shared);
        let (connection, page_size) = match shared {
            // This needs no file or memory map for the index, but locks out programs such as a backup.
            Err(error) if lacks_index || error.kind() == ErrorKind::Unsupported => {
                connect_for_writing(&file, "EXCLUSIVE")?
            }
            connected => connected?,
        };

        let log = open_for_writing(&with_suffix(&file, LOG))?;
        let log_inode = log.metadata()?.ino();
        Ok(Database {
            connection,
            handle,
            log,
            page_size,
            spare_pages: 0,
            file,
            lacks_index,
            inode,
            log_inode,
        })
    }

    /// False if the file or its log was deleted or moved, in which case commits would still succeed.
    pub(in crate::state) fn is_in_place(&self) -> io::Result<bool> {
        let log = with_suffix(&self.file, LOG);
        Ok(has_inode(&self.file, self.inode)? && has_inode(&log, self.log_inode)?)
    }

    /// If only the log is gone, saves its commits, which no other connection can reach.
    pub(in crate::state) fn rescue_commits(&self) -> io::Result<()> {
        if has_inode(&self.file, self.inode)? { self.release_log() } else { Ok(()) }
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
        let attempt = || self.transact(|| self.execute_all(edits));
        let outcome = attempt();
        if !lacks_room(&outcome) {
            return outcome;
        }

        // Whether this has helped shows in the next attempt.
        let _ = self.make_room();
        let outcome = attempt();
        if !lacks_room(&outcome) {
            return outcome;
        }

        // Erasing a value needs as much room in the log as writing it.
        let work = || self.execute_all(edits).and_then(|()| self.set_erased(false));
        let outcome = self.without_erasing(|| self.transact(work));
        // The attempts have let the log take all the room that was left.
        let _ = self.checkpoint();
        outcome
    }

    /// Commits the changes that `work` makes, or none of them.
    pub(super) fn transact(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let previous_len = self.handle.metadata()?.len();
        let commit = || {
            let transaction = self.lock_for_writing()?;
            work()?;
            self.grow()?;
            transaction.commit().map_err(convert)
        };

        commit().inspect_err(|_| {
            // If only the sync has failed, the log has the complete transaction, and the next start
            // would recover it. Another write takes its place there, even if that fails too.
            let _ = self.touch();
            let _ = self.trim(previous_len);
        })
    }

    /// Begins a transaction, which is rolled back when it is dropped.
    pub(super) fn lock_for_writing(&self) -> io::Result<Transaction<'_>> {
        Transaction::new_unchecked(&self.connection, TransactionBehavior::Immediate)
            .map_err(convert)
    }

    fn execute_all(&self, edits: &[Edit]) -> io::Result<()> {
        let free_pages = self.free_pages()?;
        edits.iter().try_for_each(|edit| self.execute(edit)).map_err(convert)?;

        if edits.iter().any(Edit::adds_value) { self.keep_spare_pages(free_pages) } else { Ok(()) }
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

    /// Commits [`Edit::Touch`] without making room.
    pub(in crate::state) fn touch(&self) -> io::Result<()> {
        self.execute(&Edit::Touch).map_err(convert)
    }

    /// Returns the first number in the result of a pragma.
    pub(super) fn pragma(&self, statement: &str) -> io::Result<u64> {
        let mut statement = self.connection.prepare_cached(statement).map_err(convert)?;
        statement.query_row([], |row| row.get(0)).map(i64::cast_unsigned).map_err(convert)
    }
}

fn open_for_writing(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).open(path).map_err(|error| files::about(path, &error))
}

fn has_inode(path: &Path, inode: u64) -> io::Result<bool> {
    match path.metadata() {
        Ok(found) => Ok(found.ino() == inode),
        Err(error) if is_gone(&error) => Ok(false),
        Err(error) => Err(files::about(path, &error)),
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
