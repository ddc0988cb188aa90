//! Which node a state folder belongs to.
//!
//! Disks are cloned, and hosts renamed. A node that finds the files of another moves them into a
//! subfolder that is named after their owner, and takes its own files out of such a subfolder. So
//! a start under a wrong name loses nothing. Each step can be repeated after a crash.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use super::directory::{self, Directory, hash};
use super::is_content;
use crate::config::Config;

pub(super) const FILE: &str = "owner.json";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    cluster_id: String,
    node_id: String,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of cluster {:?}", self.node_id, self.cluster_id)
    }
}

impl Owner {
    pub(super) fn of(config: &Config) -> Owner {
        let node = &config.node;
        Owner { cluster_id: node.cluster_id().to_owned(), node_id: node.node_id().to_owned() }
    }

    /// Where its files are while another node uses the folder.
    pub(super) fn subfolder(&self) -> String {
        format!(
            "foreign-{}",
            &hash(format!("{}\0{}", self.cluster_id, self.node_id).as_bytes())[..16]
        )
    }

    /// Makes the folder this node's. One that names no owner is adopted.
    pub(super) fn claim(&self, folder: &Directory) -> io::Result<()> {
        match folder.read::<Owner>(FILE)? {
            Some(found) if found == *self => {}
            Some(found) => {
                let aside = folder.path.join(found.subfolder());
                if move_contents(&folder.path, &aside)? {
                    tracing::warn!(
                        folder = ?aside,
                        "the state folder belongs to {found}: its keys and peers are set aside; to \
                         adopt them, stop the agent and move the files back up"
                    );
                }
                folder.write(FILE, self)?;
            }
            // The agent also runs with a folder that it cannot write, and reports that.
            None => drop(folder.write_unsynced(FILE, self)),
        }
        let own = folder.path.join(self.subfolder());
        if own.is_dir() {
            if move_contents(&own, &folder.path)? {
                tracing::info!(folder = ?own, "state that was set aside is in use again");
            }
            // It stays if somebody has put other files there.
            let _ = fs::remove_dir(own);
        }
        Ok(())
    }
}

/// Moves keys and peers. False if there are none.
fn move_contents(from: &Path, to: &Path) -> io::Result<bool> {
    let mut names = directory::names(from)?;
    names.retain(|name| is_content(name));
    if names.is_empty() {
        return Ok(false);
    }
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for name in names {
        fs::rename(from.join(&name), to.join(&name))?;
    }
    for folder in [to, from] {
        File::open(folder)?.sync_all()?;
    }
    Ok(true)
}
