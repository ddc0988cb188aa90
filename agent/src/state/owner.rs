//! Which node of which cluster a state directory belongs to.
//!
//! Disks are cloned, hosts renamed, and cluster ids reused. A node that finds the files of another
//! moves them into a subdirectory that is named after their owner, and takes its own files out of such
//! a subdirectory. So a start under a wrong name loses nothing. Each step can be repeated after a crash.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use chitchat::tls::NodeTls;
use serde::{Deserialize, Serialize};

use super::files::{self, Json, hash, unless_missing};
use super::{database, format_1};
use crate::config::Config;

pub(super) const FILE: &str = "owner.json";
/// The owner of a subdirectory. It has another name, so that all files can be moved up to adopt them.
const FORMER_FILE: &str = "former-owner.json";
const SUBFOLDER_PREFIX: &str = "foreign-";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    cluster_id: String,
    node_id: String,
    /// `None` in format 1, or if the credentials cannot be read.
    traits: Option<ClusterTraits>,
}

/// What distinguishes clusters that have the same id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClusterTraits {
    /// The fingerprints of the trusted CAs.
    cas: BTreeSet<String>,
    seeds: BTreeSet<String>,
}

impl ClusterTraits {
    /// Operators replace a secret, or the seeds, but hardly all of both in one step.
    fn is_unrelated_to(&self, other: &ClusterTraits) -> bool {
        is_replaced(&self.cas, &other.cas) && is_replaced(&self.seeds, &other.seeds)
    }
}

fn is_replaced(old: &BTreeSet<String>, new: &BTreeSet<String>) -> bool {
    old != new && old.is_disjoint(new)
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of cluster {:?}", self.node_id, self.cluster_id)
    }
}

impl Owner {
    pub(super) fn of(config: &Config, tls: Option<&NodeTls>) -> Owner {
        let cas = match tls {
            Some(tls) => Some(tls.current().trust_anchors().keys().cloned().collect()),
            None => config.transport.tls().is_none().then(BTreeSet::new),
        };
        Owner {
            cluster_id: config.node.cluster_id().to_owned(),
            node_id: config.node.node_id().to_owned(),
            traits: cas
                .map(|cas| ClusterTraits { cas, seeds: config.seeds.iter().cloned().collect() }),
        }
    }

    fn has_ids_of(&self, other: &Owner) -> bool {
        (&self.cluster_id, &self.node_id) == (&other.cluster_id, &other.node_id)
    }

    fn is_same_node(&self, other: &Owner) -> bool {
        let traits = Option::zip(self.traits.as_ref(), other.traits.as_ref());
        self.has_ids_of(other) && !traits.is_some_and(|(own, other)| own.is_unrelated_to(other))
    }

    /// Whether the two have no configured seed in common, although one of them has some.
    pub(super) fn has_other_seeds_than(&self, other: &Owner) -> bool {
        let traits = Option::zip(self.traits.as_ref(), other.traits.as_ref());
        traits.is_some_and(|(own, other)| is_replaced(&own.seeds, &other.seeds))
    }

    /// Describes it to a node that is not the same.
    pub(super) fn as_seen_by(&self, other: &Owner) -> String {
        let difference =
            if self.has_ids_of(other) { " with other credentials and seeds" } else { "" };
        format!("{self}{difference}")
    }

    /// Where its files are while another node uses the directory.
    fn subfolder(&self, folder: &Path) -> PathBuf {
        let mut name = format!("{}\0{}", self.cluster_id, self.node_id);
        if let Some(ClusterTraits { cas, seeds }) = &self.traits {
            name += &serde_json::json!([cas, seeds]).to_string();
        }
        folder.join(format!("{SUBFOLDER_PREFIX}{}", &hash(name.as_bytes())[..16]))
    }

    pub(super) fn write(&self, folder: &Path) -> io::Result<()> {
        files::write_json(folder, FILE, self)
    }

    /// Like [`write`](Self::write), but leaves the disk alone if the directory already names it.
    pub(super) fn update(&self, folder: &Path) -> io::Result<()> {
        match files::read_json::<Owner>(&folder.join(FILE))? {
            Json::Whole { data, .. } if data == *self => Ok(()),
            _ => self.write(folder),
        }
    }

    /// Finds the owner under which this node's files were set aside.
    fn find_former(&self, folder: &Path) -> io::Result<Option<Owner>> {
        let mut names = files::names(folder)?;
        names.retain(|name| name.starts_with(SUBFOLDER_PREFIX));
        names.sort();

        let mut candidates = Vec::new();
        for name in names {
            match files::read_json::<Owner>(&folder.join(name).join(FORMER_FILE)) {
                Ok(Json::Whole { data, .. }) => candidates.push(data),
                Err(error) if !is_of_another_agent(&error) => return Err(error),
                _ => {}
            }
        }
        // The subdirectories of format 1 do not name their owner.
        candidates.push(Owner { traits: None, ..self.clone() });

        for owner in candidates {
            if owner.is_same_node(self) && files::exists(&owner.subfolder(folder))? {
                return Ok(Some(owner));
            }
        }
        Ok(None)
    }
}

