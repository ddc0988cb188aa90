//! The write-ahead log, whose first bytes stay allocated so that a commit finds room on a full disk.
//!
//! Freeing other blocks instead would not work: another program can take them first, and ext4 keeps
//! them for root. So the log is emptied by overwriting it. SQLite ignores a log without a valid header,
//! and all that follows its last valid frame.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use rusqlite::Transaction;

use super::write::BUSY_TIMEOUT;
use super::{Database, LOG, convert};
use crate::state::files::{self, unless_missing, with_suffix};

/// How much of the log stays allocated.
pub(super) const RESERVED_LEN: u64 = 128 << 10;
const HEADER_LEN: u64 = 32;

/// Returns the header of a database's log, which is empty if there is no log.
pub(super) fn header(file: &Path) -> io::Result<Vec<u8>> {
    let (path, mut header) = (with_suffix(file, LOG), Vec::new());
    let read = File::open(&path).and_then(|log| log.take(HEADER_LEN).read_to_end(&mut header));
    unless_missing(read).map_err(|error| files::about(&path, &error))?;
    Ok(header)
}

/// Whether the log has neither commits nor former values.
pub(super) fn is_empty(file: &Path) -> io::Result<bool> {
    Ok(is_erased(&header(file)?))
}

fn is_erased(header: &[u8]) -> bool {
    header.iter().all(|&byte| byte == 0)
}

impl Database {
    /// Moves the commits out of the log, and erases it. Damage there would silently revert all later
    /// commits, whereas the checksums reveal it in the database.
    ///
    /// Fails while another program reads, because all writes would have to wait for that.
    pub(super) fn checkpoint(&self) -> io::Result<()> {
        // The path may no longer name the file that SQLite writes.
        if is_erased(&self.read_log(HEADER_LEN)?) {
            return Ok(());
        }

        self.without_waiting(|| {
            self.copy_commits("RESTART")?;
            self.restart_log()?;
            let _lock = self.lock_unused_log()?;
            self.erase_log()
        })
    }

    /// Like [`checkpoint`](Self::checkpoint), but returns all of the log to the file system.
    pub(super) fn release_log(&self) -> io::Result<()> {
        self.without_waiting(|| self.copy_commits("TRUNCATE").map(drop))
    }

    /// Overwrites the reserved part with its own content. Unlike SQLite's, its errors tell a full disk
    /// from a failing one.
    pub(super) fn rewrite_log(&self) -> io::Result<()> {
        let _lock = self.lock_for_writing()?;
        self.log.write_all_at(&self.read_log(RESERVED_LEN)?, 0)?;
        self.log.sync_data()
    }

    /// Extends the log to [`RESERVED_LEN`], as far as the disk allows.
    pub(super) fn reserve_log(&self) -> io::Result<()> {
        if self.log.metadata()?.len() >= RESERVED_LEN {
            return Ok(());
        }

        let _lock = self.lock_for_writing()?;
        let len = self.log.metadata()?.len();
        self.write_noise(len.max(HEADER_LEN), RESERVED_LEN)
    }

    /// Runs SQLite's checkpoint. Returns the number of frames to which a commit might still be appended.
    fn copy_commits(&self, mode: &str) -> io::Result<i64> {
        let pragma = format!("PRAGMA wal_checkpoint({mode})");
        let result = self.connection.query_row(&pragma, [], |row| Ok((row.get(0)?, row.get(1)?)));
        match result.map_err(convert)? {
            (false, frames) => Ok(frames),
            (true, _) => Err(in_use()),
        }
    }

    /// Makes SQLite forget the frames that it has copied.
    ///
    /// Unless it truncates the log, it only does that when it next writes a page, committed or not.
    /// It first syncs a new header, which invalidates all the old frames atomically.
    fn restart_log(&self) -> io::Result<()> {
        let transaction = self.lock_for_writing()?;
        transaction.execute_batch("CREATE TABLE scratch (x)").map_err(convert)?;
        transaction.cache_flush().map_err(convert)?;
        transaction.rollback().map_err(convert)
    }

    /// Keeps other programs from writing, and fails unless the log has no frames.
    fn lock_unused_log(&self) -> io::Result<Transaction<'_>> {
        // Frames cannot be counted within a transaction, so this detects a commit in between.
        let version = self.pragma("PRAGMA data_version")?;
        let frames = self.copy_commits("RESTART")?;
        let lock = self.lock_for_writing()?;

        let is_unused = frames == 0 && self.pragma("PRAGMA data_version")? == version;
        if is_unused { Ok(lock) } else { Err(in_use()) }
    }

    /// It must follow [`restart_log`](Self::restart_log). Otherwise, the first few of the old commits
    /// could be applied again after a power failure.
    fn erase_log(&self) -> io::Result<()> {
        let len = self.log.metadata()?.len().min(RESERVED_LEN);
        self.log.set_len(len)?;

        // Comparing also finds the frames of failed transactions, earlier runs and other programs.
        let (found, erased) = (self.read_log(len)?, noise(0, len));
        let last_used = found.iter().zip(&erased).rposition(|(found, erased)| found != erased);
        self.write_noise(HEADER_LEN, last_used.map_or(0, |last| last as u64 + 1))?;

        // This comes last, because it marks the log as erased.
        self.log.write_all_at(&[0; HEADER_LEN as usize], 0)
    }

    fn read_log(&self, max_len: u64) -> io::Result<Vec<u8>> {
        let mut start = vec![0; self.log.metadata()?.len().min(max_len) as usize];
        self.log.read_exact_at(&mut start, 0)?;
        Ok(start)
    }

    fn write_noise(&self, start: u64, end: u64) -> io::Result<()> {
        self.log.write_all_at(&noise(start, end), start)
    }

    fn without_waiting(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.connection.busy_timeout(Duration::ZERO).map_err(convert)?;
        let outcome = work();
        self.connection.busy_timeout(BUSY_TIMEOUT).map_err(convert).and(outcome)
    }
}

/// The fixed content of an unused log. Zeros would occupy nothing on a file system that compresses.
fn noise(start: u64, end: u64) -> Vec<u8> {
    let mut noise = vec![0; end.saturating_sub(start) as usize];
    let mut stream = blake3::Hasher::new().finalize_xof();
    stream.set_position(start);
    stream.fill(&mut noise);
    noise
}

fn in_use() -> io::Error {
    io::Error::other("another program is using the database")
}
