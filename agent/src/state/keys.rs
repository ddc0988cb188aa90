//! Keys that clients have set or deleted. Of a stored and a configured change, the later one wins.
//!
//! A disk can take seconds. So a change waits only for changes of the same keys, and one that
//! concerns no file, such as the renewal of a key with a time to live, does not touch the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use chitchat_admin::{KeyStore, KeyWrite, Persistence};

use super::LockProbe;
use super::default_directory::DefaultDirectory;
use super::directory::{self, Content, Directory, Staged};
use super::records::{self, KeyValues, Record, deletion_file, value_file};

/// A key and its new value in the configuration. `None` if it was removed there.
pub(crate) type Change<'a> = (&'a str, Option<&'a str>);

/// What overrides the configuration, by key. `None` is a deletion.
pub(crate) type Restored = BTreeMap<String, Option<String>>;

/// Files by name, with their new content, or `None` to remove them.
type Files = Vec<(String, Option<Record>)>;

pub(super) enum Location {
    /// A change that cannot be stored here fails.
    Configured(Arc<Directory>),
    /// A change that cannot be stored here is applied, and its client is told.
    Default(DefaultDirectory),
}

pub(crate) struct StoredKeys {
    location: Location,
    /// Never locked while the disk is used.
    index: Mutex<Index>,
    released: Condvar,
}

#[derive(Default)]
struct Index {
    /// The keys of the configuration.
    configured: KeyValues,
    /// The names of the files that may exist.
    files: BTreeSet<String>,
    /// The keys whose last write has failed, so the disk may lack what their files appear to hold.
    unconfirmed: BTreeSet<String>,
    /// The keys that are being changed.
    reserved: BTreeSet<String>,
}

impl Index {
    /// Returns the files that a write replaces or removes.
    fn files_of(&self, key: &str, write: KeyWrite<'_>) -> Files {
        let configured = self.configured.get(key);
        let record = |value: Option<&str>| {
            let value = value.map(str::to_owned);
            Some(Record { key: key.to_owned(), value, configured: configured.cloned() })
        };

        let mut files = match write {
            KeyWrite::Set(value) => {
                vec![(value_file(key), record(Some(value))), (deletion_file(key), None)]
            }
            KeyWrite::Delete if configured.is_some() => {
                vec![(deletion_file(key), record(None)), (value_file(key), None)]
            }
            // A deletion stays, so that a temporary value does not bring the configured one back.
            KeyWrite::Delete | KeyWrite::Temporary => vec![(value_file(key), None)],
        };
        files.retain(|(name, record)| record.is_some() || self.files.contains(name));
        files
    }
}

/// Keeps other changes of these keys waiting, so that the node and the files see the same order.
struct Reservation<'a> {
    store: &'a StoredKeys,
    keys: Vec<&'a str>,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut index = self.store.index();
        for key in &self.keys {
            index.reserved.remove(*key);
        }
        self.store.released.notify_all();
    }
}

