//! A locked folder of JSON files with a version and a checksum, each replaced atomically.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tempfile::{Builder, NamedTempFile, TempPath};

const VERSION: u32 = 1;
/// Enough for two values of the greatest length, with every byte escaped.
const MAX_FILE_LEN: u64 = 64 << 20;
const STAGED_PREFIX: &str = ".chitchat-staged-";
/// Ends the name of a [`Journal`] that counts. The name begins like that of a staged file, so that
/// an agent that knows no journals removes it, and it is never replayed over later changes.
const JOURNAL_SUFFIX: &str = ".journal";

/// Changes of several files that belong together. For each name, the staged file that replaces it,
/// or none to remove it.
type Journal = Vec<(String, Option<String>)>;

/// Changes that are on the disk, but not in effect.
pub(super) struct Staged {
    files: Vec<(String, Option<TempPath>)>,
    /// Only for several files.
    journal: Option<TempPath>,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    version: u32,
    /// The [`hash`] of `data` as it is stored, so that it does not depend on the reader's types.
    checksum: String,
    data: Box<RawValue>,
}

impl Envelope {
    fn wrap(data: &impl Serialize) -> io::Result<Envelope> {
        let data = serde_json::value::to_raw_value(data)?;
        Ok(Envelope { version: VERSION, checksum: hash(data.get().as_bytes()), data })
    }

    /// Returns the data of a file, or a description of its damage.
    fn open<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
        let file: Envelope = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if file.checksum != hash(file.data.get().as_bytes()) {
            return Err("wrong checksum".to_owned());
        }
        serde_json::from_str(file.data.get()).map_err(|error| error.to_string())
    }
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

pub(super) enum Content<T> {
    Missing,
    Damaged(String),
    Whole(T),
}

/// Reads a file without changing anything. Fails if its format is newer.
pub(super) fn read<T: DeserializeOwned>(folder: &Path, name: &str) -> io::Result<Content<T>> {
    let mut bytes = Vec::new();
    let file = File::open(folder.join(name));
    match file.and_then(|file| file.take(MAX_FILE_LEN).read_to_end(&mut bytes)) {
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Content::Missing),
        Err(error) => return Err(io::Error::new(error.kind(), format!("{name}: {error}"))),
    }
    if let Ok(Versioned { version }) = serde_json::from_slice(&bytes)
        && version > VERSION
    {
        return Err(io::Error::other(format!(
            "{name} has the format version {version}, which needs a newer agent"
        )));
    }
    Ok(Envelope::open(&bytes).map_or_else(Content::Damaged, Content::Whole))
}

pub(super) fn names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = fs::read_dir(folder)?;
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

pub(super) fn is_journal(name: &str) -> bool {
    name.starts_with(STAGED_PREFIX) && name.ends_with(JOURNAL_SUFFIX)
}

/// Writes a temporary file, without waiting for the disk.
fn draft(folder: &Path, data: &impl Serialize) -> io::Result<NamedTempFile> {
    let mut bytes = serde_json::to_vec(&Envelope::wrap(data)?)?;
    bytes.push(b'\n');
    // Its errors would name the temporary file, and so differ each time.
    let plain = |error: io::Error| io::Error::from(error.kind());
    let draft = Builder::new().prefix(STAGED_PREFIX).tempfile_in(folder).map_err(plain)?;
    draft.as_file().write_all(&bytes)?;
    Ok(draft)
}

/// Whether a file can be written here. Leaves nothing behind.
pub(super) fn probe(folder: &Path) -> io::Result<()> {
    // Some file systems keep shorter files in their inodes, which works when they are full.
    draft(folder, &" ".repeat(1_024)).map(drop)
}

pub(super) struct Directory {
    pub(super) path: PathBuf,
    /// Holds the lock, which the system releases however the process ends.
    handle: File,
    /// The error of the last attempt to write.
    fault: Mutex<Option<String>>,
}

