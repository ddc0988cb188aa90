//! Pipes in the place of files, as in `--secret-file <(command)`.
//!
//! A pipe gives its content once: the next read finds it empty, or waits for ever. That holds for
//! the whole process, whichever configuration names the pipe, so the content is kept here.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::error::TlsError;

/// Device and inode. A path may lead to a new pipe later.
type Identity = (u64, u64);

/// The last pipe that was read at each path, and its content.
static READ: Mutex<BTreeMap<PathBuf, (Identity, Vec<u8>)>> = Mutex::new(BTreeMap::new());

pub(super) struct Pipe<'a> {
    path: &'a Path,
    identity: Identity,
}

impl<'a> Pipe<'a> {
    /// `None` if there is no pipe at this path.
    pub(super) fn at(path: &'a Path) -> Option<Pipe<'a>> {
        let found = path.metadata().ok().filter(|found| found.file_type().is_fifo())?;
        Some(Pipe { path, identity: (found.dev(), found.ino()) })
    }

    pub(super) fn read_once(
        self,
        read: impl FnOnce() -> Result<Vec<u8>, TlsError>,
    ) -> Result<Vec<u8>, TlsError> {
        let pipes = || READ.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, content)) = pipes().get(self.path).filter(|it| it.0 == self.identity) {
            return Ok(content.clone());
        }
        // Without the lock, because the writer may take its time.
        let content = read()?;
        pipes().insert(self.path.to_owned(), (self.identity, content.clone()));
        Ok(content)
    }
}