/// Fails if the directory has a newer format, or the file that says so is unreadable.
pub(super) fn check_format(folder: &Path) -> io::Result<()> {
    files::read_json::<serde_json::Value>(&folder.join(FILE)).map(drop)
}

/// Whether a subdirectory is unreadable because of its user or its format, or is no directory.
fn is_of_another_agent(error: &io::Error) -> bool {
    use ErrorKind::{NotADirectory, PermissionDenied, Unsupported};
    matches!(error.kind(), PermissionDenied | Unsupported | NotADirectory)
}

/// How a node relates to a directory.
pub(super) struct Claim {
    folder: PathBuf,
    found: Json<Owner>,
    is_foreign: bool,
    /// The owner whose subdirectory has files of this node.
    former: Option<Owner>,
}

impl Claim {
    /// Changes nothing. A directory that names no owner is adopted.
    pub(super) fn read(folder: &Path, own: &Owner) -> io::Result<Claim> {
        let found = files::read_json::<Owner>(&folder.join(FILE))?;
        let named = if let Json::Whole { data, .. } = &found { Some(data) } else { None };
        let is_foreign = named.is_some_and(|named| !named.is_same_node(own));

        let former = match named {
            _ if is_foreign => own.find_former(folder)?,
            _ if files::exists(&folder.join(database::FILE))? => None,
            // A move was interrupted.
            Some(named) => files::exists(&named.subfolder(folder))?.then(|| named.clone()),
            None => own.find_former(folder)?,
        };
        Ok(Claim { folder: folder.to_owned(), found, is_foreign, former })
    }

    /// The other node that the directory belongs to.
    pub(super) fn foreign_owner(&self) -> Option<&Owner> {
        self.named().filter(|_| self.is_foreign)
    }

    pub(super) fn named(&self) -> Option<&Owner> {
        if let Json::Whole { data, .. } = &self.found { Some(data) } else { None }
    }

    /// Whether an agent that knows only format 1 may have been the last to write this node's files.
    pub(super) fn has_format_1(&self) -> bool {
        !self.is_foreign && matches!(self.found, Json::Whole { version: ..=1, .. })
    }

    /// The directories that have this node's files.
    pub(super) fn folders(&self) -> Vec<PathBuf> {
        let top = (!self.is_foreign).then(|| self.folder.clone());
        top.into_iter().chain(self.former.iter().map(|it| it.subfolder(&self.folder))).collect()
    }

    /// Moves the files of another node out of the way, and those of this node into place.
    pub(super) fn carry_out(&self, own: &Owner) -> io::Result<()> {
        let folder = &*self.folder;
        if matches!(self.found, Json::Damaged(_)) {
            files::set_aside(&folder.join(FILE))?;
        }

        if let Some(other) = self.foreign_owner() {
            move_away(folder, other, own)?;
            self.former.as_ref().unwrap_or(own).write(folder)?;
        }

        if let Some(former) = &self.former {
            let subfolder = former.subfolder(folder);
            move_contents(&subfolder, folder)?;
            tracing::info!(folder = ?subfolder, "state that was set aside is in use again");

            unless_missing(fs::remove_file(subfolder.join(FORMER_FILE)))?;
            // It stays if somebody has put other files there.
            let _ = fs::remove_dir(subfolder);
        }
        Ok(())
    }
}

fn move_away(folder: &Path, other: &Owner, own: &Owner) -> io::Result<()> {
    if contents(folder)?.is_empty() {
        return Ok(());
    }

    let subfolder = other.subfolder(folder);
    files::create_folder(&subfolder)?;
    files::write_json(&subfolder, FORMER_FILE, other)?;
    move_contents(folder, &subfolder)?;

    tracing::warn!(
        folder = ?subfolder,
        "the state folder belongs to {}: its keys and peers are set aside; to adopt them, stop the \
         agent and move the files back up",
        other.as_seen_by(own)
    );
    Ok(())
}

/// The names of the files with keys and peers. The database is last, so it marks a complete move.
fn contents(folder: &Path) -> io::Result<Vec<String>> {
    let mut names = files::names(folder)?;
    names.retain(|it| database::is_part(it) || format_1::is_part(it) || it == format_1::ARCHIVE);
    names.sort_by_key(|name| name == database::FILE);
    Ok(names)
}

fn move_contents(from: &Path, to: &Path) -> io::Result<()> {
    database::make_movable(from)?;
    if files::exists(&from.join(database::FILE))? && files::exists(&to.join(database::FILE))? {
        database::set_aside(&to.join(database::FILE))?;
    }
    if files::exists(&from.join(format_1::ARCHIVE))? {
        files::set_aside(&to.join(format_1::ARCHIVE))?;
    }

    for name in contents(from)? {
        fs::rename(from.join(&name), to.join(&name))?;
    }
    files::sync(to)?;
    files::sync(from)
}
