//! Operations on the files of a state directory, and its JSON files with a version and a checksum.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The version of the directory's format.
pub(super) const VERSION: u32 = 2;
/// Enough for two values of the greatest length, with every byte escaped.
const MAX_JSON_LEN: u64 = 64 << 20;

#[derive(Serialize, Deserialize)]
struct Envelope {
    version: u32,
    /// The [`hash`] of `data` as it is stored, so that it does not depend on the reader's types.
    checksum: String,
    data: Box<RawValue>,
}

/// What the files of all versions have.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

pub(super) enum Json<T> {
    Missing,
    Damaged(String),
    Whole { version: u32, data: T },
}

/// The first 128 bits of BLAKE3, in hexadecimal.
pub(super) fn hash(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex()[..32].to_owned()
}

/// Fails if the file is unreadable, or its format is newer.
pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Json<T>> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(MAX_JSON_LEN).read_to_end(&mut bytes)) {
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Json::Missing),
        Err(error) => return Err(about(path, &error)),
    }

    if let Ok(Versioned { version }) = serde_json::from_slice(&bytes) {
        check_version(path, version)?;
    }
    Ok(unwrap_json(&bytes).unwrap_or_else(|damage| Json::Damaged(damage.to_string())))
}

fn unwrap_json<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<Json<T>> {
    let Envelope { version, checksum, data } = serde_json::from_slice(bytes)?;
    if checksum != hash(data.get().as_bytes()) {
        return Ok(Json::Damaged("wrong checksum".to_owned()));
    }
    Ok(Json::Whole { version, data: serde_json::from_str(data.get())? })
}

pub(super) fn check_version(path: &Path, version: u32) -> io::Result<()> {
    if version <= VERSION {
        return Ok(());
    }
    let error = format!("it has the format version {version}, which needs a newer agent");
    Err(about(path, &io::Error::new(ErrorKind::Unsupported, error)))
}

pub(super) fn write_json(folder: &Path, name: &str, data: &impl Serialize) -> io::Result<()> {
    let data = serde_json::value::to_raw_value(data)?;
    let envelope = Envelope { version: VERSION, checksum: hash(data.get().as_bytes()), data };
    replace(folder, name, (serde_json::to_string(&envelope)? + "\n").as_bytes())
}

/// Replaces a file atomically, and waits for the disk.
fn replace(folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let draft = folder.join(format!("{name}.tmp"));
    let mut file = private_file().truncate(true).open(&draft)?;
    file.write_all(content)?;
    file.sync_all()?;

    fs::rename(draft, folder.join(name))?;
    sync(folder)
}

/// Options that open a file for writing, and create it for this user alone.
pub(super) fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).mode(0o600);
    options
}

pub(super) fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| match error.kind() {
        // An existing directory is no error, so something else has this name.
        ErrorKind::AlreadyExists => ErrorKind::NotADirectory.into(),
        _ => error,
    })
}

pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// The names in a directory, which need not exist.
pub(super) fn names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = unless_missing(fs::read_dir(folder))?.into_iter().flatten();
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

pub(super) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Whether more room could make a difference.
pub(super) fn lacks_room<T>(outcome: &io::Result<T>) -> bool {
    let is_full = |kind| matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
    outcome.as_ref().is_err_and(|error| is_full(error.kind()))
}

/// Returns whether a step has succeeded that must not keep deletions from making room.
pub(super) fn unless_full(outcome: io::Result<()>) -> io::Result<bool> {
    if lacks_room(&outcome) { Ok(false) } else { outcome.map(|()| true) }
}

/// Unlike [`Path::exists`], this does not mistake a failing disk for a missing file.
pub(super) fn exists(path: &Path) -> io::Result<bool> {
    match path.try_exists() {
        Err(error) if error.kind() == ErrorKind::NotADirectory => Ok(false),
        found => found.map_err(|error| about(path, &error)),
    }
}

/// Returns the first of the paths that exists.
pub(super) fn first_existing(paths: impl Iterator<Item = PathBuf>) -> io::Result<Option<PathBuf>> {
    paths
        .filter_map(|path| exists(&path).map(|it| it.then_some(path)).transpose())
        .next()
        .transpose()
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// An unused name for a file that is set aside.
pub(super) fn aside_name(path: &Path) -> io::Result<PathBuf> {
    let mut number = 1;
    loop {
        let name = with_suffix(path, &format!(".aside-{number}"));
        if !exists(&name)? {
            return Ok(name);
        }
        number += 1;
    }
}

/// Renames a file or directory, if it exists, to make room for another.
pub(super) fn set_aside(path: &Path) -> io::Result<()> {
    let aside = aside_name(path)?;
    if unless_missing(fs::rename(path, &aside))?.is_some() {
        report_aside(&aside);
    }
    Ok(())
}

pub(super) fn report_aside(file: &Path) {
    tracing::warn!(?file, "state file set aside: starting without it");
}

/// Whether a file can be written here. Leaves nothing behind.
pub(super) fn probe(folder: &Path) -> io::Result<()> {
    // Its errors can name the temporary file, and so would differ each time.
    let mut file = tempfile::tempfile_in(folder).map_err(|error| io::Error::from(error.kind()))?;
    // Some file systems keep smaller files in their inodes, which works when they are full.
    file.write_all(&[0; 1_024])
}

/// Adds the name of a file to an error.
pub(super) fn about(path: &Path, error: &io::Error) -> io::Error {
    let name = path.file_name().unwrap_or_default().display();
    io::Error::new(error.kind(), format!("{name}: {error}"))
}
