//! The state folder: what an agent keeps over restarts.
//!
//! `owner.json` names the node, `peers.json` has recent peers, and each key has a file
//! `key-HASH.json`. So a write costs the same however many keys there are, a damaged file loses one
//! key, and deleting works on a full disk.

mod directory;
mod keys;
mod owner;
mod peers;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, Weak};

use directory::{Content, Directory};
pub(crate) use keys::{Change, StoredKeys};
use owner::Owner;
pub(crate) use peers::StoredPeers;
use rustix::fs::Access;

use crate::config::Config;
use crate::exit::Failure;

/// What was found in the state folder. The folder is locked while `keys` or `peers` exists.
pub(crate) struct State {
    pub(crate) keys: Arc<StoredKeys>,
    /// The stored values, which override the configured ones.
    pub(crate) restored: BTreeMap<String, String>,
    pub(crate) peers: StoredPeers,
    pub(crate) lock: LockProbe,
}

/// Observes this process's lock on the state directory, without holding it.
#[derive(Clone)]
pub(crate) struct LockProbe(Weak<Directory>);

impl LockProbe {
    pub(crate) fn is_locked(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl State {
    pub(crate) fn open(path: &Path, config: &Config) -> Result<State, Failure> {
        let state = Directory::lock(path).map(Arc::new).and_then(|folder| {
            check_format(path)?;
            Owner::of(config).claim(&folder)?;
            folder.probe();
            let lock = LockProbe(Arc::downgrade(&folder));
            let peers = StoredPeers::load(Arc::clone(&folder))?;
            let keys = Arc::new(StoredKeys::new(folder, config.keys.clone()));
            Ok(State { restored: keys.load()?, keys, peers, lock })
        });
        state.map_err(|error| unusable(path, &error))
    }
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

/// Checks the configured folder without changing or locking it, and returns a warning if any.
pub(crate) fn check(config: &Config) -> Result<Option<String>, Failure> {
    let Some(path) = &config.state_dir else { return Ok(None) };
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
    name == peers::FILE || keys::is_key_file(name)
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
