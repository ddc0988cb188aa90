//! Where the state directory is, and its lock.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::Access;

use super::{files, owner};
use crate::config::{StateDir, in_state_home};

const ROOT: u32 = 0;
pub(super) const LOCK_FILE: &str = "lock";

/// Returns the path for a file next to the default directories, and creates their parent.
pub(crate) fn prepare_default_file(name: &str) -> io::Result<PathBuf> {
    let location = Location::Default(in_state_home(name));
    let prepared = location.trusted_path().and_then(|path| {
        path.parent().map_or(Ok(()), files::create_folder)?;
        Ok(path.to_owned())
    });
    prepared.map_err(|error| io::Error::other(format!("{}: {error}", location.shown().display())))
}

#[derive(Clone)]
pub(super) enum Location {
    /// The agent does not start without it.
    Configured(PathBuf),
    /// The user has not asked for it. So it is only created when there is something to store, and
    /// the agent starts without it. `None` if the user has no home directory.
    Default(Option<PathBuf>),
}

impl Location {
    /// `None` if storing is turned off.
    pub(super) fn of(setting: &StateDir) -> Option<Location> {
        match setting {
            StateDir::Configured(path) => Some(Location::Configured(path.clone())),
            StateDir::Default(path) => Some(Location::Default(path.clone())),
            StateDir::Off => None,
        }
    }

    pub(super) fn is_default(&self) -> bool {
        matches!(self, Location::Default(_))
    }

    /// For messages.
    pub(super) fn shown(&self) -> &Path {
        match self {
            Location::Configured(path) | Location::Default(Some(path)) => path,
            Location::Default(None) => Path::new("~/.local/state/chitchat"),
        }
    }

    /// Fails if another user controls a default directory, and could thereby choose this node's keys.
    ///
    /// It also fails if its parent would be created in another user's home, as under `sudo -E`,
    /// where that user could then not use it.
    pub(super) fn trusted_path(&self) -> io::Result<&Path> {
        let path = match self {
            Location::Configured(path) => return Ok(path),
            Location::Default(Some(path)) => path,
            Location::Default(None) => return Err(io::Error::other("this user has no home")),
        };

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

    /// Says that the directory cannot be used, and why.
    pub(super) fn describe(&self, error: &io::Error) -> String {
        let (path, kind) = (self.shown(), if self.is_default() { "default " } else { "" });
        let error = crate::ownership::explain(error, path, Access::READ_OK | Access::WRITE_OK);
        format!("cannot use the {kind}state directory {}: {error}", path.display())
    }

    /// Like [`describe`](Self::describe), with a remedy.
    pub(super) fn explain(&self, error: &io::Error) -> String {
        let problem = self.describe(error);
        format!("{problem}; set `state_dir` to a writable directory that only this agent uses")
    }
}

/// A directory that no other agent uses. The system releases its locks however the process ends.
pub(super) struct Directory {
    pub(super) path: PathBuf,
    handle: File,
    /// NFS keeps the lock of a directory local to one host. `None` if the file cannot be written.
    lock_file: Option<File>,
    /// The parents of new directories, until they are synced.
    unsynced: Vec<PathBuf>,
}

impl Directory {
    /// Creates the directory if necessary, and locks it. Waits for no sync.
    pub(super) fn create(location: &Location) -> io::Result<Directory> {
        let path = std::path::absolute(location.trusted_path()?)?;
        let missing = path.ancestors().take_while(|above| !above.exists());
        let unsynced = missing.filter_map(Path::parent).map(Path::to_owned).collect();
        files::create_folder(&path)?;

        Ok(Directory { unsynced, ..Directory::lock(location)? })
    }

    /// Fails with [`ErrorKind::ResourceBusy`] if another agent has the lock.
    pub(super) fn lock(location: &Location) -> io::Result<Directory> {
        // Some shares show one owner for all files, even for a directory that was just created.
        let path = location.trusted_path()?.to_owned();
        let handle = locked(File::open(&path)?)?;

        // A directory in a newer format must not get a lock file.
        owner::check_format(&path)?;
        let lock_file = open_lock_file(&path).ok().map(locked).transpose()?;
        Ok(Directory { path, handle, lock_file, unsynced: Vec::new() })
    }

    /// False if the directory was deleted or moved.
    pub(super) fn is_in_place(&self) -> bool {
        let inode = |found: io::Result<std::fs::Metadata>| found.ok().map(|found| found.ino());
        inode(self.path.metadata()) == inode(self.handle.metadata())
    }

    /// Completes what the start has left out because it needs a working disk.
    pub(super) fn prepare(&mut self) -> io::Result<()> {
        files::unless_full(files::probe(&self.path))?;
        if self.lock_file.is_none() {
            self.lock_file = Some(locked(open_lock_file(&self.path)?)?);
        }

        self.unsynced.iter().try_for_each(|parent| files::sync(parent))?;
        self.unsynced.clear();
        Ok(())
    }
}

fn open_lock_file(folder: &Path) -> io::Result<File> {
    let path = folder.join(LOCK_FILE);
    files::private_file().open(&path).map_err(|error| files::about(&path, &error))
}

fn locked(file: File) -> io::Result<File> {
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::new(ErrorKind::ResourceBusy, "another agent uses it"))
        }
        Err(TryLockError::Error(error)) => Err(error),
    }
}
