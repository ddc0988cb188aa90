//! The broadcasts that `watch --topic` has handled. Each connection begins with all unexpired
//! broadcasts, and so does the next `watch`.
//!
//! The file of `--remember` has a header, and a line with the fingerprint of each broadcast. It
//! keeps the latest ones instead of the unexpired ones, because no clock can be trusted after a
//! reboot.

use std::collections::{HashSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use chitchat_admin::api::Broadcast;
use tempfile::NamedTempFile;

use crate::exit::Failure;

const HEADER: &str = "chitchat handled broadcasts 1\n";
/// A fingerprint in hexadecimal, and a line feed.
const LINE_LEN: usize = 33;
/// How many are remembered. Bounds the memory and the file to a few MB.
const CAPACITY: usize = 100_000;

/// Identifies a broadcast. Includes the text, so that a forged copy does not hide the real one.
pub(super) fn fingerprint(broadcast: &Broadcast) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for field in [&broadcast.node_id, &broadcast.id, &broadcast.topic, &broadcast.text] {
        hasher.update(&(field.len() as u64).to_le_bytes()).update(field.as_bytes());
    }
    let mut bytes = [0; 16];
    hasher.finalize_xof().fill(&mut bytes);
    u128::from_be_bytes(bytes)
}

#[derive(Default)]
pub(super) struct Handled {
    fingerprints: HashSet<u128>,
    /// The same, oldest first.
    order: VecDeque<u128>,
    file: Option<(PathBuf, File)>,
}

impl Handled {
    /// Reads a file, or creates it.
    pub(super) fn open(path: &Path) -> Result<Handled, Failure> {
        Handled::read(path).map_err(|error| {
            Failure::usage(format!("cannot use {path:?}: {error}; check --remember"))
        })
    }

    fn read(path: &Path) -> io::Result<Handled> {
        let foreign = || io::Error::other("it is not a list of handled broadcasts");
        // Follow links, because the file is replaced.
        let (path, content) = match path.canonicalize() {
            Ok(path) if !path.is_file() => return Err(foreign()),
            Ok(path) => (path.clone(), fs::read(path)?),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                (std::path::absolute(path)?, Vec::new())
            }
            Err(error) => return Err(error),
        };
        if !content.is_empty() && !content.starts_with(HEADER.as_bytes()) {
            return Err(foreign());
        }
        let mut handled = Handled::default();
        // A crash may have cut the last line. Its command has not run then.
        for line in String::from_utf8_lossy(&content).lines() {
            if let Ok(fingerprint) = u128::from_str_radix(line, 16)
                && line.len() + 1 == LINE_LEN
            {
                handled.keep(fingerprint);
            }
        }
        handled.file = Some((path.clone(), write_file(&path, &handled.order)?));
        Ok(handled)
    }

    pub(super) fn contains(&self, fingerprint: u128) -> bool {
        self.fingerprints.contains(&fingerprint)
    }

    /// Adds a broadcast, and waits for the disk: its command may reboot the host.
    pub(super) fn insert(&mut self, fingerprint: u128) -> Result<(), Failure> {
        self.keep(fingerprint);
        let Some((path, file)) = &mut self.file else { return Ok(()) };
        let mut append = || {
            if file.stream_position()? > (2 * CAPACITY * LINE_LEN) as u64 {
                *file = write_file(path, &self.order)?;
                return Ok(());
            }
            file.write_all(line(fingerprint).as_bytes())?;
            file.sync_data()
        };
        append().map_err(|error| not_written(path, &error))
    }

    /// Takes back the last [`insert`](Self::insert).
    pub(super) fn remove_last(&mut self) -> Result<(), Failure> {
        let Some(fingerprint) = self.order.pop_back() else { return Ok(()) };
        self.fingerprints.remove(&fingerprint);
        let Some((path, file)) = &mut self.file else { return Ok(()) };
        let len = file.seek(io::SeekFrom::Current(-(LINE_LEN as i64)));
        let cut = len.and_then(|len| file.set_len(len)).and_then(|()| file.sync_data());
        cut.map_err(|error| not_written(path, &error))
    }

    fn keep(&mut self, fingerprint: u128) {
        self.fingerprints.insert(fingerprint);
        self.order.push_back(fingerprint);
        if self.order.len() > CAPACITY
            && let Some(oldest) = self.order.pop_front()
        {
            self.fingerprints.remove(&oldest);
        }
    }
}

fn line(fingerprint: u128) -> String {
    format!("{fingerprint:032x}\n")
}

fn not_written(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot write {path:?}: {error}; mend that, and start `watch` again"))
}

/// Replaces the file atomically, and returns it, open at its end.
fn write_file(path: &Path, fingerprints: &VecDeque<u128>) -> io::Result<File> {
    let folder = path.parent().ok_or(ErrorKind::NotFound)?;
    // Its errors would name the temporary file.
    let mut draft = NamedTempFile::new_in(folder).map_err(|error| error.kind())?;
    let lines: String = fingerprints.iter().copied().map(line).collect();
    draft.write_all([HEADER, &lines].concat().as_bytes())?;
    draft.as_file().sync_all()?;
    let file = draft.persist(path)?;
    File::open(folder)?.sync_all()?;
    Ok(file)
}
