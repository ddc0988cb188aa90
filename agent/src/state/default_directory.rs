//! The state directory of an agent without `state_dir`.
//!
//! The user has not asked for it. So it is only created for the first write that needs it, and the
//! agent works without it. While it cannot be used, each such write tries again.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};

use rustix::fs::{Access, access};

use super::directory::Directory;
use super::owner::Owner;

const ROOT: u32 = 0;

pub(super) struct DefaultDirectory {
    /// `None` if the user has no home directory.
    path: Option<PathBuf>,
    owner: Owner,
    opened: Mutex<Option<Arc<Directory>>>,
    first_failure: Once,
}

impl DefaultDirectory {
    pub(super) fn new(path: Option<PathBuf>, owner: Owner) -> DefaultDirectory {
        DefaultDirectory { path, owner, opened: Mutex::default(), first_failure: Once::new() }
    }

    pub(super) fn exists(&self) -> bool {
        self.path.as_deref().is_some_and(Path::exists)
    }

    /// Fails if another user controls the directory, and could thereby choose this node's keys.
    ///
    /// It also fails if its parent would be created in another user's home, as under `sudo -E`,
    /// where that user could then not use it.
    pub(super) fn trusted_path(&self) -> io::Result<&Path> {
        let path = self.path.as_deref().ok_or_else(|| io::Error::other("this user has no home"))?;
        let user = rustix::process::geteuid().as_raw();
        if path.metadata().is_ok_and(|found| found.uid() != user) {
            return Err(io::Error::other("it belongs to another user"));
        }

        let parent = path.parent().filter(|parent| !parent.exists());
        let above =
            parent.and_then(|parent| parent.ancestors().find_map(|dir| dir.metadata().ok()));
        if above.is_some_and(|above| ![user, ROOT].contains(&above.uid())) {
            return Err(io::Error::other("it would be in the home of another user"));
        }
        Ok(path)
    }

    /// Creates and locks the directory if necessary. In that case, `load` runs before any other use.
    pub(super) fn open(
        &self,
        load: impl FnOnce(&Directory) -> io::Result<()>,
    ) -> io::Result<Arc<Directory>> {
        let mut opened = self.opened();
        if let Some(folder) = opened.as_ref().filter(|_| self.exists()) {
            return Ok(Arc::clone(folder));
        }

        let folder = super::lock_for(&self.owner, self.trusted_path()?)?;
        load(&folder)?;
        Ok(Arc::clone(opened.insert(folder)))
    }

    pub(super) fn opened(&self) -> MutexGuard<'_, Option<Arc<Directory>>> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Finds out whether keys could be stored, without creating or locking the directory.
    pub(super) fn check(&self) -> io::Result<()> {
        let path = self.trusted_path()?;
        match path.ancestors().find(|above| above.exists()) {
            Some(existing) if existing == path => super::examine(path, &self.owner).map(drop),
            Some(above) if above.is_dir() => Ok(access(above, Access::WRITE_OK)?),
            _ => Err(ErrorKind::NotADirectory.into()),
        }
    }

    pub(super) fn explain(&self, error: &io::Error) -> String {
        let path = self.path.as_deref().unwrap_or(Path::new("in ~/.local/state")).display();
        format!(
            "cannot use the default state directory {path}: {error}; set `state_dir` to a writable \
             directory that only this agent uses"
        )
    }

    /// Explains a failure, and logs the first one.
    pub(super) fn report(&self, error: &io::Error) -> String {
        let reason = self.explain(error);
        self.first_failure.call_once(|| {
            tracing::warn!(reason, "changes of keys will not survive a restart");
        });
        reason
    }
}
