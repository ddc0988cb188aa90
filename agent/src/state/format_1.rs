//! The import of format 1, which had a JSON file for each key.
//!
//! `key-HASH.json` has a value, `deleted-HASH.json` the deletion of a configured key, and
//! `peers.json` the peers. A journal lists the staged files of a batch that still has to be completed.
//! The import keeps all of them in a subdirectory, from which an operator can roll back.
//! The files of a key stay there until the key changes.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::files::{self, Json, unless_missing};
use super::owner;
use super::row::{Kind, Row};

/// Where the files go after the import.
pub(super) const ARCHIVE: &str = "format-1";
const PEERS: &str = "peers.json";
const STAGED_PREFIX: &str = ".chitchat-staged-";

/// For each name, the staged file that replaces it, or none to remove it.
type Journal = Vec<(String, Option<String>)>;

#[derive(Deserialize)]
struct Record {
    key: String,
    value: Option<String>,
    configured: Option<String>,
}

/// Whether a file belongs to this format.
pub(super) fn is_part(name: &str) -> bool {
    name == PEERS || name.starts_with(STAGED_PREFIX) || is_record(name)
}

fn is_record(name: &str) -> bool {
    record_hash(name).is_some()
}

fn record_hash(name: &str) -> Option<&str> {
    let rest = name.strip_prefix("key-").or_else(|| name.strip_prefix("deleted-"));
    let hash = rest?.strip_suffix(".json")?;
    (hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(hash)
}

fn is_journal(name: &str) -> bool {
    name.starts_with(STAGED_PREFIX) && name.ends_with(".journal")
}

/// Returns the paths of this format's files by name.
pub(super) fn find(folders: &[PathBuf]) -> io::Result<BTreeMap<String, PathBuf>> {
    let mut paths = BTreeMap::new();
    for folder in folders {
        let names = files::names(folder)?.into_iter().filter(|name| is_part(name));
        paths.extend(names.map(|name| (name.clone(), folder.join(name))));
    }
    Ok(paths)
}

/// Returns the rows, and describes the damaged files. Changes nothing.
///
/// A key can have both a deletion and a value. The value then comes later, and wins.
pub(super) fn read(mut paths: BTreeMap<String, PathBuf>) -> io::Result<(Vec<Row>, Vec<String>)> {
    let mut damage = Vec::new();
    for (_, journal) in paths.clone().iter().filter(|(name, _)| is_journal(name)) {
        replay(read_file(journal, &mut damage)?.unwrap_or_default(), &mut paths);
    }

    let mut rows = Vec::new();
    for (_, path) in paths.iter().filter(|(name, _)| is_record(name)) {
        if let Some(Record { key, value, configured }) = read_file(path, &mut damage)? {
            rows.push(Row { configured, ..Row::new(Kind::Key, &key, value) });
        }
    }

    if let Some(path) = paths.get(PEERS) {
        let peers: BTreeMap<String, serde_json::Value> =
            read_file(path, &mut damage)?.unwrap_or_default();
        rows.extend(
            peers.iter().map(|(id, addrs)| Row::new(Kind::Peer, id, Some(addrs.to_string()))),
        );
    }
    Ok((rows, damage))
}

fn replay(journal: Journal, paths: &mut BTreeMap<String, PathBuf>) {
    for (name, staged) in journal {
        match staged {
            // A staged file that is gone has already got its name.
            Some(staged) => {
                let path = paths.remove(&staged);
                paths.extend(path.map(|path| (name, path)));
            }
            None => drop(paths.remove(&name)),
        }
    }
}

fn read_file<T: DeserializeOwned>(path: &Path, damage: &mut Vec<String>) -> io::Result<Option<T>> {
    match files::read_json(path)? {
        Json::Missing => {}
        Json::Damaged(reason) => {
            damage.push(files::about(path, &io::Error::other(reason)).to_string());
        }
        Json::Whole { data, .. } => return Ok(Some(data)),
    }
    Ok(None)
}

/// Makes room for the archive. Files of an earlier import must not return with a rollback.
pub(super) fn clear_archive(folder: &Path) -> io::Result<()> {
    let archive = folder.join(ARCHIVE);
    let has_earlier_import = files::names(&archive)?.iter().any(|name| is_part(name));
    if has_earlier_import { files::set_aside(&archive) } else { Ok(()) }
}

/// Copies the file that names the owner, before it gets the new format.
pub(super) fn archive_owner(folder: &Path) -> io::Result<()> {
    let archive = folder.join(ARCHIVE);
    files::create_folder(&archive)?;
    files::replace(&archive, owner::FILE, &fs::read(folder.join(owner::FILE))?)
}

/// Moves the remaining files into the archive.
pub(super) fn archive(folder: &Path) -> io::Result<()> {
    let paths = find(&[folder.to_owned()])?;
    if paths.is_empty() {
        return Ok(());
    }

    let archive = folder.join(ARCHIVE);
    files::create_folder(&archive)?;
    for (name, path) in paths {
        unless_missing(fs::rename(path, archive.join(name)))?;
    }
    files::sync(&archive)?;
    files::sync(folder)?;

    tracing::info!(
        ?archive,
        "stored keys and peers imported; the old files are kept for a rollback"
    );
    Ok(())
}

/// The files in the archive that contain keys.
#[derive(Default)]
pub(super) struct Archive {
    /// By the [hash](files::hash) of their key.
    current: HashMap<String, Vec<PathBuf>>,
    /// Those that are still to be deleted.
    outdated: Vec<PathBuf>,
}

impl Archive {
    /// Finds the files, of which there are usually none.
    pub(super) fn load(&mut self, folder: &Path) -> io::Result<()> {
        self.current.clear();
        for (name, path) in find(&[folder.join(ARCHIVE)])? {
            let hash = match record_hash(&name) {
                Some(hash) => Some(hash.to_owned()),
                // The name of a staged file does not reveal its key.
                None => read_file::<Record>(&path, &mut Vec::new())?
                    .map(|record| files::hash(record.key.as_bytes())),
            };
            if let Some(hash) = hash {
                self.current.entry(hash).or_default().push(path);
            }
        }
        Ok(())
    }

    /// Deletes the files of keys that have changed, so that their former values are gone.
    pub(super) fn remove<'a>(&mut self, keys: impl Iterator<Item = &'a str>) {
        if self.current.is_empty() {
            return;
        }

        let paths = keys.filter_map(|key| self.current.remove(&files::hash(key.as_bytes())));
        self.outdated.extend(paths.flatten());
        // The next checkpoint tries again.
        let _ = self.finish_removals();
    }

    pub(super) fn finish_removals(&mut self) -> io::Result<()> {
        while let Some(path) = self.outdated.last() {
            unless_missing(fs::remove_file(path))?;
            self.outdated.pop();
        }
        Ok(())
    }
}
