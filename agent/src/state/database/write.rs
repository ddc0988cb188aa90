//! The connection through which the agent changes the database.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, OpenFlags, OptionalExtension as _};

use super::read::{Scan, read, scan_into, scan_twice_if_damaged};
use super::{FILE, SELECT, SETTINGS, connect, convert, decode, put};
use crate::state::files::{self, VERSION};
use crate::state::row::{Edit, Kind, Row};

/// A connection for writing. Hold the lock of the directory while it exists.
pub(in crate::state) struct Database {
    connection: Connection,
    /// It follows `connection`, so that it is closed after that.
    handle: File,
    file: PathBuf,
    inode: u64,
}

impl Database {
    pub(in crate::state) fn open(folder: &Path) -> io::Result<Database> {
        // SQLite would silently fall back to reading.
        let file = folder.join(FILE);
        let handle = File::options().read(true).write(true).open(&file);
        let handle = handle.map_err(|error| files::about(&file, &error))?;
        let inode = handle.metadata()?.ino();

        let connection = connect(&file, "", OpenFlags::SQLITE_OPEN_READ_WRITE)?;
        let settings = format!(
            "PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; PRAGMA journal_mode = WAL; \
             PRAGMA secure_delete = ON; {SETTINGS}"
        );
        connection.execute_batch(&settings).map_err(convert)?;
        Ok(Database { connection, handle, file, inode })
    }

    /// False if the file was deleted or moved, in which case commits would still succeed.
    pub(in crate::state) fn is_in_place(&self) -> bool {
        self.file.metadata().is_ok_and(|found| found.ino() == self.inode)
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

    /// Returns the rows of [`Kind::Key`] that exist for these keys.
    pub(in crate::state) fn key_rows<'a>(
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
    pub(in crate::state) fn commit(&self, edits: &[Edit]) -> io::Result<()> {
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
    pub(in crate::state) fn touch(&self) -> io::Result<()> {
        self.connection.pragma_update(None, "user_version", VERSION).map_err(convert)
    }

    /// Moves the commits out of the log. Damage there would silently revert all later commits,
    /// whereas the checksums reveal it in the database.
    pub(in crate::state) fn checkpoint(&self) -> io::Result<()> {
        self.connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").map_err(convert)
    }
}