impl StoredKeys {
    pub(super) fn new(location: Location, configured: KeyValues) -> StoredKeys {
        let index = Mutex::new(Index { configured, ..Index::default() });
        StoredKeys { location, index, released: Condvar::new() }
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes all keys together, so that two changes never wait for each other.
    fn reserve<'a, T>(&'a self, changes: &[(&'a str, T)]) -> Reservation<'a> {
        let keys: Vec<_> = changes.iter().map(|(key, _)| *key).collect();
        let is_taken = |index: &mut Index| keys.iter().any(|key| index.reserved.contains(*key));
        let index = self.released.wait_while(self.index(), is_taken);
        let mut index = index.unwrap_or_else(PoisonError::into_inner);
        index.reserved.extend(keys.iter().map(|key| (*key).to_owned()));
        Reservation { store: self, keys }
    }

    /// Returns the directory. A default one may first have to be created.
    fn folder(&self) -> io::Result<Arc<Directory>> {
        match &self.location {
            Location::Configured(folder) => Ok(Arc::clone(folder)),
            Location::Default(default) => default.open(|folder| self.load(folder).map(drop)),
        }
    }

    /// Reads the changes of earlier runs. Only a configured directory can make this fail.
    pub(super) fn restore(&self) -> io::Result<Restored> {
        match &self.location {
            Location::Configured(folder) => self.load(folder),
            Location::Default(default) if default.exists() => Ok(self.restore_default(default)),
            Location::Default(_) => Ok(Restored::new()),
        }
    }

    fn restore_default(&self, default: &DefaultDirectory) -> Restored {
        let mut restored = Restored::new();
        let opened = default.open(|folder| self.load(folder).map(|found| restored = found));
        let Err(error) = opened else { return restored };
        default.report(&error);

        // The previous run may not have exited yet, and its keys still apply.
        let configured = self.index().configured.clone();
        match default.trusted_path().and_then(|path| records::peek(path, &configured)) {
            Ok(records) => self.register(records),
            Err(error) => {
                tracing::warn!(%error, "cannot read the stored keys: starting without them");
                Restored::new()
            }
        }
    }

    fn load(&self, folder: &Directory) -> io::Result<Restored> {
        let configured = self.index().configured.clone();
        Ok(self.register(records::load(folder, &configured)?))
    }

    /// Makes these the known files, and returns their effect.
    fn register(&self, mut records: Vec<Record>) -> Restored {
        self.index().files = records.iter().map(Record::file_name).collect();

        // Values come last, and so replace deletions.
        records.sort_by_key(|record| record.value.is_some());
        records.into_iter().map(|record| (record.key, record.value)).collect()
    }

    /// Keeps a value that the node no longer accepts out of its way.
    pub(crate) fn set_aside(&self, key: &str, reason: &str) -> io::Result<()> {
        let moved = self.folder().and_then(|folder| folder.set_aside(&value_file(key), reason));
        self.outcome(moved, "the stored key cannot be set aside").map(drop)
    }

    /// Removes the stored changes of keys that have changed in the configuration.
    ///
    /// `apply` writes the changes to the node. If that fails, nothing changes here either.
    pub(crate) fn reconfigure(
        &self,
        changes: &[Change<'_>],
        apply: impl Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let reservation = self.reserve(changes);
        apply()?;
        self.record_configured(changes);

        self.outcome(self.remove(reservation), "a restart may undo this change").map(drop)
    }

    /// Removes all that is stored about the reserved keys. This works on a full disk too.
    fn remove(&self, reservation: Reservation<'_>) -> io::Result<()> {
        let names = reservation.keys.iter().flat_map(|key| [value_file(key), deletion_file(key)]);
        let stored = names.filter(|name| self.index().files.contains(name));
        let files: Files = stored.map(|name| (name, None)).collect();
        if files.is_empty() {
            return Ok(());
        }

        // A full disk has no room for a journal. If a crash then leaves some of the files behind,
        // `load` drops those that name a previous configured value.
        let folder = self.folder()?;
        let removed = stage(&folder, files.iter())
            .and_then(|staged| folder.commit(staged))
            .or_else(|_| files.iter().try_for_each(|(name, _)| folder.unlink(name)));
        self.finish(&folder, reservation, &files, removed)
    }

    fn record_configured(&self, changes: &[Change<'_>]) {
        let configured = &mut self.index().configured;
        for &(key, value) in changes {
            match value {
                Some(value) => configured.insert(key.to_owned(), value.to_owned()),
                None => configured.remove(key),
            };
        }
    }

    /// Finds out whether a configured directory can be written now. Blocks.
    pub(crate) fn probe(&self) {
        if let Location::Configured(folder) = &self.location {
            folder.probe();
        }
    }

    /// `None` if no directory is locked.
    pub(crate) fn lock_probe(&self) -> Option<LockProbe> {
        match &self.location {
            Location::Configured(folder) => Some(LockProbe::of(folder)),
            Location::Default(default) => default.opened().as_ref().map(LockProbe::of),
        }
    }

    fn files(&self, changes: &[(&str, KeyWrite<'_>)]) -> Files {
        let index = self.index();
        changes.iter().flat_map(|&(key, write)| index.files_of(key, write)).collect()
    }

    /// Writes what the changes need to the disk, without putting it into effect.
    fn prepare(
        &self,
        changes: &[(&str, KeyWrite<'_>)],
    ) -> io::Result<(Arc<Directory>, Files, Staged)> {
        // Opening the directory can reveal further files.
        let folder = self.folder()?;
        let files = self.files(changes);

        // Even if no file remains, the directory is synced later, because the write that has stored
        // these values may still be waiting for that.
        let outdated = files.iter().filter(|(name, record)| {
            record.as_ref().is_none_or(|record| !self.is_stored(&folder, name, record))
        });
        let staged = stage(&folder, outdated)?;
        Ok((folder, files, staged))
    }

    /// Whether a file already holds this record.
    fn is_stored(&self, folder: &Directory, name: &str, record: &Record) -> bool {
        let is_unconfirmed = self.index().unconfirmed.contains(&record.key);
        !is_unconfirmed
            && matches!(
                directory::read::<Record>(&folder.path, name),
                Ok(Content::Whole(found)) if found == *record
            )
    }

    /// Records which files exist after a commit, releases their keys, and waits for the disk.
    fn finish(
        &self,
        folder: &Directory,
        reservation: Reservation<'_>,
        files: &Files,
        committed: io::Result<()>,
    ) -> io::Result<()> {
        let keys = reservation.keys.clone();
        let mut index = self.index();
        for key in &keys {
            index.unconfirmed.remove(*key);
        }
        for (name, record) in files {
            if record.is_some() {
                index.files.insert(name.clone());
            } else if committed.is_ok() {
                index.files.remove(name);
            }
        }
        drop(index);
        drop(reservation);

        let stored = committed.and_then(|()| folder.sync());
        if stored.is_err() {
            self.index().unconfirmed.extend(keys.into_iter().map(str::to_owned));
        }
        stored
    }

    /// Decides what a failure of the disk means. `consequence` describes it if it is an error.
    fn outcome(&self, stored: io::Result<()>, consequence: &str) -> io::Result<Persistence> {
        match (stored, &self.location) {
            (Ok(()), _) => Ok(Persistence::Stored),
            (Err(error), Location::Default(default)) => {
                Ok(Persistence::NotStored(default.report(&error)))
            }
            (Err(error), Location::Configured(folder)) => Err(io::Error::other(format!(
                "cannot write to {}, so {consequence}: {error}; check the free space and \
                 permissions",
                folder.path.display()
            ))),
        }
    }
}

fn stage<'a>(
    folder: &Directory,
    files: impl Iterator<Item = &'a (String, Option<Record>)>,
) -> io::Result<Staged> {
    folder.stage(files.map(|(name, record)| (name.clone(), record.as_ref())))
}

impl KeyStore for StoredKeys {
    fn write(
        &self,
        changes: &[(&str, KeyWrite<'_>)],
        apply: &mut dyn FnMut() -> bool,
    ) -> io::Result<Persistence> {
        let reservation = self.reserve(changes);
        if self.files(changes).is_empty() {
            apply();
            return Ok(Persistence::Stored);
        }

        let (folder, files, staged) = match self.prepare(changes) {
            Ok(prepared) => prepared,
            Err(error) => {
                let unchanged =
                    if changes.len() == 1 { "the key is unchanged" } else { "no key is changed" };
                let not_stored = self.outcome(Err(error), unchanged)?;
                let is_applied = apply();
                if is_applied {
                    // A restart would otherwise publish the previous value. If this fails too, the
                    // caller already has the reason.
                    let _ = self.remove(reservation);
                }
                return Ok(not_stored);
            }
        };
        if !apply() {
            return Ok(Persistence::Stored);
        }

        let stored = self.finish(&folder, reservation, &files, folder.commit(staged));
        self.outcome(stored, "a restart may undo this change")
    }

    fn fault(&self) -> Option<String> {
        match &self.location {
            Location::Configured(folder) => folder.fault(),
            Location::Default(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_write_is_not_skipped_after_a_failure_or_if_its_file_is_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let directory = Arc::new(Directory::lock(folder.path()).unwrap());
        let keys = StoredKeys::new(Location::Configured(Arc::clone(&directory)), KeyValues::new());
        let file = folder.path().join(value_file("key"));
        let changes = [("key", KeyWrite::Set("value"))];
        let replaces_file = || {
            let inode = || file.metadata().map(|file| file.ino()).ok();
            let before = inode();
            keys.write(&changes, &mut || true).unwrap();
            inode() != before
        };
        assert_eq!([replaces_file(), replaces_file()], [true, false]);

        let failure = Err(io::ErrorKind::StorageFull.into());
        keys.finish(&directory, keys.reserve(&changes), &keys.files(&changes), failure)
            .unwrap_err();
        assert_eq!([replaces_file(), replaces_file()], [true, false]);

        std::fs::write(&file, "damaged").unwrap();
        assert_eq!([replaces_file(), replaces_file()], [true, false]);
    }

    #[test]
    fn the_node_and_the_disk_get_concurrent_changes_of_a_key_in_the_same_order() {
        let folder = tempfile::tempdir().unwrap();
        let directory = Arc::new(Directory::lock(folder.path()).unwrap());
        let keys = StoredKeys::new(Location::Configured(directory), KeyValues::new());
        let (applied, is_applied) = mpsc::channel();
        let delete =
            || keys.write(&[("key", KeyWrite::Delete)], &mut || applied.send(()).is_ok()).unwrap();

        std::thread::scope(|scope| {
            let mut apply = || {
                scope.spawn(delete);
                let has_overtaken = is_applied.recv_timeout(Duration::from_millis(200)).is_ok();
                assert!(!has_overtaken);
                true
            };
            keys.write(&[("key", KeyWrite::Set("value"))], &mut apply).unwrap();
        });

        assert_eq!(keys.restore().unwrap(), Restored::new());
    }
}
