//! This node's replica (*copy*) of another node's log.
//!
//! The *owner* of a log is the only node that writes to it. It summarises each state in a signed
//! [`Head`], whose *root* is a hash of all entries. A copy is either empty, or exactly such a state
//! (rule K1). To guarantee this, incoming deltas are first merged into a [`Fetch`], which replaces
//! the copy only if the result matches its head.
//!
//! Deltas arrive in two ways:
//!
//! - A *push* is unsolicited, and must lead to the new state by itself ([`LogCopy::apply_push`]).
//! - A *part* belongs to a reply, which may span many messages ([`LogCopy::apply_part`]). The
//!   caller keeps the fetch between them.
//!
//! To avoid stalling the node, long-running work is done one bounded
//! [slice](crate::log::SLICE_ENTRIES) at a time.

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
    /// Always equal to `head.version`. Every digest reads it for every member, and following the
    /// box would usually miss the CPU cache.
    version: u64,
    /// Work that has not been charged yet; see [`LogCopy::take_old_entries`].
    old_entries: Cell<usize>,
    /// Set by [`LogCopy::limit_leases`], and cleared when a state has been received.
    lease_limit: Option<Box<LeaseLimit>>,
    /// Whether the last update may have changed a key that is reserved for the protocol.
    pub(crate) has_new_reserved: bool,
}

/// An upper bound on when a log's older entries were written, which also bounds their expiry.
#[derive(Clone, Copy, Debug)]
struct LeaseLimit {
    /// The bound applies to the entries up to and including this version.
    version: u64,
    written_before: Timestamp,
}

/// How a delta was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Applied {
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
    /// The delta depends on entries that this node lacks. Either it is a push that does not lead
    /// from the copy to its head, or it lists a [kept](LogDelta::kept) entry that is not in the
    /// copy.
    Gap,
    /// The received entries do not match the head, so a peer or the owner has sent false data.
    Mismatch,
    /// The state with this version has an entry that exceeds the limits.
    TooLarge(u64),
}

impl LogCopy {
    /// Creates an empty copy.
    pub(crate) fn new() -> LogCopy {
        LogCopy::default()
    }

    /// Returns the entries with their indexes.
    pub(crate) fn store(&self) -> &Entries {
        &self.entries
    }

    /// Sets the bin through which the copy and its fetches free large states incrementally.
    pub(crate) fn set_bin(&mut self, bin: Bin) {
        self.entries.bin = bin;
    }

    /// Returns the head of this state. Its version is 0 if the copy is empty.
    pub(crate) fn head(&self) -> &Head {
        &self.head
    }

