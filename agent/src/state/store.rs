//! Writes to the state directory. Of a stored and a configured change of a key, the later one wins.
//!
//! Each write first does whatever the directory still needs. So a disk that was full or missing at
//! the start is used as soon as it works, and nothing is confirmed before that.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use chitchat_admin::{KeyStore, KeyWrite};
use tokio::sync::Notify;

use super::contents::{self, Contents};
use super::database::{self, Database, Stamp};
use super::directory::{Directory, Location};
use super::files::{self, lacks_room};
use super::format_1;
use super::index::{Index, Stored};
use super::owner::{Claim, Owner};
use super::row::{Edit, Expiry, KeyValues, Kind, Row};

/// A key and its new value in the configuration. `None` if it was removed there.
pub(crate) type Change<'a> = (&'a str, Option<&'a str>);

/// All methods that return an [`io::Result`] wait for the disk.
pub(crate) struct Store {
    pub(super) location: Location,
    disk: Mutex<Disk>,
    /// Never locked while the disk is used.
    index: Mutex<Index>,
    pub(super) has_written: Notify,
    /// The rows of keys with a time to live may have to change.
    pub(super) has_expiring: Notify,
}

struct Disk {
    /// It precedes `directory`, so that it is closed before the lock is released.
    database: Option<Database>,
    directory: Option<Directory>,
    /// The agent has started without its default directory, which may be that of another agent.
    is_declined: bool,
    owner: Owner,
    is_owner_written: bool,
    /// The keys whose stored values the node has not accepted at its start.
    rejected: BTreeSet<String>,
    /// The database that the start has read, whose rows need not be read again.
    known: Option<Stamp>,
    /// Undoes writes that the node has refused. It is only left here if that has failed.
    undo: Vec<Edit>,
}

/// What the start has found.
pub(super) struct Found<'a> {
    /// `None` for a default directory that does not exist, or is declined.
    pub(super) directory: Option<Directory>,
    pub(super) is_declined: bool,
    pub(super) rows: &'a [Row],
    pub(super) clean: Option<Stamp>,
}

impl Store {
    pub(super) fn new(
        location: Location,
        owner: Owner,
        configured: KeyValues,
        Found { directory, is_declined, rows, clean }: Found<'_>,
    ) -> Store {
        let mut index = Index { configured, ..Index::default() };
        index.reset(rows);

        let disk = Disk {
            database: None,
            directory,
            is_declined,
            owner,
            is_owner_written: false,
            rejected: BTreeSet::new(),
            known: clean,
            undo: Vec::new(),
        };
        let (has_written, has_expiring) = (Notify::new(), Notify::new());
        Store { location, disk: disk.into(), index: index.into(), has_written, has_expiring }
    }

    /// Has the values of these keys set aside before the first write.
    pub(super) fn reject(&self, keys: BTreeSet<String>) {
        lock(&self.disk).rejected = keys;
    }

