//! The state folder: what an agent keeps over restarts.
//!
//! `peers.json` has recent peers, and each key has a file `key-HASH.json`. So a write costs the
//! same however many keys there are, a damaged file loses one key, and deleting works on a full
//! disk.

mod folder;
mod keys;
mod peers;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use folder::Folder;
pub(crate) use keys::StoredKeys;
pub(crate) use peers::StoredPeers;

use crate::exit::Failure;

/// What was found in the state folder. The folder is locked while any part of this exists.
pub(crate) struct State {
    pub(crate) keys: Arc<StoredKeys>,
    /// The stored values, which override the configured ones.
    pub(crate) restored: BTreeMap<String, String>,
    pub(crate) peers: StoredPeers,
}

impl State {
    pub(crate) fn open(
        path: &Path,
        configured: &BTreeMap<String, String>,
    ) -> Result<State, Failure> {
        let state = Folder::lock(path).map(Arc::new).and_then(|folder| {
            let peers = StoredPeers::load(Arc::clone(&folder))?;
            let keys = Arc::new(StoredKeys::new(folder, configured.clone()));
            Ok(State { restored: keys.load()?, keys, peers })
        });
        state.map_err(|error| {
            Failure::failed(format!(
                "cannot use the state folder {}: {error}; correct that, or set another `state_dir`",
                path.display()
            ))
        })
    }
}
