//! A file that one map uses at a time, and that is only ever replaced as a whole.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};

use super::format::MAX_FILE_LEN;
use crate::error::StorageError;
use crate::platform::{private_file, sync_rename};

pub(super) struct LockedFile {
    path: PathBuf,
    /// A sibling, because a lock on the file itself would not survive its replacement.
    lock: File,
}

impl LockedFile {
    /// Locks the file, and returns its content, if it exists.
    pub(super) fn open(given: &Path) -> Result<(LockedFile, Option<Vec<u8>>), StorageError> {
        let cannot_open = |error| StorageError::Open { path: given.into(), error };

        let path = resolve(given).map_err(cannot_open)?;
        let lock = private_file().create(true).open(path.with_added_extension("lock"));
        let lock = lock.map_err(cannot_open)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => StorageError::Locked { path: given.into() },
            TryLockError::Error(error) => cannot_open(error),
        })?;

        let file = LockedFile { path, lock };
        let content = file.read().map_err(cannot_open)?;
        Ok((file, content))
    }

    /// Replaces the file atomically and durably.
    pub(super) fn replace(&self, content: &[u8]) -> io::Result<()> {
        let draft = self.path.with_added_extension("saving");
        let replace = || {
            // A crash may have left one.
            let _ = fs::remove_file(&draft);
            let mut file = private_file().create_new(true).open(&draft)?;
            file.write_all(content)?;
            file.sync_all()?;
            drop(file);

            fs::rename(&draft, &self.path)?;
            sync_rename(&self.path)
        };

        // On a full disk, give the space back.
        replace().inspect_err(|_| drop(fs::remove_file(&draft)))
    }

    /// Reads no more than a map can have written. A larger file then fails its checksum.
    fn read(&self) -> io::Result<Option<Vec<u8>>> {
        let file = match File::open(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };

        let mut content = Vec::new();
        file.take(MAX_FILE_LEN as u64).read_to_end(&mut content)?;
        Ok(Some(content))
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // Closing is not enough while a child process that is just starting shares the descriptor.
        let _ = self.lock.unlock();
    }
}

/// Returns an absolute path, which names the target of a symbolic link instead of the link.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    if path.exists() && !path.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if path.is_symlink() { fs::canonicalize(path) } else { std::path::absolute(path) }
}
