//! The broadcasts that `watch --topic` has handled. Each connection begins with all unexpired
//! broadcasts, and so does the next `watch`.
//!
//! The file that lists them has a header, and a line with the fingerprint of each broadcast. It
//! keeps the latest ones instead of the unexpired ones, because no clock can be trusted after a
//! reboot. Lines of JSON between them name the newest broadcast so far.
//!
//! The file is locked while it is in use. It stays empty until a `watch` has reached its agent, so
//! `--new` still applies after a start that failed.

use std::collections::{HashSet, VecDeque};
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _, Seek as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use chitchat_admin::api::{Broadcast, Nodes};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::exit::Failure;
use crate::{output, state};

const HEADER: &str = "chitchat handled broadcasts 1\n";
/// A fingerprint in hexadecimal, and a line feed.
const LINE_LEN: usize = 33;
/// How many are remembered. Bounds the memory and the file to a few MB.
const CAPACITY: usize = 100_000;
/// A longer file is compacted.
const MAX_FILE_LEN: u64 = (2 * CAPACITY * LINE_LEN) as u64;

const MAY_REPEAT: &str = "a restart can repeat the commands that run until this is fixed";

/// Identifies a broadcast. Includes the text, so that a forged copy does not hide the real one.
pub(super) fn fingerprint(broadcast: &Broadcast) -> u128 {
    hash([&broadcast.node_id, &broadcast.id, &broadcast.topic, &broadcast.text])
}

/// Names the default file. Never change the result, or commands would be repeated.
///
/// The ids stand for the agent, because hosts with the same socket path can share a home directory.
pub(super) fn default_name(agent: &Nodes, topic: &str, command: &[String]) -> String {
    let fields = [&agent.cluster_id, &agent.self_node_id, topic].into_iter();
    format!("watch-{:032x}", hash(fields.chain(command.iter().map(String::as_str))))
}

fn hash(fields: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u128 {
    let mut hasher = blake3::Hasher::new();
    for field in fields {
        let field = field.as_ref();
        hasher.update(&(field.len() as u64).to_le_bytes()).update(field);
    }

    let mut bytes = [0; 16];
    hasher.finalize_xof().fill(&mut bytes);
    u128::from_be_bytes(bytes)
}

/// The newest broadcast that was handled. Older ones are late, also after a restart.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Newest {
    pub(super) node_id: String,
    pub(super) id: String,
    /// Milliseconds since 1970, by this host's clock.
    pub(super) sent_at_ms: u64,
}

/// The state before the last entry.
#[derive(Default)]
struct Undo {
    file_len: u64,
    newest: Option<Newest>,
}

#[derive(Default)]
pub(super) struct Handled {
    fingerprints: HashSet<u128>,
    /// The same, oldest first.
    order: VecDeque<u128>,
    newest: Option<Newest>,
    /// Whether this `watch` or an earlier one has reached its agent with this file.
    has_begun: bool,
    file: Option<(PathBuf, File)>,
    /// The name of the default file. The user has not asked for that, so `watch` continues without
    /// it after an error, and tries it again for each broadcast.
    default_name: Option<String>,
    undo: Undo,
}

impl Handled {
    pub(super) fn open(path: &Path) -> Result<Handled, Failure> {
        let mut handled = Handled::default();
        handled.attach(path).map_err(|error| {
            Failure::of_named_file(
                &error,
                format!("cannot use {path:?}: {error}; check --remember"),
            )
        })?;
        Ok(handled)
    }

    /// Opens the default file of this name. If that fails, it warns, and has no file for now.
    pub(super) fn open_default(name: String) -> Handled {
        let mut handled =
            Handled { default_name: Some(name), has_begun: true, ..Handled::default() };

        if let Err(error) = handled.attach_default() {
            output::notice(&format!(
                "warning: cannot use {error}; skipping earlier broadcasts, as with --new, and \
                 {MAY_REPEAT}"
            ));
        }
        handled
    }

    fn attach_default(&mut self) -> io::Result<()> {
        let (Some(name), None) = (&self.default_name, &self.file) else { return Ok(()) };

        let path = state::prepare_default_file(name)?;
        self.attach(&path).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
    }

    /// Locks a file or creates it, and merges it with what is in memory.
    fn attach(&mut self, path: &Path) -> io::Result<()> {
        let foreign = || io::Error::other("it is not a list of handled broadcasts");
        if path.exists() && !path.is_file() {
            return Err(foreign());
        }

        let mut file = open_locked(path)?;
        let mut content = Vec::new();
        file.read_to_end(&mut content)?;
        if !content.is_empty() && !content.starts_with(HEADER.as_bytes()) {
            return Err(foreign());
        }

        self.has_begun |= !content.is_empty();
        self.merge(&String::from_utf8_lossy(&content));

        // Follow links, because the file is replaced.
        self.file = Some((path.canonicalize()?, file));
        self.compact().inspect_err(|_| self.file = None)
    }

    /// Adds the lines of a file, which are older than what is in memory.
    fn merge(&mut self, content: &str) {
        let (recent, recent_newest) = (std::mem::take(&mut self.order), self.newest.take());
        self.fingerprints.clear();

        // A crash may have truncated the last line. In that case, its command has not run.
        for line in content.lines() {
            if let Ok(fingerprint) = u128::from_str_radix(line, 16)
                && line.len() + 1 == LINE_LEN
            {
                self.keep(fingerprint);
            } else if let Ok(newest) = serde_json::from_str(line) {
                self.newest = Some(newest);
            }
        }

        for fingerprint in recent {
            if !self.contains(fingerprint) {
                self.keep(fingerprint);
            }
        }
        self.newest = recent_newest.or(self.newest.take());
    }

