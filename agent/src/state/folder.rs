//! A locked folder of JSON files with a version and a checksum, each replaced atomically.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::{Builder, NamedTempFile};

const VERSION: u32 = 1;
/// Enough for two values of the greatest length, with every byte escaped.
const MAX_FILE_LEN: u64 = 64 << 20;
const STAGED_PREFIX: &str = ".chitchat-staged-";

#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    version: u32,
    /// The [`hash`] of `data` as compact JSON.
    checksum: String,
    data: T,
}

/// What the files of all versions have.
#[derive(Deserialize)]
struct Versioned {
    version: u32,
}

/// The first 128 bits of BLAKE3, in hexadecimal.
pub(super) fn hash(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex()[..32].to_owned()
}

fn checksum(data: &impl Serialize) -> io::Result<String> {
    Ok(hash(&serde_json::to_vec(data)?))
}

pub(super) struct Folder {
    pub(super) path: PathBuf,
    /// Holds the lock, which the system releases however the process ends.
    handle: File,
}

impl Folder {
    /// Creates the folder if necessary, locks it, and removes what a killed agent was writing.
    pub(super) fn lock(path: &Path) -> io::Result<Folder> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        let handle = File::open(path)?;
        flock(&handle, FlockOperation::NonBlockingLockExclusive).map_err(|error| match error {
            Errno::WOULDBLOCK => io::Error::other("another agent uses it"),
            _ => error.into(),
        })?;
        let folder = Folder { path: path.to_owned(), handle };
        for name in folder.names()?.iter().filter(|name| name.starts_with(STAGED_PREFIX)) {
            folder.remove(name)?;
        }
        Ok(folder)
    }

    pub(super) fn names(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.path)?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    /// `None` if the file does not exist, or is damaged and has been set aside.
    pub(super) fn read<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
    ) -> io::Result<Option<T>> {
        let mut bytes = Vec::new();
        let file = File::open(self.path.join(name));
        match file.and_then(|file| file.take(MAX_FILE_LEN).read_to_end(&mut bytes)) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io::Error::other(format!("{name}: {error}"))),
        }
        if let Ok(Versioned { version }) = serde_json::from_slice(&bytes)
            && version > VERSION
        {
            return Err(io::Error::other(format!(
                "{name} has the format version {version}, which needs a newer agent"
            )));
        }
        let damage = match serde_json::from_slice::<Envelope<T>>(&bytes) {
            Ok(file) if file.checksum == checksum(&file.data)? => return Ok(Some(file.data)),
            Ok(_) => "wrong checksum".to_owned(),
            Err(error) => error.to_string(),
        };
        self.set_aside(name, &format!("it is damaged: {damage}"))?;
        Ok(None)
    }

    /// Gives a file that cannot be used a name that no other has, and reports it.
    pub(super) fn set_aside(&self, name: &str, reason: &str) -> io::Result<()> {
        let mut paths =
            (1..u32::MAX).map(|number| self.path.join(format!("{name}.aside-{number}")));
        let aside = paths.find(|path| !path.exists()).ok_or(ErrorKind::AlreadyExists)?;
        fs::rename(self.path.join(name), &aside)?;
        tracing::warn!(file = ?aside, reason, "state file set aside: starting without it");
        Ok(())
    }

    /// Writes `data` to the disk. The file is removed unless it is [committed](Self::commit).
    pub(super) fn stage(&self, data: &impl Serialize) -> io::Result<NamedTempFile> {
        let envelope = Envelope { version: VERSION, checksum: checksum(data)?, data };
        let mut bytes = serde_json::to_vec(&envelope)?;
        bytes.push(b'\n');
        let staged = Builder::new().prefix(STAGED_PREFIX).tempfile_in(&self.path)?;
        staged.as_file().write_all(&bytes)?;
        staged.as_file().sync_all()?;
        Ok(staged)
    }

    pub(super) fn commit(&self, staged: NamedTempFile, name: &str) -> io::Result<()> {
        staged.persist(self.path.join(name))?;
        self.handle.sync_all()
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        // Checked first, so that keys with a time to live work on a disk that became read-only.
        if path.try_exists()? {
            fs::remove_file(path)?;
            self.handle.sync_all()?;
        }
        Ok(())
    }
}
