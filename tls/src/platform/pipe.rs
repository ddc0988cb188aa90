//! Supports pipes in place of files, as in `--secret-file <(command)`.
//!
//! A pipe can only be read once: on a reload, it would be empty or block forever. That applies to
//! every configuration that names the pipe, so its content is cached for the whole process.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::error::TlsError;

/// Identifies a pipe, since the same path may lead to a new one later.
#[derive(PartialEq, Eq)]
struct Identity {
    device: u64,
    inode: u64,
}

/// The last pipe that was read at each path, and its content.
static READ: Mutex<BTreeMap<PathBuf, (Identity, Vec<u8>)>> = Mutex::new(BTreeMap::new());

pub(super) struct Pipe<'a> {
    path: &'a Path,
    identity: Identity,
}

impl<'a> Pipe<'a> {
    /// Returns the pipe at this path, if there is one.
    pub(super) fn at(path: &'a Path) -> Option<Pipe<'a>> {
        let found = path.metadata().ok().filter(|found| found.file_type().is_fifo())?;
        Some(Pipe { path, identity: Identity { device: found.dev(), inode: found.ino() } })
    }

    /// Returns the cached content, or calls `read` and caches its result.
    pub(super) fn read_once(
        self,
        read: impl FnOnce() -> Result<Vec<u8>, TlsError>,
    ) -> Result<Vec<u8>, TlsError> {
        let pipes = || READ.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((identity, content)) = pipes().get(self.path)
            && *identity == self.identity
        {
            return Ok(content.clone());
        }

        // The lock is not held here, because reading blocks until the writer has finished.
        let content = read()?;
        pipes().insert(self.path.to_owned(), (self.identity, content.clone()));
        Ok(content)
    }
}
