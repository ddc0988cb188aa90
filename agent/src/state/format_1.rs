//! The import of format 1, which had a JSON file for each key.
//!
//! `key-HASH.json` has a value, `deleted-HASH.json` the deletion of a configured key, and
//! `peers.json` the peers. A journal lists the staged files of a batch that still has to be completed.
//! The import moves them into a subdirectory, the *archive*, which is removed once the database is in
//! place. That takes two steps because old files next to a database are imported again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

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
    let rest = name.strip_prefix("key-").or_else(|| name.strip_prefix("deleted-"));
    let hash = rest.and_then(|rest| rest.strip_suffix(".json"));
    hash.is_some_and(|hash| hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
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

/// Makes room for the archive. Files of an earlier import must not be overwritten.
pub(super) fn clear_archive(folder: &Path) -> io::Result<()> {
    let archive = folder.join(ARCHIVE);
    let has_earlier_import = files::names(&archive)?.iter().any(|name| is_part(name));
    if has_earlier_import { files::set_aside(&archive) } else { Ok(()) }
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

    tracing::info!("stored keys and peers imported");
    Ok(())
}

/// Deletes the archived files that the database has replaced. The others may be the only copy of a
/// key, and are set aside. The rows must be on the disk.
///
/// No write depends on this, so a file that cannot be read or deleted is set aside too.
pub(super) fn remove_archive(folder: &Path, has_row: impl Fn(&str) -> bool) {
    let archive = folder.join(ARCHIVE);
    if !archive.exists() {
        return;
    }

    let mut kept = Vec::new();
    for name in files::names(&archive).unwrap_or_default() {
        let path = archive.join(&name);
        let is_deleted = is_replaced(&name, &path, &has_row) && fs::remove_file(&path).is_ok();
        if !is_deleted {
            kept.push(name);
        }
    }

    // A journal only says which of the other files count.
    if kept.iter().all(|name| is_journal(name) && parse::<Journal>(&archive.join(name)).is_some()) {
        for name in kept {
            let _ = fs::remove_file(archive.join(name));
        }
    }

    if fs::remove_dir(&archive).is_err() {
        set_remainder_aside(&archive);
    }
}

fn is_replaced(name: &str, path: &Path, has_row: impl Fn(&str) -> bool) -> bool {
    match name {
        // These have no keys, and the agent keeps its own record of both up to date.
        PEERS | owner::FILE => parse::<IgnoredAny>(path).is_some(),
        _ => is_part(name) && parse::<Record>(path).is_some_and(|record| has_row(&record.key)),
    }
}

fn parse<T: DeserializeOwned>(path: &Path) -> Option<T> {
    read_file(path, &mut Vec::new()).ok()?
}

fn set_remainder_aside(archive: &Path) {
    let moved = files::aside_name(archive).and_then(|to| fs::rename(archive, &to).map(|()| to));
    match moved {
        Ok(directory) => tracing::warn!(
            ?directory,
            "old state files set aside, because they may have keys that the database lacks; set the \
             keys that you still need, and delete the directory"
        ),
        Err(error) => tracing::warn!(
            directory = ?archive,
            %error,
            "cannot set old state files aside; the next start tries again"
        ),
    }
}