    /// Records changes of the configuration, which outdate the rows of their keys.
    pub(crate) fn record_configured(&self, changes: &[Change<'_>]) {
        let mut index = lock(&self.index);
        for &(key, value) in changes {
            match value {
                Some(value) => index.configured.insert(key.to_owned(), value.to_owned()),
                None => index.configured.remove(key),
            };
            if let Some(stored) = index.stored.get_mut(key) {
                *stored = Stored::Outdated;
            }
        }

        // Deleting the new keys may need more spare pages.
        self.has_written.notify_one();
    }

    /// Reads this or any other state directory. Writes wait for it.
    pub(super) fn read(&self, claim: &Claim) -> io::Result<Contents> {
        Contents::read(claim, lock(&self.disk).database.as_ref())
    }

    /// Whether the agent holds the lock of its directory. This waits for a write in progress.
    pub(crate) fn has_directory(&self) -> bool {
        lock(&self.disk).directory.is_some()
    }

    /// Finds out whether the directory can be written now, and updates the fault.
    pub(crate) fn probe(&self) -> io::Result<()> {
        let mut disk = lock(&self.disk);
        let touched = self.with_database(&mut disk, Database::touch);

        // An open database hides that no file can be created.
        let folder = self.location.shown();
        let created = if touched.is_ok() { files::probe(folder) } else { Ok(()) };
        let folder_fault = created.as_ref().err().map(|error| self.location.describe(error));

        let outcome = self.record_fault(touched.and(created));
        lock(&self.index).folder_fault = folder_fault;
        outcome
    }

    /// Records the owner, and prepares the directory if it exists.
    pub(super) fn set_owner(&self, owner: Owner) -> io::Result<()> {
        let mut disk = lock(&self.disk);
        let is_unchanged = disk.owner == owner && disk.is_owner_written;
        (disk.owner, disk.is_owner_written) = (owner, is_unchanged);
        if is_unchanged || disk.directory.is_none() {
            return Ok(());
        }

        self.write_in_background(&mut disk, &[])
    }

    pub(super) fn set_peers(&self, peers: Vec<Row>) -> io::Result<()> {
        let edits =
            [Edit::RemoveAll(Kind::Peer)].into_iter().chain(peers.into_iter().map(Edit::Put));
        self.write_in_background(&mut lock(&self.disk), &Vec::from_iter(edits))
    }

    /// Updates the rows of keys with a time to live.
    pub(super) fn write_expiring(&self) -> io::Result<()> {
        let mut disk = lock(&self.disk);
        let mut edits = lock(&self.index).expiring.edits();

        // On a full disk, removals and small values must not fail together with large ones.
        edits.sort_by_key(Edit::added_len);
        let (mut rest, mut max_count) = (edits.as_slice(), edits.len());
        while !rest.is_empty() {
            let (first, later) = rest.split_at(max_count.min(rest.len()));
            let written = self.write_in_background(&mut disk, first);
            if lacks_room(&written) && first.len() > 1 {
                max_count = first.len() / 2;
                continue;
            }

            written?;
            lock(&self.index).record_edits(first);
            rest = later;
        }
        Ok(())
    }

    pub(super) fn unwritten_expiring(&self) -> usize {
        lock(&self.index).expiring.unwritten_count()
    }

    pub(super) fn next_expiry(&self) -> Option<Instant> {
        lock(&self.index).expiring.next_deadline()
    }

    /// See [`Database::tidy`]. It also repeats whatever else has failed in an existing directory.
    pub(super) fn tidy(&self) -> io::Result<()> {
        let mut disk = lock(&self.disk);
        if disk.directory.is_none() || disk.is_declined {
            return Ok(());
        }
        self.with_database(&mut disk, Database::tidy)?;

        // The log is empty now, so a new connection cannot recover a failed commit.
        let lacks_index = |disk: &Disk| disk.database.as_ref().is_some_and(|it| it.lacks_index);
        if lacks_index(&disk) {
            disk.database = None;
            disk.database = Some(self.connect(self.location.shown())?);
        }

        // Only a lack of room leaves these undone, and an error makes the caller try again later.
        let is_complete = disk.is_owner_written && !lacks_index(&disk);
        if is_complete { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    /// Makes a write that no client has asked for. With a default directory, its failure is no fault.
    fn write_in_background(&self, disk: &mut Disk, edits: &[Edit]) -> io::Result<()> {
        if disk.is_declined {
            return Err(io::Error::other("the agent has started without it"));
        }

        let written = self.with_database(disk, |database| database.commit(edits));
        self.has_written.notify_one();
        match written {
            Err(error) if !self.location.is_default() => self.record_fault(Err(error)),
            written => written,
        }
    }

    fn record_fault<T>(&self, written: io::Result<T>) -> io::Result<T> {
        let fault = written.as_ref().err().map(|error| self.location.describe(error));
        lock(&self.index).fault = fault;
        self.has_written.notify_one();
        written
    }

    fn with_database<T>(
        &self,
        disk: &mut Disk,
        action: impl FnOnce(&Database) -> io::Result<T>,
    ) -> io::Result<T> {
        // The connection outlasts a failing disk, because a new one could recover a failed commit.
        let is_in_place = disk.database.as_ref().map_or(Ok(false), Database::is_in_place)?;
        if !is_in_place {
            disk.database.as_ref().map_or(Ok(()), Database::rescue_commits)?;
        }

        let mut database = match disk.database.take().filter(|_| is_in_place) {
            Some(database) => database,
            None => self.open(disk)?,
        };
        database.plan_spare_pages(&lock(&self.index).configured);
        let outcome = self.catch_up(disk, &database).and_then(|()| action(&database));

        // The next write then replaces the damaged file.
        let may_be_damaged = outcome.as_ref().is_err_and(database::is_damage);
        let is_damaged = if may_be_damaged { database.is_damaged() } else { Ok(false) };
        disk.database = (!matches!(is_damaged, Ok(true))).then_some(database);
        is_damaged.and(outcome)
    }

    fn open(&self, disk: &mut Disk) -> io::Result<Database> {
        let directory = match disk.directory.take().filter(Directory::is_in_place) {
            Some(directory) => directory,
            None if self.location.is_default() => Directory::create(&self.location)?,
            // Its volume may have been unmounted.
            None => Directory::lock(&self.location)?,
        };
        let directory = disk.directory.insert(directory);
        let folder = directory.path.clone();

        let (configured, known) = (lock(&self.index).configured.clone(), disk.known.take());
        directory.prepare()?;
        let rows =
            contents::prepare(&folder, &disk.owner, &configured, &disk.rejected, known.as_ref())?;
        if let Some(rows) = rows {
            lock(&self.index).reset(&rows);
            self.has_expiring.notify_one();
        }
        let mut database = self.connect(&folder)?;
        database.plan_spare_pages(&configured);

        let outdated = lock(&self.index).outdated();
        let removals = outdated.into_iter().map(|key| Edit::Remove(Kind::Key, key));
        // A killed agent may have left a commit that is not on the disk yet.
        let edits = Vec::from_iter(removals.chain([Edit::Touch]));
        database.commit(&edits)?;

        // This precedes all changes, after which a deleted key would look like one that was lost.
        let has_row = |key: &str| lock(&self.index).has_row(key) && !disk.rejected.contains(key);
        format_1::remove_archive(&folder, has_row);
        disk.rejected.clear();
        lock(&self.index).record_edits(&edits);
        (disk.is_declined, disk.is_owner_written) = (false, false);

        // No write depends on this, and `tidy` tries again.
        let _ = database.reserve();
        Ok(database)
    }

    /// Opens the database, and records whether a full disk locks out other programs.
    fn connect(&self, folder: &Path) -> io::Result<Database> {
        let database = Database::open(folder)?;

        let reason = "the disk has no room for state.db-shm, so backups are locked out";
        let fault = database.lacks_index.then(|| self.location.describe(&io::Error::other(reason)));
        lock(&self.index).sharing_fault = fault;
        Ok(database)
    }

    /// Makes the writes that are still due.
    fn catch_up(&self, disk: &mut Disk, database: &Database) -> io::Result<()> {
        if let Some(directory) = disk.directory.as_ref().filter(|_| !disk.is_owner_written) {
            // The directory is this node's even if it still has the former seeds and CAs.
            disk.is_owner_written = files::unless_full(disk.owner.update(&directory.path))?;
        }

        if !disk.undo.is_empty() {
            database.commit(&disk.undo)?;
            lock(&self.index).record_edits(&std::mem::take(&mut disk.undo));
        }
        Ok(())
    }

    fn write_group(
        &self,
        disk: &mut Disk,
        writes: &[(&str, KeyWrite<'_>)],
        apply: &mut dyn FnMut() -> Vec<bool>,
    ) -> io::Result<()> {
        let keys: BTreeSet<&str> = writes.iter().map(|(key, _)| *key).collect();
        let (previous, expiring, edits) = self.with_database(disk, |database| {
            let previous = database.rows(Kind::Key, &keys)?;
            let ended = lock(&self.index).ended_expiring(writes);
            let expiring = database.rows(Kind::Expiring, &ended)?;

            let mut edits = lock(&self.index).edits(&keys, &previous, writes.iter());
            edits.extend(ended.iter().map(|&key| Edit::Remove(Kind::Expiring, key.to_owned())));
            database.commit(&edits)?;
            Ok((previous, expiring, edits))
        })?;

        // Meanwhile, the writer makes other changes of these keys wait, whatever the index says.
        let accepted = apply();
        let mut index = lock(&self.index);
        if !accepted.contains(&false) {
            index.record_edits(&edits);
            return Ok(());
        }

        let kept =
            writes.iter().zip(accepted).filter_map(|(write, is_kept)| is_kept.then_some(write));
        let kept: Vec<_> = kept.copied().collect();
        let ended = index.ended_expiring(&kept);
        disk.undo = index.edits(&keys, &previous, kept.iter());
        disk.undo.extend(expiring.into_iter().map(|(key, row)| match ended.contains(key) {
            true => Edit::Remove(Kind::Expiring, row.key),
            false => Edit::Put(row),
        }));
        // Until the undo has succeeded, no change of these keys may skip the disk.
        index.stored.extend(keys.iter().map(|&key| (key.to_owned(), Stored::Outdated)));
        drop(index);
        self.with_database(disk, |_| Ok(()))
    }
}

impl KeyStore for Store {
    fn write(
        &self,
        writes: &[(&str, KeyWrite<'_>)],
        apply: &mut dyn FnMut() -> Vec<bool>,
    ) -> io::Result<()> {
        // Any write in the background has finished now, so the index is exact.
        let mut disk = lock(&self.disk);
        if !writes.iter().any(|&(key, write)| lock(&self.index).needs_commit(key, write)) {
            apply();
            return Ok(());
        }

        self.record_fault(self.write_group(&mut disk, writes, apply)).map_err(|error| {
            io::Error::other(format!(
                "{}, so no key is changed; check its free space and permissions, or set `state_dir` \
                 to another directory or to /dev/null. A key that is not stored yet can still be \
                 set with --ttl",
                self.location.describe(&error)
            ))
        })
    }

    fn is_affected_by(&self, key: &str, write: KeyWrite<'_>) -> bool {
        let index = lock(&self.index);
        let may_follow_row = write == KeyWrite::Delete && index.expiring.may_have_row(key);
        may_follow_row || index.needs_commit(key, write)
    }

    fn has_value(&self, key: &str) -> bool {
        let index = lock(&self.index);
        index.stored.get(key) == Some(&Stored::Value) || index.expiring.has_value(key)
    }

    fn record_change(&self, key: &str, expiring: Option<(&str, Duration)>) {
        let mut index = lock(&self.index);
        let row = expiring.map(|(value, ttl)| Row {
            expiry: Some(Expiry::new(ttl, SystemTime::now())),
            ..index.row(Kind::Expiring, key, Some(value.to_owned()))
        });

        let needs_write = index.expiring.change(key, row);
        if needs_write {
            self.has_expiring.notify_one();
        }
    }

    fn fault(&self) -> Option<String> {
        let index = lock(&self.index);
        index
            .fault
            .as_ref()
            .or(index.folder_fault.as_ref())
            .or(index.sharing_fault.as_ref())
            .cloned()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