impl Directory {
    /// Creates the folder if necessary, locks it, and completes or removes what a killed agent was
    /// writing.
    pub(super) fn lock(path: &Path) -> io::Result<Directory> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| match error.kind() {
            // An existing directory is no error, so something else has this name.
            ErrorKind::AlreadyExists => ErrorKind::NotADirectory.into(),
            _ => error,
        })?;
        let handle = File::open(path)?;
        flock(&handle, FlockOperation::NonBlockingLockExclusive).map_err(|error| match error {
            Errno::WOULDBLOCK => io::Error::other("another agent uses it"),
            _ => error.into(),
        })?;
        let folder = Directory { path: path.to_owned(), handle, fault: Mutex::default() };
        let mut staged = folder.names()?;
        staged.retain(|name| name.starts_with(STAGED_PREFIX));
        for name in staged.iter().filter(|name| is_journal(name)) {
            folder.replay(folder.read(name)?.unwrap_or_default())?;
        }
        for name in staged {
            // On a disk that has become read-only, they do no harm.
            let _ = folder.unlink(&name);
        }
        Ok(folder)
    }

    pub(super) fn names(&self) -> io::Result<Vec<String>> {
        names(&self.path)
    }

    /// `None` if the file does not exist, or is damaged and has been set aside.
    pub(super) fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        match read(&self.path, name)? {
            Content::Missing => Ok(None),
            Content::Whole(data) => Ok(Some(data)),
            Content::Damaged(damage) => {
                self.set_aside(name, &format!("it is damaged: {damage}")).map(|()| None)
            }
        }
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

    /// Writes a file that may be lost in a crash, without waiting for the disk.
    pub(super) fn write_unsynced(&self, name: &str, data: &impl Serialize) -> io::Result<()> {
        let draft = self.record(draft(&self.path, data))?;
        Ok(draft.into_temp_path().persist(self.path.join(name))?)
    }

    /// Replaces a file, and waits for the disk.
    pub(super) fn write(&self, name: &str, data: &impl Serialize) -> io::Result<()> {
        self.commit(self.stage([(name.to_owned(), Some(data))])?)?;
        self.sync()
    }

    /// Writes the new content of files to the disk; `None` removes a file. Nothing changes unless
    /// the result is [committed](Self::commit).
    pub(super) fn stage(
        &self,
        changes: impl IntoIterator<Item = (String, Option<impl Serialize>)>,
    ) -> io::Result<Staged> {
        let mut files = Vec::new();
        for (name, data) in changes {
            files.push((name, data.map(|data| self.stage_file(&data)).transpose()?));
        }
        let journal = (files.len() > 1).then(|| self.stage_file(&journal(&files))).transpose()?;
        Ok(Staged { files, journal })
    }

    fn stage_file(&self, data: &impl Serialize) -> io::Result<TempPath> {
        let staged = draft(&self.path, data).and_then(|draft| {
            draft.as_file().sync_all()?;
            Ok(draft.into_temp_path())
        });
        self.record(staged)
    }

    /// Makes all changes take effect, or none if the process is killed early enough. They survive a
    /// crash of the machine after [`sync`](Self::sync).
    pub(super) fn commit(&self, Staged { files, journal: staged }: Staged) -> io::Result<()> {
        let changes = journal(&files);
        let Some(staged) = staged else { return self.record_failure(self.rename(changes)) };
        let name = file_name(&staged) + JOURNAL_SUFFIX;
        let replayed = fs::rename(&staged, self.path.join(&name))
            .and_then(|()| self.handle.sync_all())
            .and_then(|()| self.replay(changes));
        self.record_failure(replayed.and(self.unlink(&name)))
    }

    fn replay(&self, mut journal: Journal) -> io::Result<()> {
        // A staged file that is gone has already got its name.
        journal.retain(|(_, staged)| staged.as_ref().is_none_or(|it| self.path.join(it).exists()));
        self.rename(journal)?;
        self.handle.sync_all()
    }

    fn rename(&self, journal: Journal) -> io::Result<()> {
        journal.into_iter().try_for_each(|(name, staged)| match staged {
            Some(staged) => fs::rename(self.path.join(staged), self.path.join(name)),
            None => self.unlink(&name),
        })
    }

    pub(super) fn unlink(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.record_failure(self.handle.sync_all())
    }

    /// Finds out whether the folder can be written now.
    pub(super) fn probe(&self) {
        // The result is the fault.
        let _ = self.record(probe(&self.path));
    }

    /// The error of the last attempt to write.
    pub(super) fn fault(&self) -> Option<String> {
        self.fault.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn record<T>(&self, written: io::Result<T>) -> io::Result<T> {
        *self.fault.lock().unwrap_or_else(PoisonError::into_inner) =
            written.as_ref().err().map(ToString::to_string);
        written
    }

    /// For operations that also succeed on a full disk.
    fn record_failure(&self, done: io::Result<()>) -> io::Result<()> {
        done.or_else(|error| self.record(Err(error)))
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn journal(files: &[(String, Option<TempPath>)]) -> Journal {
    files.iter().map(|(name, staged)| (name.clone(), staged.as_deref().map(file_name))).collect()
}
