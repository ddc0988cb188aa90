//! The state directory: what an agent keeps over restarts.
//!
//! `owner.json` names the node, and an SQLite database has its keys and peers. The start only locks
//! and reads the directory. So it waits for no sync, works on a full disk, and changes nothing if it
//! fails. Everything else happens before the first write.

mod check;
mod contents;
mod database;
mod directory;
mod expiring;
mod files;
mod format_1;
mod index;
mod initial_keys;
mod owner;
mod peers;
mod row;
mod store;
mod upkeep;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) use check::{Inspection, check, check_in_use, check_pending};
use chitchat::tls::NodeTls;
use contents::Contents;
pub(crate) use directory::prepare_default_file;
use directory::{Directory, Location};
pub(crate) use initial_keys::InitialKeys;
use owner::{Claim, Owner};
pub(crate) use peers::{PeerRemover, StoredPeers};
use row::Row;
use store::Found;
pub(crate) use store::{Change, Store};
pub(crate) use upkeep::{follow_owner, keep_tidy, store_at_stop, store_expiring};

use crate::config::Config;
use crate::exit::Failure;

/// How long the previous agent may take to release a default directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// What was found in the state directory. Its lock lasts while `store` exists.
pub(crate) struct State {
    pub(crate) store: Arc<Store>,
    pub(crate) peers: StoredPeers,
    rows: Vec<Row>,
}

impl State {
    /// Blocks. `None` if storing is turned off.
    pub(crate) fn open(config: &Config, tls: Option<&NodeTls>) -> Result<Option<State>, Failure> {
        let Some(location) = Location::of(&config.state_dir) else { return Ok(None) };
        tracing::info!(path = ?location.shown(), "opening the state directory");

        let owner = Owner::of(config, tls);
        let (directory, Contents { rows, clean, .. }, former, is_declined) =
            match read(&location, &owner) {
                Ok(Some((directory, contents, former))) => {
                    (Some(directory), contents, former, false)
                }
                Ok(None) => (None, Contents::default(), None, false),
                Err(error) if location.is_default() => {
                    let reason = location.explain(&error);
                    tracing::warn!(reason, "cannot read the stored keys: starting without them");
                    (None, Contents::default(), None, true)
                }
                Err(error) => return Err(Failure::failed(location.explain(&error))),
            };

        // The node may have been moved to another cluster, which its old peers would merge with theirs.
        let has_moved = location.is_default()
            && former.is_some_and(|former| former.has_other_seeds_than(&owner));

        let found = Found { directory, is_declined, rows: &rows, clean };
        let store = Arc::new(Store::new(location, owner, config.keys.clone(), found));
        check::read_through(&store);
        let peers = StoredPeers::new(Arc::clone(&store), &rows, config, has_moved);
        Ok(Some(State { peers, store, rows }))
    }

    /// Combines the configured and the stored keys. `complete` adds those of the agent itself.
    pub(crate) fn take_initial_keys(
        &mut self,
        config: &Config,
        complete: impl Fn(&mut BTreeMap<String, String>),
    ) -> InitialKeys {
        let rows = std::mem::take(&mut self.rows);
        let (keys, rejected) = initial_keys::restore(config, &rows, complete);
        self.store.reject(rejected);
        keys
    }
}

/// The locked directory, its contents, and the owner that it names.
type Opened = (Directory, Contents, Option<Owner>);

/// `None` if a default directory does not exist yet.
fn read(location: &Location, owner: &Owner) -> io::Result<Option<Opened>> {
    let directory = match location {
        Location::Configured(_) => Directory::create(location)?,
        Location::Default(Some(path)) if may_exist(path) => wait_for_lock(location)?,
        Location::Default(_) => return Ok(None),
    };

    let claim = Claim::read(&directory.path, owner)?;
    let contents = Contents::read(&claim, None)?;
    for reason in &contents.damage {
        tracing::warn!(reason, "a state file is damaged: starting with what is intact");
    }
    Ok(Some((directory, contents, claim.named().cloned())))
}

/// A home that this user cannot enter has nothing of this agent. Other errors show when it is locked.
fn may_exist(path: &Path) -> bool {
    files::exists(path).unwrap_or_else(|error| error.kind() != ErrorKind::PermissionDenied)
}

fn wait_for_lock(location: &Location) -> io::Result<Directory> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match Directory::lock(location) {
            Err(error) if error.kind() == ErrorKind::ResourceBusy && Instant::now() < deadline => {
                std::thread::sleep(LOCK_INTERVAL);
            }
            locked => return locked,
        }
    }
}
