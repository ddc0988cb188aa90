//! Manages the database's space on the disk: it is claimed before it is needed, and erased after use.

use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;

use super::log::RESERVED_LEN;
use super::{Database, ERASED, convert};
use crate::state::files::lacks_room;
use crate::state::row::KeyValues;

/// The maximum number of free pages that are kept for deletions.
const MAX_SPARE_PAGES: u64 = 32;
/// A value that takes a spare page adds this many more, because adding any rewrites all of them.
const REFILL_PAGES: u64 = 16;
/// The size of a row and its index entry without key and values, rounded up.
const ROW_OVERHEAD: usize = 64;

static ZEROS: [u8; 16 << 10] = [0; _];

impl Database {
    /// Erases any former values, reserves room, and empties the log. Repeat it if it fails.
    pub(in crate::state) fn tidy(&self) -> io::Result<()> {
        let is_erased = self.pragma("PRAGMA application_id")? == ERASED;
        let erased = if is_erased { Ok(()) } else { self.compact() };
        let reserved = self.reserve();
        self.checkpoint().and(erased).and(reserved)
    }

    /// Allocates the room that deletions need on a full disk.
    pub(in crate::state) fn reserve(&self) -> io::Result<()> {
        self.reserve_log().and_then(|()| self.reserve_pages())
    }

    /// Sets how many pages stay free. The deletion of a configured key adds a row with its value.
    pub(in crate::state) fn plan_spare_pages(&mut self, configured: &KeyValues) {
        let lens = configured.iter().map(|(key, value)| 2 * key.len() + value.len() + ROW_OVERHEAD);
        self.spare_pages = match lens.sum::<usize>() as u64 {
            0 => 0,
            // Pages may stay half empty, and the roots of the table and its index may have to split.
            len => MAX_SPARE_PAGES.min((2 * len).div_ceil(self.page_size) + 3),
        };
    }

    fn reserve_pages(&self) -> io::Result<()> {
        if self.free_pages()? >= self.spare_pages {
            return Ok(());
        }
        self.transact(|| self.raise_free_pages_to(self.spare_pages))
    }

    /// Adds free pages within the current transaction, if it has left too few of the `previous` ones.
    pub(super) fn keep_spare_pages(&self, previous: u64) -> io::Result<()> {
        if self.free_pages()? >= previous.min(self.spare_pages) {
            return Ok(());
        }
        self.raise_free_pages_to(self.spare_pages + REFILL_PAGES)
    }

    fn raise_free_pages_to(&self, count: u64) -> io::Result<()> {
        // The root of the table is one of them.
        let len = (count - 1) * self.page_size;
        let sql = format!("CREATE TABLE scratch AS SELECT zeroblob({len}); DROP TABLE scratch");
        self.connection.execute_batch(&sql).map_err(convert)
    }

    pub(super) fn free_pages(&self) -> io::Result<u64> {
        self.pragma("PRAGMA freelist_count")
    }

    /// Empties the log, and returns the free pages to the file system if the log can gain from that.
    pub(super) fn make_room(&self) -> io::Result<()> {
        let emptied = self.checkpoint().and_then(|()| self.touch());
        if lacks_room(&emptied) {
            // With copy-on-write, even overwriting needs free blocks.
            let rewritten = self.rewrite_log();
            return if lacks_room(&rewritten) { self.release_log() } else { emptied };
        }
        emptied?;

        let has_excess = self.free_pages()? > self.spare_pages + REFILL_PAGES;
        if has_excess { self.compact() } else { Ok(()) }
    }

    /// Extends the file to the size that the current transaction gives the database.
    ///
    /// SQLite would leave that to the checkpoint. If the disk were full by then, the log could never
    /// be emptied, and so not even a deletion could be committed.
    pub(super) fn grow(&self) -> io::Result<()> {
        let (len, needed) = (self.handle.metadata()?.len(), self.size()?);
        (len..needed).step_by(ZEROS.len()).try_for_each(|offset| {
            let count = (needed - offset).min(ZEROS.len() as u64);
            self.handle.write_all_at(&ZEROS[..count as usize], offset)
        })
    }

    /// Undoes [`grow`](Self::grow) after a transaction has failed.
    ///
    /// Only a checkpoint may shrink the file further, because a backup can still read its end.
    pub(super) fn trim(&self, previous_len: u64) -> io::Result<()> {
        let (len, needed) = (self.handle.metadata()?.len(), self.size()?.max(previous_len));
        if len > needed { self.handle.set_len(needed) } else { Ok(()) }
    }

    /// Lets `work` leave former values in the pages that it frees.
    pub(super) fn without_erasing(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let set =
            |mode| self.connection.pragma_update(None, "secure_delete", mode).map_err(convert);
        set("FAST")?;
        let outcome = work();
        set("ON").and(outcome)
    }

    pub(super) fn set_erased(&self, is_erased: bool) -> io::Result<()> {
        let id = if is_erased { ERASED.cast_signed() } else { 0 };
        self.connection.pragma_update(None, "application_id", id).map_err(convert)
    }

    /// Rewrites the database without its unused space. That goes through the log, like any commit.
    fn compact(&self) -> io::Result<()> {
        self.checkpoint()?;

        let used = self.size()?.saturating_sub(self.free_pages()? * self.page_size);
        let volume = rustix::fs::fstatvfs(&self.handle)?;
        let room = volume.f_bavail.saturating_mul(volume.f_frsize).saturating_add(RESERVED_LEN);
        // An attempt would fill the disk for other programs, too.
        if room < used + used / 4 + self.spare_pages * self.page_size {
            return Err(ErrorKind::StorageFull.into());
        }

        let compacted = self.connection.execute_batch("VACUUM").map_err(convert);
        let compacted = compacted.and_then(|()| self.set_erased(true));
        // The blocks that the checkpoint frees may not be available again.
        let compacted = compacted.and_then(|()| self.reserve_pages());
        compacted.and(self.checkpoint())
    }

    /// In bytes, including what is only in the log.
    fn size(&self) -> io::Result<u64> {
        Ok(self.pragma("PRAGMA page_count")? * self.page_size)
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::Connection;

    use super::*;
    use crate::state::database::{install_replacement, write_replacement};
    use crate::state::row::{Edit, Kind, Row};

    #[test]
    fn a_failed_transaction_keeps_the_pages_that_a_backup_still_reads() {
        let folder = tempfile::tempdir().expect("a directory");
        let rows = ["a", "b"].map(|key| Row::new(Kind::Key, key, Some("x".repeat(50_000))));
        write_replacement(folder.path(), &rows).expect("written");
        install_replacement(folder.path()).expect("installed");
        let database = Database::open(folder.path()).expect("a database");
        let backup = Connection::open(&database.file).expect("a database");
        backup.execute_batch("BEGIN; PRAGMA user_version").expect("a snapshot");
        database.commit(&[Edit::Remove(Kind::Key, "a".to_owned())]).expect("removed");
        database.connection.execute_batch("VACUUM").expect("compacted");

        assert!(database.transact(|| Err(ErrorKind::StorageFull.into())).is_err());

        let verdict = backup.query_row("PRAGMA integrity_check", [], |row| row.get(0));
        assert_eq!(verdict, Ok("ok".to_owned()));
    }
}
