//! Keys that clients have set. Of a stored and a configured value, the later change wins.
//!
//! A disk can take seconds. So a change waits only for changes of the same keys, and one that
//! concerns no file, such as the renewal of a key with a time to live, does not touch the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use chitchat_admin::KeyStore;
use serde::{Deserialize, Serialize};

use super::directory::{self, Content, Directory, hash};

type KeyValues = BTreeMap<String, String>;

/// A key and its new value. `None` if it has no lasting one.
pub(crate) type Change<'a> = (&'a str, Option<&'a str>);

#[derive(PartialEq, Serialize, Deserialize)]
struct Record<Text> {
    key: Text,
    value: Text,
    /// The key's value in the configuration at the time of the write.
    configured: Option<Text>,
}

pub(crate) struct StoredKeys {
    folder: Arc<Directory>,
    /// Never locked while the disk is used.
    index: Mutex<Index>,
    released: Condvar,
}

#[derive(Default)]
struct Index {
    /// The keys of the configuration.
    configured: KeyValues,
    /// The keys that may have a file.
    stored: BTreeSet<String>,
    /// The keys whose last write has failed, so the disk may lack what their files appear to hold.
    unconfirmed: BTreeSet<String>,
    /// The keys that are being changed.
    reserved: BTreeSet<String>,
}

/// Keeps other changes of these keys waiting, so that the node and the files see the same order.
struct Reservation<'a> {
    keys: &'a StoredKeys,
    changes: &'a [Change<'a>],
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut index = self.keys.index();
        for (key, _) in self.changes {
            index.reserved.remove(*key);
        }
        self.keys.released.notify_all();
    }
}

fn file_name(key: &str) -> String {
    format!("key-{}.json", hash(key.as_bytes()))
}

