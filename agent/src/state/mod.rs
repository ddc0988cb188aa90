//! The state directory: what an agent keeps over restarts.
//!
//! `owner.json` names the node, `peers.json` has recent peers, and each key has a file of its own.
//! So a write costs the same however many keys there are, and a damaged file loses one key.

mod default_directory;
mod directory;
mod keys;
mod owner;
mod peers;
mod records;

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, Weak};

use default_directory::DefaultDirectory;
use directory::{Content, Directory};
use keys::Location;
pub(crate) use keys::{Change, Restored, StoredKeys};
use owner::Owner;
pub(crate) use peers::StoredPeers;
use rustix::fs::Access;

use crate::config::{Config, StateDir};
use crate::exit::Failure;

/// What was found in the state directory. Its lock lasts while `keys` or `peers` exists.
pub(crate) struct State {
    pub(crate) keys: Arc<StoredKeys>,
    pub(crate) restored: Restored,
    /// Not in a default directory, because an experiment must not wait for the peers of the last.
    pub(crate) peers: Option<StoredPeers>,
}

/// Observes this process's lock on the state directory, without holding it.
pub(crate) struct LockProbe(Weak<Directory>);

impl LockProbe {
    fn of(folder: &Arc<Directory>) -> LockProbe {
        LockProbe(Arc::downgrade(folder))
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl State {
    /// `None` if storing is turned off.
    pub(crate) fn open(config: &Config) -> Result<Option<State>, Failure> {
        let state = match &config.state_dir {
            StateDir::Off => return Ok(None),
            StateDir::Configured(path) => {
                State::open_configured(path, config).map_err(|error| unusable(path, &error))
            }
            StateDir::Default(path) => {
                let default = DefaultDirectory::new(path.clone(), Owner::of(config));
                State::restore(Location::Default(default), None, config).map_err(Failure::failed)
            }
        };
        state.map(Some)
    }

    fn open_configured(path: &Path, config: &Config) -> io::Result<State> {
        let folder = lock_for(&Owner::of(config), path)?;
        folder.probe();
        let peers = StoredPeers::load(Arc::clone(&folder))?;
        State::restore(Location::Configured(folder), Some(peers), config)
    }

    fn restore(
        location: Location,
        peers: Option<StoredPeers>,
        config: &Config,
    ) -> io::Result<State> {
        let keys = Arc::new(StoredKeys::new(location, config.keys.clone()));
        Ok(State { restored: keys.restore()?, keys, peers })
    }
}

/// Creates the directory if necessary, locks it, and makes it this node's.
fn lock_for(owner: &Owner, path: &Path) -> io::Result<Arc<Directory>> {
    let folder = Directory::lock(path)?;
    check_format(path)?;
    owner.claim(&folder)?;
    Ok(Arc::new(folder))
}

/// Files of a newer agent are left alone, whoever owns them.
fn check_format(path: &Path) -> io::Result<()> {
    directory::read::<serde_json::Value>(path, peers::FILE).map(drop)
}

fn unusable(path: &Path, error: &io::Error) -> Failure {
    let error = crate::ownership::explain(error, path, Access::READ_OK | Access::WRITE_OK);
    Failure::failed(format!(
        "cannot use the state directory {}: {error}; set `state_dir` to a writable directory that \
         only this agent uses",
        path.display()
    ))
}

/// Checks the directory without changing or locking it, and returns a warning if any.
pub(crate) fn check(config: &Config) -> Result<Option<String>, Failure> {
    match &config.state_dir {
        StateDir::Off => Ok(None),
        StateDir::Configured(path) => check_configured(path, config),
        StateDir::Default(path) => {
            let default = DefaultDirectory::new(path.clone(), Owner::of(config));
            let reason = default.check().err().map(|error| default.explain(&error));
            Ok(reason.map(|reason| format!("changes of keys will not survive a restart: {reason}")))
        }
    }
}

fn check_configured(path: &Path, config: &Config) -> Result<Option<String>, Failure> {
    let is_of_another_user =
        |found: std::fs::Metadata| ![0, rustix::process::geteuid().as_raw()].contains(&found.uid());
    match examine(path, &Owner::of(config)) {
        Ok(Content::Whole(found)) if found != Owner::of(config) => Ok(Some(format!(
            "the state directory {} belongs to {found}, so its keys and peers will be set aside at \
             startup; to adopt them, delete {} in it",
            path.display(),
            owner::FILE
        ))),
        Ok(_) => Ok(None),
        Err(error)
            if error.kind() == ErrorKind::PermissionDenied
                && path.metadata().is_ok_and(is_of_another_user) =>
        {
            let path = path.display();
            Ok(Some(format!(
                "this user cannot write to the state directory {path}; run the check as its owner"
            )))
        }
        Err(error) => Err(unusable(path, &error)),
    }
}

fn examine(path: &Path, own: &Owner) -> io::Result<Content<Owner>> {
    // The agent creates the folders that are missing.
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().find(|above| above.symlink_metadata().is_ok());
    directory::probe(existing.unwrap_or(&path))?;
    check_format(&path)?;

    // The files of another node are moved without being read.
    let owner = directory::read::<Owner>(&path, owner::FILE)?;
    let is_foreign = matches!(&owner, Content::Whole(found) if found != own);
    check_files(&path, |name| directory::is_journal(name) || (is_content(name) && !is_foreign))?;
    check_files(&path.join(own.subfolder()), is_content)?;
    Ok(owner)
}

/// Whether a file has keys or peers.
fn is_content(name: &str) -> bool {
    name == peers::FILE || records::is_record(name)
}

/// Fails if a file that the start would read is unreadable, or has a newer format.
fn check_files(folder: &Path, is_read_at_start: impl Fn(&str) -> bool) -> io::Result<()> {
    if !folder.is_dir() {
        return Ok(());
    }
    for name in directory::names(folder)?.iter().filter(|name| is_read_at_start(name)) {
        directory::read::<serde_json::Value>(folder, name)?;
    }
    Ok(())
}
