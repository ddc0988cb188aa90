//! A file that occupies some of the disk, so that a commit still finds room when the disk is full.
//!
//! Even a deletion is first appended to the database's log. The next checkpoint returns that room.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

use super::files;

const FILE: &str = "state.db.reserve";
const LEN: u64 = 128 << 10;

/// How much of the reserve a write may use. Other programs can take that room while it is lent.
#[derive(Clone, Copy)]
pub(super) enum Share {
    /// Leaves the rest for deletions.
    Half,
    All,
}

impl Share {
    pub(super) fn bytes(self) -> u64 {
        match self {
            Share::Half => LEN / 2,
            Share::All => LEN,
        }
    }
}

/// Whether more room could make a difference.
pub(super) fn lacks_room<T>(outcome: &io::Result<T>) -> bool {
    let is_full = |kind| matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    outcome.as_ref().is_err_and(|error| is_full(error.kind()))
}

/// Occupies as much of the reserve as the disk allows.
pub(super) fn fill(folder: &Path) -> io::Result<()> {
    let mut file = files::private_file().append(true).open(folder.join(FILE))?;
    let missing = LEN.saturating_sub(file.metadata()?.len());

    // Zeros would occupy nothing on a file system that compresses.
    let mut noise = vec![0; missing as usize];
    getrandom::fill(&mut noise).map_err(|error| io::Error::other(error.to_string()))?;
    file.write_all(&noise)
}

/// Frees a share of the reserve while `work` runs. It also runs if there is no reserve.
pub(super) fn lend<T>(folder: &Path, share: Share, work: impl FnOnce() -> T) -> T {
    let freed = File::options()
        .write(true)
        .open(folder.join(FILE))
        .and_then(|file| file.set_len(file.metadata()?.len().min(LEN - share.bytes())));

    let outcome = work();
    if freed.is_ok() {
        // The next checkpoint tries again.
        let _ = fill(folder);
    }
    outcome
}

/// Runs `work`, and once more with a share of the reserve if it lacks room.
pub(super) fn lend_if_needed<T>(
    folder: &Path,
    share: Share,
    mut work: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let outcome = work();
    if lacks_room(&outcome) { lend(folder, share, work) } else { outcome }
}
