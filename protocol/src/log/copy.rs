//! A copy of another node's log. It is either empty, or exactly a state that the owner signed (rule
//! K1).

use std::cell::Cell;

use crate::limits::Limits;
use crate::log::delta::LogDelta;
use crate::log::fetch::Fetch;
use crate::log::head::Head;
use crate::log::store::entries::Entries;
use crate::log::store::map::SortedMap;
use crate::log::store::trash::Bin;
use crate::log::store::value::VersionedValue;
use crate::time::Timestamp;

/// A copy of one owner's log.
///
/// Only two things change another node's copy: deltas whose result matches the owner's signed head,
/// and the expiry of keys. `OwnLog` also keeps its entries in one, and writes to it directly.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogCopy {
    pub(super) entries: Box<Entries>,
    head: Box<Head>,
    /// The version of `head`, kept inline. Every digest reads it for every member, and following
    /// the box would usually miss the CPU cache.
    version: u64,
    /// See [`LogCopy::take_old_entries`].
    old_entries: Cell<usize>,
    /// See [`LogCopy::limit_leases`].
    pub(super) lease_limit: Option<Box<(u64, Timestamp)>>,
    /// The last change may have touched a reserved key.
    pub(crate) has_new_reserved: bool,
}

/// How a delta was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    /// The copy is now the state of the delta's head.
    Advanced,
    /// The delta was added to a state that is being fetched.
    Staged,
}

/// Why a delta was dropped. The copy did not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DropReason {
    /// The copy already has this state or a later one, or the fetch has no use for this part.
    Stale,
    /// It needs entries that this node lacks: it is a push that does not complete the copy, or it
    /// lists a kept entry that the copy does not have.
    Gap,
    /// All parts are there, but the state does not match the head. A peer or the owner has lied.
    Mismatch,
    /// The state with this version has an entry that exceeds the limits.
    TooLarge(u64),
}

impl LogCopy {
    /// An empty copy.
    pub(crate) fn new() -> LogCopy {
        LogCopy::default()
    }

    pub(crate) fn store(&self) -> &Entries {
        &self.entries
    }

    /// Lets this bin free the large states that the copy and its fetches drop.
    pub(crate) fn set_bin(&mut self, bin: Bin) {
        self.entries.bin = bin;
    }

    /// The head of this state. Its version is 0 if the copy is empty.
    pub(crate) fn head(&self) -> &Head {
        &self.head
    }