pub(super) fn is_key_file(name: &str) -> bool {
    let hash = name.strip_prefix("key-").and_then(|rest| rest.strip_suffix(".json"));
    hash.is_some_and(|hash| hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

impl StoredKeys {
    pub(super) fn new(folder: Arc<Directory>, configured: KeyValues) -> StoredKeys {
        let index = Mutex::new(Index { configured, ..Index::default() });
        StoredKeys { folder, index, released: Condvar::new() }
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes all keys at once, so that two changes never wait for each other.
    fn reserve<'a>(&'a self, changes: &'a [Change<'a>]) -> Reservation<'a> {
        let is_taken = |index: &mut Index| changes.iter().any(|it| index.reserved.contains(it.0));
        let index = self.released.wait_while(self.index(), is_taken);
        let mut index = index.unwrap_or_else(PoisonError::into_inner);
        index.reserved.extend(changes.iter().map(|(key, _)| (*key).to_owned()));
        Reservation { keys: self, changes }
    }

    /// Reads all keys, and drops those that have changed in the configuration since.
    pub(super) fn load(&self) -> io::Result<KeyValues> {
        let configured = self.index().configured.clone();
        let (mut restored, mut has_removed) = (KeyValues::new(), false);
        for name in self.folder.names()?.iter().filter(|name| is_key_file(name)) {
            let Some(record) = self.folder.read::<Record<String>>(name)? else { continue };
            if record.configured.as_ref() == configured.get(&record.key) {
                restored.insert(record.key, record.value);
            } else {
                tracing::info!(key = record.key, "the changed configuration replaces a stored key");
                self.folder.unlink(name)?;
                has_removed = true;
            }
        }
        if has_removed {
            self.folder.sync()?;
        }
        self.index().stored = restored.keys().cloned().collect();
        Ok(restored)
    }

    /// Keeps a value that the node no longer accepts out of its way.
    pub(crate) fn set_aside(&self, key: &str, reason: &str) -> io::Result<()> {
        self.folder.set_aside(&file_name(key), reason)
    }

    /// Removes the stored values of keys that have changed in the configuration.
    ///
    /// `apply` writes the changes to the node. If that fails, nothing changes here either.
    pub(crate) fn reconfigure(
        &self,
        changes: &[Change<'_>],
        apply: impl Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let removals: Vec<Change<'_>> = changes.iter().map(|(key, _)| (*key, None)).collect();
        let reservation = self.reserve(&removals);
        apply()?;
        self.record_configured(changes);

        let files = self.files(&removals);
        if files.is_empty() {
            return Ok(());
        }

        // A full disk has no room for a journal. If a crash then leaves some of the files behind,
        // `load` drops them, because they name the previous configured value.
        let staged = self.folder.stage(files.iter().map(|(name, _)| (name.clone(), None::<()>)));
        let removed = staged
            .and_then(|staged| self.folder.commit(staged))
            .or_else(|_| files.iter().try_for_each(|(name, _)| self.folder.unlink(name)));
        self.finish(reservation, removed)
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

    /// Finds out whether the folder can be written now. Blocks.
    pub(crate) fn probe(&self) {
        self.folder.probe();
    }

    /// The files to replace or remove.
    fn files(&self, changes: &[Change<'_>]) -> Vec<(String, Option<Record<String>>)> {
        let index = self.index();
        let file = |&(key, value): &Change<'_>| {
            let configured = index.configured.get(key).cloned();
            let record = value.map(|it| Record { key: key.into(), value: it.into(), configured });
            (record.is_some() || index.stored.contains(key)).then(|| (file_name(key), record))
        };
        changes.iter().filter_map(file).collect()
    }

    /// Whether a file already holds this record.
    fn is_stored(&self, name: &str, record: &Record<String>) -> bool {
        let is_unconfirmed = self.index().unconfirmed.contains(&record.key);
        !is_unconfirmed
            && matches!(
                directory::read::<Record<String>>(&self.folder.path, name),
                Ok(Content::Whole(found)) if found == *record
            )
    }

    /// Records which keys have a file after a commit, releases them, and waits for the disk.
    fn finish(&self, reservation: Reservation<'_>, committed: io::Result<()>) -> io::Result<()> {
        let changes = reservation.changes;
        let mut index = self.index();
        for (key, value) in changes {
            index.unconfirmed.remove(*key);
            if value.is_some() {
                index.stored.insert((*key).to_owned());
            } else if committed.is_ok() {
                index.stored.remove(*key);
            }
        }
        drop(index);
        drop(reservation);

        let stored = committed.and_then(|()| self.folder.sync());
        stored.map_err(|error| {
            self.index().unconfirmed.extend(changes.iter().map(|(key, _)| (*key).to_owned()));
            self.explain(&error, "a restart may undo this change")
        })
    }

    fn explain(&self, error: &io::Error, outcome: &str) -> io::Error {
        let path = self.folder.path.display();
        io::Error::other(format!(
            "cannot write to {path}, so {outcome}: {error}; check the free space and permissions"
        ))
    }
}

impl KeyStore for StoredKeys {
    fn write(
        &self,
        key: &str,
        value: Option<&str>,
        apply: &mut dyn FnMut() -> bool,
    ) -> io::Result<()> {
        self.write_all(&[(key, value)], apply)
    }

    fn write_all(&self, changes: &[Change<'_>], apply: &mut dyn FnMut() -> bool) -> io::Result<()> {
        let reservation = self.reserve(changes);
        let mut files = self.files(changes);
        if files.is_empty() {
            apply();
            return Ok(());
        }

        // Even if no file remains, the directory is synced, because the write that has stored
        // these values may still be waiting for that.
        files.retain(|(name, record)| {
            record.as_ref().is_none_or(|record| !self.is_stored(name, record))
        });

        let unchanged =
            if changes.len() == 1 { "the key is unchanged" } else { "no key is changed" };
        let staged = self.folder.stage(files).map_err(|error| self.explain(&error, unchanged))?;
        if !apply() {
            return Ok(());
        }

        self.finish(reservation, self.folder.commit(staged))
    }

    fn fault(&self) -> Option<String> {
        self.folder.fault()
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
        let keys = StoredKeys::new(directory, KeyValues::new());
        let file = folder.path().join(file_name("key"));
        let changes = [("key", Some("value"))];
        let replaces_file = || {
            let inode = || file.metadata().map(|file| file.ino()).ok();
            let before = inode();
            keys.write_all(&changes, &mut || true).unwrap();
            inode() != before
        };
        assert_eq!([replaces_file(), replaces_file()], [true, false]);

        keys.finish(keys.reserve(&changes), Err(io::ErrorKind::StorageFull.into())).unwrap_err();
        assert_eq!([replaces_file(), replaces_file()], [true, false]);

        std::fs::write(&file, "damaged").unwrap();
        assert_eq!([replaces_file(), replaces_file()], [true, false]);
    }

    #[test]
    fn the_node_and_the_disk_get_concurrent_changes_of_a_key_in_the_same_order() {
        let folder = tempfile::tempdir().unwrap();
        let directory = Arc::new(Directory::lock(folder.path()).unwrap());
        let keys = StoredKeys::new(directory, KeyValues::new());
        let (applied, is_applied) = mpsc::channel();
        let delete = || keys.write("key", None, &mut || applied.send(()).is_ok()).unwrap();

        std::thread::scope(|scope| {
            let mut apply = || {
                scope.spawn(delete);
                let has_overtaken = is_applied.recv_timeout(Duration::from_millis(200)).is_ok();
                assert!(!has_overtaken);
                true
            };
            keys.write("key", Some("value"), &mut apply).unwrap();
        });

        assert_eq!(keys.load().unwrap(), KeyValues::new());
    }
}