    pub(super) fn has_file(&self) -> bool {
        self.file.is_some()
    }

    pub(super) fn is_first_use(&self) -> bool {
        !self.has_begun
    }

    /// Records that `watch` has reached its agent.
    pub(super) fn begin(&mut self) -> Result<(), Failure> {
        if std::mem::replace(&mut self.has_begun, true) {
            return Ok(());
        }
        self.compact().or_else(|error| self.give_up_file(&error))
    }

    pub(super) fn newest(&self) -> Option<&Newest> {
        self.newest.as_ref()
    }

    pub(super) fn contains(&self, fingerprint: u128) -> bool {
        self.fingerprints.contains(&fingerprint)
    }

    /// Adds a broadcast, and waits for the disk: its command may reboot the host.
    pub(super) fn insert(
        &mut self,
        fingerprint: u128,
        newest: Option<Newest>,
    ) -> Result<(), Failure> {
        // The warning about it still applies.
        let _ = self.attach_default();

        let written = self.append(fingerprint, newest).and_then(|()| self.sync());
        written.or_else(|error| self.give_up_file(&error))
    }

    /// Adds a broadcast for which no command runs. Thousands may come at once, so this does not wait
    /// for the disk.
    pub(super) fn skip(&mut self, fingerprint: u128) -> Result<(), Failure> {
        self.append(fingerprint, None).or_else(|error| self.give_up_file(&error))
    }

    /// Takes back the [`insert`](Self::insert) that has just been made.
    pub(super) fn remove_last(&mut self) -> Result<(), Failure> {
        let Some(fingerprint) = self.order.pop_back() else { return Ok(()) };
        self.fingerprints.remove(&fingerprint);
        self.newest = self.undo.newest.take();
        let Some((_, file)) = &mut self.file else { return Ok(()) };
        let len = file.seek(io::SeekFrom::Start(self.undo.file_len));
        let cut = len.and_then(|len| file.set_len(len)).and_then(|()| file.sync_data());
        cut.or_else(|error| self.give_up_file(&error))
    }

    /// Adds a broadcast in memory, even if the file cannot be written.
    fn append(&mut self, fingerprint: u128, newest: Option<Newest>) -> io::Result<()> {
        let written = self.write_entry(fingerprint, newest.as_ref());

        self.undo.newest = self.newest.clone();
        self.keep(fingerprint);
        if newest.is_some() {
            self.newest = newest;
        }
        written
    }

    fn write_entry(&mut self, fingerprint: u128, newest: Option<&Newest>) -> io::Result<()> {
        if let Some((_, file)) = &mut self.file
            && file.stream_position()? > MAX_FILE_LEN
        {
            self.compact()?;
        }

        let Some((_, file)) = &mut self.file else { return Ok(()) };
        self.undo.file_len = file.stream_position()?;
        file.write_all(lines(newest, [&fingerprint])?.as_bytes())
    }

    fn sync(&self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), |(_, file)| file.sync_data())
    }

    /// Writes the file anew, with only what is remembered.
    fn compact(&mut self) -> io::Result<()> {
        let Some((path, file)) = &mut self.file else { return Ok(()) };
        let header = if self.has_begun { HEADER } else { "" };
        let lines = lines(self.newest.as_ref(), &self.order)?;
        *file = replace_file(path, &[header, &lines].concat())?;
        Ok(())
    }

    /// Closes the file after an error, and fails if the user has asked for it.
    fn give_up_file(&mut self, error: &io::Error) -> Result<(), Failure> {
        let path = self.file.take().map(|(path, _)| path).unwrap_or_default();
        let problem = format!("cannot write {path:?}: {error}");
        if self.default_name.is_none() {
            let remedy = "restart `watch` once the file is writable";
            return Err(Failure::failed(format!("{problem}; {remedy}")));
        }

        output::notice(&format!("warning: {problem}; {MAY_REPEAT}"));
        Ok(())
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

fn lines<'a>(
    newest: Option<&Newest>,
    fingerprints: impl IntoIterator<Item = &'a u128>,
) -> io::Result<String> {
    let mut lines = match newest {
        Some(newest) => serde_json::to_string(newest)? + "\n",
        None => String::new(),
    };
    lines.extend(fingerprints.into_iter().map(|fingerprint| format!("{fingerprint:032x}\n")));
    Ok(lines)
}

fn open_locked(path: &Path) -> io::Result<File> {
    loop {
        let file = File::options().read(true).append(true).create(true).open(path)?;
        lock(&file)?;
        // Another `watch` may have replaced the file meanwhile, and holds the lock of the new one.
        if file.metadata()?.ino() == fs::metadata(path)?.ino() {
            return Ok(file);
        }
    }
}

fn lock(file: &File) -> io::Result<()> {
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => {
            io::Error::new(ErrorKind::WouldBlock, "another `watch` is using it")
        }
        TryLockError::Error(error) => error,
    })
}

/// Replaces the file atomically, and returns it, locked and open at its end.
fn replace_file(path: &Path, content: &str) -> io::Result<File> {
    let folder = path.parent().ok_or(ErrorKind::NotFound)?;
    // Its errors would name the temporary file.
    let mut draft = NamedTempFile::new_in(folder).map_err(|error| error.kind())?;
    lock(draft.as_file())?;
    draft.as_file_mut().write_all(content.as_bytes())?;
    draft.as_file().sync_all()?;
    let file = draft.persist(path)?;
    File::open(folder)?.sync_all()?;
    Ok(file)
}