    /// The version of this state.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn set_head(&mut self, head: Head) {
        self.version = head.version;
        *self.head = head;
    }

    /// The entry of a key: a value, a tombstone, or `None`.
    pub(crate) fn get(&self, key: &str) -> Option<&VersionedValue> {
        self.entries.get(key)
    }

    /// All entries in key order, including tombstones and expired ones.
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &VersionedValue)> {
        let entries =
            self.entries.by_key().iter().filter(|(_, entry)| self.entries.is_in_state(entry));
        entries.map(|(key, entry)| (key.as_str(), entry))
    }

    /// The entries as a map that can be shared. It may still have tombstones that were dropped.
    pub(crate) fn map(&self) -> &SortedMap<VersionedValue> {
        self.entries.by_key()
    }

    /// Number of entries, including tombstones.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Payload and overhead of the entries, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.bytes()
    }

    /// Caps the deadlines in the first state that this copy receives: its entries up to `version`
    /// were written before `written_before`. Without the cap, peers could renew the leases of a
    /// node that was removed and has come back.
    pub(crate) fn limit_leases(&mut self, version: u64, written_before: Timestamp) {
        self.lease_limit = (version > 0).then(|| Box::new((version, written_before)));
    }

    /// Returns and resets the number of *old entries*, for which the ledger charges (rule K7). They
    /// cost CPU time although they took hardly any bytes to send, or were of no use:
    ///
    /// - entries that a delta lists as kept,
    /// - dropped tombstones,
    /// - entries that were replaced within the same fetch,
    /// - all entries of a state that does not match its head, or has an entry above the limits.
    pub(crate) fn take_old_entries(&self) -> usize {
        self.old_entries.take()
    }

    pub(super) fn count_old_entries(&self, count: usize) {
        self.old_entries.set(self.old_entries.get().saturating_add(count));
    }

    /// This state without its entries up to a version, to send the others later. `None` if more
    /// than `most` entries would remain.
    pub(crate) fn rest(&self, from: u64, most: usize) -> Option<LogCopy> {
        let entries = Box::new(self.entries.entries_above(from, most)?);
        Some(LogCopy {
            entries,
            head: self.head.clone(),
            version: self.version,
            ..LogCopy::default()
        })
    }

    /// Hides a slice of the expired entries, and sweeps a slice of the dropped tombstones. True if
    /// there were any. Does the same in the `fetch`, which would otherwise bring the entries back.
    pub(crate) fn expire(&mut self, fetch: Option<&mut Fetch>, now: Timestamp) -> bool {
        let due = self.entries.due(now);
        if let Some(fetch) = fetch {
            fetch.next.expire(&due);
            fetch.next.sweep();
        }
        self.entries.expire(&due);
        self.entries.sweep() || !due.is_empty()
    }

    /// When to call [`LogCopy::expire`].
    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.entries.next_deadline()
    }

    /// Applies an unsolicited delta: it must complete the copy, or nothing changes (rule K3).
    /// `running` is the fetch in progress, if any. It is dropped if the copy is now at least as
    /// new.
    pub(crate) fn take_pushed(
        &mut self,
        running: &mut Option<Box<Fetch>>,
        delta: &LogDelta<'_>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<Taken, DropReason> {
        self.check(delta)?;
        if !delta.is_last() {
            return Err(DropReason::Gap);
        }
        let mut fetch = Fetch::begin(self, &delta.head);
        fetch.add(self, delta, limits, now)?;
        if !fetch.is_complete() {
            return Err(DropReason::Gap);
        }
        let taken = self.finish(&mut fetch)?;
        // A liar can push old states one by one. They must not end the fetch of a later one.
        if running
            .as_ref()
            .is_some_and(|fetch| fetch.starts_over() || fetch.newest() <= self.version())
        {
            *running = None;
        }
        if let Some(running) = running {
            running.copy_changed();
        }
        Ok(taken)
    }

    /// Applies a part that was requested (rule K4). `fetch` has the parts so far.
    pub(crate) fn take(
        &mut self,
        fetch: &mut Option<Box<Fetch>>,
        delta: &LogDelta<'_>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<Taken, DropReason> {
        self.check(delta)?;
        let added = self.stage(fetch, delta, limits, now);
        self.advance(fetch, added, limits, now)
    }

    /// Merges a slice of the [backlog](Fetch::has_backlog) of a fetch.
    pub(crate) fn take_backlog(
        &mut self,
        fetch: &mut Option<Box<Fetch>>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<Taken, DropReason> {
        self.advance(fetch, Ok(0), limits, now)
    }

    /// [Adds](Fetch::add) a part to the fetch, which begins with it if necessary.
    pub(super) fn stage(
        &self,
        fetch: &mut Option<Box<Fetch>>,
        delta: &LogDelta<'_>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<usize, DropReason> {
        // The copy would miss deletions that this state has already dropped: start again with this
        // part.
        if fetch.as_ref().is_some_and(|fetch| fetch.lacks_tombstones(&delta.head)) {
            *fetch = None;
        }
        let begin = || Box::new(Fetch::begin(self, &delta.head));
        fetch.get_or_insert_with(begin).add(self, delta, limits, now)
    }

    /// Continues a fetch after a part has `added` its entries. Uses the rest of the slice to merge
    /// the backlog, so that no source can outrun this node. Ends the fetch if it is then complete,
    /// or cannot match its head.
    pub(super) fn advance(
        &mut self,
        fetch: &mut Option<Box<Fetch>>,
        added: Result<usize, DropReason>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<Taken, DropReason> {
        let running = fetch.as_mut().ok_or(DropReason::Stale)?;
        match added.and_then(|added| running.merge_backlog(self, added, limits, now)) {
            Ok(()) if !running.is_complete() => Ok(Taken::Staged),
            // A push has overtaken the backlog. The early parts belong to a later state.
            Ok(()) if running.head.version <= self.version => Ok(Taken::Staged),
            Err(reason) => {
                // A useless part does not spoil the others.
                if reason == DropReason::Mismatch || running.is_empty() {
                    *fetch = None;
                }
                Err(reason)
            }
            Ok(()) => {
                let taken = self.finish(running);
                // If an entry is too large, the owner may replace it with its next writes. Keep the
                // fetch, so that only those writes have to be sent.
                if !matches!(taken, Err(DropReason::TooLarge(_))) {
                    *fetch = None;
                }
                taken
            }
        }
    }

    fn check(&self, delta: &LogDelta<'_>) -> Result<(), DropReason> {
        debug_assert!(delta.is_valid(), "looked at before anything else is");
        if delta.head.version <= self.head.version { Err(DropReason::Stale) } else { Ok(()) }
    }

    /// All parts are there: applies the state if it matches the head.
    fn finish(&mut self, fetch: &mut Fetch) -> Result<Taken, DropReason> {
        let Fetch { head, next, is_whole, .. } = fetch;
        let purged = next.purge(head.watermark);
        // If the fetch replaces the whole copy, the dropped tombstones arrived with it. Any peer
        // could have added them, so the owner must not be charged.
        self.count_old_entries(if *is_whole { 0 } else { purged });
        let found = (next.root(), next.len() as u64, next.bytes() as u64);
        if found != (head.root, head.entries, head.bytes) {
            self.count_old_entries(fetch.len());
            return Err(DropReason::Mismatch);
        }
        // Check the limits only after the root has proved that the owner wrote these entries. An
        // entry that another peer has invented must not freeze the log.
        if fetch.has_oversized() {
            self.count_old_entries(fetch.len());
            return Err(DropReason::TooLarge(fetch.head.version));
        }
        self.has_new_reserved = fetch.is_whole || fetch.has_reserved;
        self.lease_limit = None;
        *self.entries = std::mem::take(&mut fetch.next);
        self.set_head(std::mem::take(&mut fetch.head));
        Ok(Taken::Advanced)
    }

    /// Checks that the state matches the head, and the indexes each other; for tests.
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(crate) fn check_state(&self) -> Result<(), String> {
        self.entries.check()?;
        if self.head.version > 0 && self.entries.root() != self.head.root {
            return Err(format!("the state is not the one at {}", self.head.version));
        }
        Ok(())
    }
}
