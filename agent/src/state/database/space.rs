//! Manages the database's space on the disk: it is claimed before it is needed, and erased after use.

use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;

use super::{Database, ERASED, convert};
use crate::state::reserve::{self, Share};

static ZEROS: [u8; 16 << 10] = [0; _];

impl Database {
    /// Empties the log, restores the reserve, and erases any former values. Repeat it if it fails.
    pub(in crate::state) fn tidy(&self) -> io::Result<()> {
        self.checkpoint()?;
        let filled = reserve::fill(&self.folder);
        if self.pragma("PRAGMA application_id")? != ERASED {
            self.compact()?;
        }
        filled
    }

    /// Returns the log and the free pages to the file system.
    pub(super) fn make_room(&self) -> io::Result<()> {
        self.checkpoint()?;
        if self.pragma("PRAGMA freelist_count")? > 0 { self.compact() } else { Ok(()) }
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
    pub(super) fn trim(&self) -> io::Result<()> {
        let (len, needed) = (self.handle.metadata()?.len(), self.size()?);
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
        let used =
            self.size()?.saturating_sub(self.pragma("PRAGMA freelist_count")? * self.page_size);
        let volume = rustix::fs::fstatvfs(&self.handle)?;
        let room =
            volume.f_bavail.saturating_mul(volume.f_frsize).saturating_add(Share::Half.bytes());
        // An attempt would fill the disk for other programs, too.
        if room < used + used / 4 {
            return Err(ErrorKind::StorageFull.into());
        }

        reserve::lend_if_needed(&self.folder, Share::Half, || {
            let compacted = self.connection.execute_batch("VACUUM").map_err(convert);
            let compacted = compacted.and_then(|()| self.set_erased(true));
            compacted.and(self.checkpoint())
        })
    }

    /// In bytes, including what is only in the log.
    fn size(&self) -> io::Result<u64> {
        Ok(self.pragma("PRAGMA page_count")? * self.page_size)
    }
}