    /// Returns the version of this state.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn set_head(&mut self, head: Head) {
        self.version = head.version;
        *self.head = head;
    }

    /// Returns the entry of a key, which may be a tombstone.
    pub(crate) fn get(&self, key: &str) -> Option<&VersionedValue> {
        self.entries.get(key)
    }

    /// Returns all entries in key order, including tombstones and expired ones.
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &VersionedValue)> {
        let entries =
            self.entries.by_key().iter().filter(|(_, entry)| self.entries.is_in_state(entry));
        entries.map(|(key, entry)| (key.as_str(), entry))
    }

    /// Returns the entries as a map that snapshots can share.
    ///
    /// The map may still contain garbage-collected tombstones whose memory has not been freed.
    pub(crate) fn map(&self) -> &SortedMap<VersionedValue> {
        self.entries.by_key()
    }

    /// Returns the number of entries, including tombstones.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the size of the entries in bytes, including a fixed overhead for each.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.bytes()
    }

    /// Caps the expiry times in the first state that this copy receives.
    ///
    /// The caller guarantees that the entries up to `version` were written before `written_before`.
    /// Without the cap, peers could extend the times to live (*leases*) of a node that was removed
    /// and has come back.
    pub(crate) fn limit_leases(&mut self, version: u64, written_before: Timestamp) {
        self.lease_limit = (version > 0).then(|| Box::new(LeaseLimit { version, written_before }));
    }

    /// Returns the [limit](LogCopy::limit_leases) on the write time of this version, if it has one.
    pub(super) fn written_before(&self, version: u64) -> Option<Timestamp> {
        let limit = self.lease_limit.as_ref().filter(|limit| version <= limit.version)?;
        Some(limit.written_before)
    }

    /// Returns the number of *old entries* processed since the last call.
    ///
    /// These cost CPU time although they took hardly any bytes to send, or were of no use. The
    /// caller therefore charges them against a rate limit (rule K7). They are:
    ///
    /// - entries that a delta lists as kept,
    /// - dropped tombstones,
    /// - entries that were replaced within the same fetch,
    /// - all entries of a state that does not match its head, or has an entry above the limits.
    pub(crate) fn take_old_entries(&self) -> usize {
        self.old_entries.take()
    }

    /// Adds to the count that [`LogCopy::take_old_entries`] returns.
    pub(super) fn count_old_entries(&self, count: usize) {
        self.old_entries.set(self.old_entries.get().saturating_add(count));
    }

    /// Returns the head and the entries above version `from`, to send them after the log changes.
    ///
    /// Returns `None` if there are more than `max_entries` of them.
    pub(crate) fn tail_after(&self, from: u64, max_entries: usize) -> Option<LogCopy> {
        let entries = Box::new(self.entries.entries_above(from, max_entries)?);
        Some(LogCopy {
            entries,
            head: self.head.clone(),
            version: self.version,
            ..LogCopy::default()
        })
    }

    /// Hides a slice of the expired entries, and frees a slice of the garbage-collected tombstones.
    ///
    /// Returns whether the copy had any of either.
    pub(crate) fn expire(&mut self, fetch: Option<&mut Fetch>, now: Timestamp) -> bool {
        let due = self.entries.due(now);

        // The fetch would otherwise bring these entries back when it replaces the copy.
        if let Some(fetch) = fetch {
            fetch.next.expire(&due);
            fetch.next.sweep();
        }

        self.entries.expire(&due);
        let has_swept = self.entries.sweep();
        has_swept || !due.is_empty()
    }

    /// Returns when to call [`LogCopy::expire`].
    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.entries.next_deadline()
    }

    /// Applies an unsolicited delta, if it is enough to reach the state of its head (rule K3).
    ///
    /// `running` is the fetch in progress, if any. It is cancelled if the push makes it obsolete.
    pub(crate) fn apply_push(
        &mut self,
        running: &mut Option<Box<Fetch>>,
        delta: &LogDelta<'_>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<Applied, DropReason> {
        self.check_is_newer(delta)?;
        if !delta.is_last() {
            return Err(DropReason::Gap);
        }

        let mut fetch = Fetch::begin(self, &delta.head);
        fetch.add(self, delta, limits, now)?;
        if !fetch.is_complete() {
            return Err(DropReason::Gap);
        }
        let taken = self.finish(&mut fetch)?;

        if let Some(fetch) = running {
            // A fetch of a later state must continue. Otherwise a malicious member could keep
            // cancelling it by pushing old states one by one.
            let is_obsolete = fetch.starts_over() || fetch.newest_version() <= self.version();
            if is_obsolete {
                *running = None;
            } else {
                fetch.copy_changed();
            }
        }
        Ok(taken)
    }

    /// Adds a requested part to `fetch`, and updates the copy if that completes it (rule K4).
    pub(crate) fn apply_part(
        &mut self,
        fetch: &mut Option<Box<Fetch>>,
        delta: &LogDelta<'_>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<Applied, DropReason> {
        self.check_is_newer(delta)?;
        let added = self.stage(fetch, delta, limits, now);
        self.advance(fetch, added, limits, now)
    }

    /// Processes a slice of the [backlog](Fetch::has_backlog), and updates the copy if that
    /// completes the fetch.
    pub(crate) fn apply_backlog(
        &mut self,
        fetch: &mut Option<Box<Fetch>>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<Applied, DropReason> {
        self.advance(fetch, Ok(0), limits, now)
    }

    /// Adds a part to `fetch`, starting one if necessary. Returns the number of merged entries.
    pub(super) fn stage(
        &self,
        fetch: &mut Option<Box<Fetch>>,
        delta: &LogDelta<'_>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<usize, DropReason> {
        // If the owner has garbage-collected tombstones that the fetch still needs, continuing
        // would miss those deletions. Restart with this part instead.
        if fetch.as_ref().is_some_and(|fetch| fetch.lacks_tombstones(&delta.head)) {
            *fetch = None;
        }

        let begin = || Box::new(Fetch::begin(self, &delta.head));
        fetch.get_or_insert_with(begin).add(self, delta, limits, now)
    }

    /// Merges buffered parts, and ends the fetch if it is then complete or cannot match its head.
    ///
    /// `added` is the result of [`LogCopy::stage`]. What that part has left of the slice is spent
    /// on buffered parts, so that no source can send faster than this node merges.
    pub(super) fn advance(
        &mut self,
        fetch: &mut Option<Box<Fetch>>,
        added: Result<usize, DropReason>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<Applied, DropReason> {
        let running = fetch.as_mut().ok_or(DropReason::Stale)?;

        let merged = added.and_then(|added| running.merge_backlog(self, added, limits, now));
        if let Err(reason) = merged {
            // An unusable part does not invalidate the other parts.
            if reason == DropReason::Mismatch || running.is_empty() {
                *fetch = None;
            }
            return Err(reason);
        }

        // A push may have brought the copy up to the merged parts. The fetch then continues,
        // because its buffered parts belong to a later state.
        let is_overtaken = running.head.version <= self.version;
        if !running.is_complete() || is_overtaken {
            return Ok(Applied::Staged);
        }

        let outcome = self.finish(running);
        // If an entry is too large, the owner may replace it with its next writes. Keep the fetch,
        // so that only those writes have to be sent.
        if !matches!(outcome, Err(DropReason::TooLarge(_))) {
            *fetch = None;
        }
        outcome
    }

    /// Rejects a delta whose state is not newer than the copy.
    fn check_is_newer(&self, delta: &LogDelta<'_>) -> Result<(), DropReason> {
        debug_assert!(delta.is_valid(), "the caller must validate the delta");
        debug_assert_eq!(self.version, self.head.version);

        if delta.head.version <= self.head.version { Err(DropReason::Stale) } else { Ok(()) }
    }

    /// Replaces the copy with the state of a complete fetch, if that state matches its head.
    fn finish(&mut self, fetch: &mut Fetch) -> Result<Applied, DropReason> {
        debug_assert!(fetch.is_complete());
        let Fetch { head, next, is_whole, .. } = fetch;

        let purged = next.purge(head.watermark);
        // If the fetch replaces the whole copy, the purged tombstones arrived with it. Any peer
        // could have added them, so the owner must not be charged.
        if !*is_whole {
            self.count_old_entries(purged);
        }

        let found = (next.root(), next.len() as u64, next.bytes() as u64);
        if found != (head.root, head.entries, head.bytes) {
            self.count_old_entries(fetch.len());
            return Err(DropReason::Mismatch);
        }

        // Check the limits only after the root has proved that the owner wrote these entries.
        // Exceeding them stops all updates of this copy (rule K6), which a forged entry must not be
        // able to cause.
        if fetch.has_oversized() {
            self.count_old_entries(fetch.len());
            return Err(DropReason::TooLarge(fetch.head.version));
        }

        self.has_new_reserved = fetch.is_whole || fetch.has_reserved;
        self.lease_limit = None;
        *self.entries = std::mem::take(&mut fetch.next);
        self.set_head(std::mem::take(&mut fetch.head));
        Ok(Applied::Advanced)
    }

    /// Checks that the indexes are consistent, and that the state matches the head.
    #[cfg(any(test, feature = "__fuzzing"))]
    pub(crate) fn check_state(&self) -> Result<(), String> {
        self.entries.check()?;
        if self.head.version > 0 && self.entries.root() != self.head.root {
            return Err(format!("the state is not the one at {}", self.head.version));
        }
        Ok(())
    }
}
