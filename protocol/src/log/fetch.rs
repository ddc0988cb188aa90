//! Assembles another node's state from the deltas that carry it.
//!
//! This node holds a replica (*copy*) of each member's log. A newer state arrives in *parts*:
//! deltas that each cover a range of versions, and carry the owner's signed summary of the state
//! (its *head*). A *fetch* collects the parts, and replaces the copy when it is complete and
//! matches its head (rule K4).
//!
//! Each part is merged into the next state when it arrives, so the last one costs no more than the
//! others. An *early* part, which arrives before its predecessors, is buffered. Once the gap is
//! closed, such parts form a *backlog*, which is merged in slices of [`SLICE_ENTRIES`] entries.
//! The backlog also includes aligning the deadlines of [batches] that span several parts.
//!
//! The *watermark* of a head is the version up to which the owner has garbage-collected tombstones.
//! A copy that is older than the watermark may have missed deletions, so the state is rebuilt from
//! nothing. To save bandwidth, the parts then list the unchanged entries only by version. These
//! *kept* entries are taken from the copy (rule K2).

mod batches;
mod early;

use std::collections::BTreeSet;

use self::batches::Batches;
use self::early::{EarlyPart, EarlyParts};
use crate::limits::Limits;
use crate::log::MAX_VERSION;
use crate::log::copy::{DropReason, LogCopy};
use crate::log::delta::LogDelta;
use crate::log::head::Head;
use crate::log::reserved::{MAX_RESERVED_KEY_LEN, MAX_RESERVED_VALUE_LEN};
use crate::log::store::SLICE_ENTRIES;
use crate::log::store::entries::{Entries, NewEntry, size};
use crate::time::Timestamp;

/// A fetch in progress: the parts that have arrived so far.
///
/// The parts may have different heads, because the sender's copy grows during the fetch. They can
/// still be combined, unless a head has a watermark above `max_watermark`.
///
/// # Invariants
///
/// - `base <= merged_to`, and `merged_to` never decreases.
/// - `head.version <= newest_version`.
/// - All early parts have the watermark `highest_watermark`, and the copy has all their kept
///   entries. Peers do not send buffered parts again, so one that could no longer be merged must be
///   dropped.
#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    /// The newest head among the merged parts. Its version is 0 before the first part.
    pub(super) head: Head,
    /// The state being assembled. It starts empty if `is_whole`, and otherwise as a clone of the
    /// copy.
    pub(super) next: Entries,
    /// The version at which `next` started. Its entries above this version come from parts.
    base: u64,
    /// All entries up to this version have been merged into `next`.
    merged_to: u64,
    /// Whether the entire state is rebuilt, because the copy is empty, too old or suspect.
    pub(super) is_whole: bool,
    /// Whether the fetch was created by [`Fetch::start_over`].
    starts_over: bool,

    /// The number of merged entries that no later one has replaced.
    merged_entries: usize,
    /// The size of those entries, in bytes.
    merged_bytes: usize,
    /// The versions of merged entries whose key or value exceeds the limits.
    oversized: BTreeSet<u64>,
    /// Whether a merged entry has a key that is reserved for the protocol.
    pub(super) has_reserved: bool,

    /// Parts that arrived before their predecessors, and have not been merged yet.
    early: EarlyParts,
    batches: Batches,

    /// The maximum watermark that a further part may have: the version of the oldest state that has
    /// contributed to `next`. The fetch needs all tombstones that were written after that state.
    max_watermark: u64,
    /// The highest watermark in the head of any part, merged or early.
    highest_watermark: u64,
    /// The highest version in those heads.
    newest_version: u64,
    /// The largest state size in those heads, in bytes.
    largest_state_bytes: u64,
}

/// The memory that early parts may use for data other than entries, in bytes.
const EARLY_OVERHEAD: usize = 64 << 10;

/// The maximum number of early parts that are reported to peers.
///
/// Digests are built often, so they must stay cheap. The limit is rarely reached, because there are
/// seldom more early parts than one reply has.
pub(super) const MAX_REPORTED_EARLY_PARTS: usize = 1_000;

/// How much of a state has arrived so far. Digests contain this, so that a peer can resume there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Progress {
    /// All entries up to this version have arrived.
    pub to: u64,
    /// The maximum watermark of a state with which the transfer can continue without restarting.
    pub max_watermark: u64,
    /// The version of the newest head among the parts that have arrived in order.
    pub head: u64,
    /// Versions `(from, to]`, with `from < to`, that arrived before their predecessors.
    pub early: Option<(u64, u64)>,
}

impl Progress {
    /// Tells a peer not to send a log, because it is being transferred separately (rule T1).
    pub(crate) const ELSEWHERE: Progress =
        Progress { to: MAX_VERSION, max_watermark: 0, head: 0, early: None };
}

impl Fetch {
    /// Starts a fetch of the state that `head` describes.
    ///
    /// The fetch builds on the copy if that state still has all tombstones that the copy is
    /// missing. Otherwise it starts empty.
    pub(super) fn begin(copy: &LogCopy, head: &Head) -> Fetch {
        let version = copy.version();
        let is_whole = version == 0 || head.watermark > version;
        let base = if is_whole { 0 } else { version };

        Fetch {
            head: Head::default(),
            next: if is_whole { Entries::default() } else { Entries::clone(&copy.entries) },
            base,
            merged_to: base,
            is_whole,
            starts_over: false,
            merged_entries: 0,
            merged_bytes: 0,
            oversized: BTreeSet::new(),
            has_reserved: false,
            early: EarlyParts::default(),
            batches: Batches::default(),
            max_watermark: if is_whole { head.version } else { version },
            highest_watermark: 0,
            newest_version: 0,
            largest_state_bytes: 0,
        }
    }

    /// Starts a fetch of the entire log, for when the copy itself may be wrong (rule K5).
    ///
    /// That happens if the owner has signed two diverging histories. The application continues to
    /// see the copy until the fetch is complete.
    pub(crate) fn start_over() -> Fetch {
        Fetch {
            starts_over: true,
            max_watermark: MAX_VERSION,
            ..Fetch::begin(&LogCopy::new(), &Head::default())
        }
    }

    /// Returns whether the fetch was created by [`Fetch::start_over`].
    pub(crate) fn starts_over(&self) -> bool {
        self.starts_over
    }

    /// Returns whether the state of `head` no longer has tombstones that this fetch needs.
    pub(super) fn lacks_tombstones(&self, head: &Head) -> bool {
        head.watermark > self.max_watermark
    }

    /// Returns whether the state of `head` is recent enough to contribute a part.
    ///
    /// It may be older than the states of earlier parts, because later parts bring whatever has
    /// been overwritten or deleted since. However, its watermark must not be lower. Such a state
    /// can be so old that the next advance of the watermark passes its version. The fetch would
    /// then restart, and a malicious member could repeat that indefinitely.
    fn is_recent_enough(&self, head: &Head) -> bool {
        self.highest_watermark <= head.watermark
    }

    /// Returns whether no part has been added.
    pub(super) fn is_empty(&self) -> bool {
        self.head.version == 0 && self.early.is_empty()
    }

    /// Returns whether `next` has reached the version of `head`, and no more parts can be merged.
    pub(super) fn is_complete(&self) -> bool {
        self.head.version > 0 && self.merged_to == self.head.version && !self.has_backlog()
    }

    /// Returns whether there is work that needs no further part: merging an early part that has all
    /// its predecessors, or aligning a batch.
    pub(crate) fn has_backlog(&self) -> bool {
        let can_merge =
            self.early.deltas().next().is_some_and(|first| first.from <= self.merged_to);
        can_merge || self.batches.has_backlog()
    }

    /// Merges a part, or buffers it if it is early. Returns the number of entries processed now.
    pub(super) fn add(
        &mut self,
        copy: &LogCopy,
        delta: &LogDelta<'_>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<usize, DropReason> {
        if delta.to <= self.merged_to || !self.is_recent_enough(&delta.head) {
            return Err(DropReason::Stale);
        }

        // Kept entries are checked and counted on arrival, even in an early part. Digests will
        // report the part as received, so it must be usable. And its cost must be charged to its
        // sender (rule K7), not to the peer that later closes the gap.
        let kept = || delta.kept.iter().copied().filter(|version| *version > self.merged_to);
        copy.count_old_entries(kept().count());
        if kept().any(|version| !copy.entries.has(version)) {
            // The copy has changed since the sender learned of it.
            return Err(DropReason::Gap);
        }

        self.record_head(&delta.head);

        if delta.from > self.merged_to {
            self.add_early(delta, now)?;
            Ok(0)
        } else {
            self.merge_part(copy, delta, now, limits, now)?;
            Ok(delta.len())
        }
    }

    /// Records the head of a new part, and drops the early parts that it invalidates.
    fn record_head(&mut self, head: &Head) {
        self.largest_state_bytes = self.largest_state_bytes.max(head.bytes);
        self.newest_version = self.newest_version.max(head.version);

        if head.watermark > self.highest_watermark {
            // The early parts have the previous watermark, so they are no longer recent enough.
            self.highest_watermark = head.watermark;
            self.early = EarlyParts::default();
        }
    }

    /// Buffers an early part, unless it is a duplicate or there is no room for it.
    fn add_early(&mut self, delta: &LogDelta<'_>, now: Timestamp) -> Result<(), DropReason> {
        debug_assert_eq!(delta.head.watermark, self.highest_watermark);
        if self.early.covers(delta) {
            return Err(DropReason::Stale);
        }

        let len = delta.payload_len();
        while self.exceeds_declared_size((self.early.bytes() + len).saturating_sub(EARLY_OVERHEAD))
        {
            // Parts that are needed sooner take the place of later ones.
            let has_evicted = self.early.evict_last_after(delta.from);
            if !has_evicted {
                return Err(DropReason::Stale);
            }
        }

        self.early.insert(delta, now);
        Ok(())
    }

    /// Processes as much of the backlog as fits into the current slice.
    ///
    /// `merged` is the number of entries that the caller has already processed in this slice. If it
    /// is 0, the first part may have any size, so that the fetch always makes progress.
    pub(super) fn merge_backlog(
        &mut self,
        copy: &LogCopy,
        mut merged: usize,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<(), DropReason> {
        while self.can_merge_from_backlog(merged) {
            let Some(EarlyPart { delta, arrived_at }) = self.early.pop_first() else { break };
            merged += delta.len();

            // Overlapping parts may have made this one redundant.
            if delta.to > self.merged_to {
                self.merge_part(copy, &delta, arrived_at, limits, now)?;
            }
        }

        self.batches.align(&mut self.next, copy, SLICE_ENTRIES.saturating_sub(merged), now);
        Ok(())
    }

    /// Returns whether the first early part can be merged in a slice that has `merged` entries.
    fn can_merge_from_backlog(&self, merged: usize) -> bool {
        let Some(first) = self.early.deltas().next() else { return false };

        let has_predecessors = first.from <= self.merged_to;
        let fits_in_slice = merged == 0 || merged + first.len() <= SLICE_ENTRIES;
        has_predecessors && fits_in_slice
    }

    /// Drops the early parts that list kept entries, which a changed copy may no longer have.
    pub(super) fn copy_changed(&mut self) {
        self.early.retain(|delta| delta.kept.is_empty());
    }

    /// Merges a part that continues the next state without a gap.
    fn merge_part(
        &mut self,
        copy: &LogCopy,
        delta: &LogDelta<'_>,
        arrived_at: Timestamp,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<(), DropReason> {
        debug_assert!(delta.from <= self.merged_to && self.merged_to < delta.to);

        let mut new = self.unmerged_entries(copy, delta, arrived_at);
        for added in &mut new {
            if let Some(written_before) = copy.written_before(added.entry.version()) {
                added.limit_lease(written_before);
            }
            added.expire(now);
        }

        let unknown = new.iter().filter(|added| added.entry.version() > copy.version());
        self.batches.record_part(delta, unknown, arrived_at);

        // A state that started empty has no bin yet, and needs one to be freed incrementally.
        if self.merged_entries == 0 {
            self.next.bin = copy.entries.bin.clone();
        }

        // Replacements are rate-limited, because a small message can repeat a key thousands of
        // times.
        let replaced = self.merge_entries(new, limits);
        copy.count_old_entries(replaced);

        self.merged_to = delta.to;
        self.max_watermark = self.max_watermark.min(delta.head.version);
        if delta.head.version > self.head.version {
            self.head = delta.head.clone();
        }
        debug_assert!(self.head.version <= self.newest_version);

        if self.exceeds_declared_size(self.merged_bytes) {
            return Err(DropReason::Mismatch);
        }
        Ok(())
    }

    /// Returns the entries of a part that are above `merged_to`, including the kept ones.
    fn unmerged_entries(
        &self,
        copy: &LogCopy,
        delta: &LogDelta<'_>,
        arrived_at: Timestamp,
    ) -> Vec<NewEntry> {
        let kept = delta.kept.iter().copied().filter(|version| *version > self.merged_to);
        let mut new: Vec<_> = kept.filter_map(|version| copy.entries.copy_at(version)).collect();

        for entry in delta.entries.iter().filter(|entry| entry.version > self.merged_to) {
            // An entry that the copy already has must keep its expiry time.
            let known = if entry.version <= copy.version()
                && let Some((key, known)) = copy.entries.at(entry.version)
                && key.as_str() == entry.key
            {
                Some(known)
            } else {
                None
            };
            new.push(NewEntry::of_delta(entry, known, arrived_at));
        }
        new
    }

    /// Adds entries to the next state. Returns how many entries of this fetch they have replaced.
    fn merge_entries(&mut self, new: Vec<NewEntry>, limits: &Limits) -> usize {
        // The protocol's reserved keys, which start with NUL, must fit even under very low limits.
        let max_key = limits.max_key_len.max(MAX_RESERVED_KEY_LEN);
        let max_value = limits.max_value_len.max(MAX_RESERVED_VALUE_LEN);
        for NewEntry { key, entry, .. } in &new {
            self.merged_bytes += size(key, entry);
            self.has_reserved |= key.as_bytes().first().is_none_or(|byte| *byte == 0);
            if key.len() > max_key || entry.payload_len() > max_value {
                self.oversized.insert(entry.version());
            }
        }

        let added = new.len();
        let mut replaced = 0;
        self.next.merge(new, |key, entry| {
            // Entries up to `base` were cloned from the copy, and never counted.
            if entry.version() > self.base {
                replaced += 1;
                self.merged_bytes -= size(key, entry);
                self.oversized.remove(&entry.version());
            }
        });

        self.merged_entries = self.merged_entries + added - replaced;
        replaced
    }

    /// Returns whether the next state has an entry that exceeds the limits.
    pub(super) fn has_oversized(&mut self) -> bool {
        // Forget oversized tombstones that have been garbage-collected in the meantime.
        while self.oversized.first().is_some_and(|version| !self.next.has(*version)) {
            self.oversized.pop_first();
        }
        !self.oversized.is_empty()
    }

    /// Returns whether `bytes` is more than honest peers would send, given the sizes in the heads.
    ///
    /// While the log grows, a fetch can contain entries of two states, but not of three, because
    /// parts are added in the order of versions.
    fn exceeds_declared_size(&self, bytes: usize) -> bool {
        bytes as u64 > self.largest_state_bytes.saturating_mul(2)
    }

    /// Identifies the state of this fetch, for exhaustive exploration.
    #[cfg(test)]
    pub(super) fn fingerprint(&self) -> Vec<u64> {
        let mut numbers =
            vec![self.merged_to, self.max_watermark, self.head.version, self.largest_state_bytes];
        numbers.extend([self.newest_version, self.highest_watermark]);
        numbers.extend([u64::from(self.is_whole), u64::from(self.starts_over)]);
        numbers.extend(self.next.keys(self.base, u64::MAX).map(|(version, _)| version));
        for delta in self.early.deltas() {
            numbers.extend([u64::MAX, delta.from, delta.to, delta.head.version]);
            numbers.extend(&delta.kept);
        }
        numbers
    }

    /// Returns the progress to report in a digest. The backlog counts as received.
    pub(crate) fn progress(&self) -> Progress {
        let mut to = self.merged_to;
        let mut ranges = self.early_ranges().peekable();
        while let Some((_, end)) = ranges.next_if(|(from, _)| *from <= to) {
            to = to.max(end);
        }

        let early = ranges.next();
        Progress { to, max_watermark: self.max_watermark, head: self.head.version, early }
    }

    /// Returns the version ranges `(from, to]` of the early parts in order, joining adjacent ones.
    pub(crate) fn early_ranges(&self) -> impl Iterator<Item = (u64, u64)> {
        let mut parts = self.early.deltas().take(MAX_REPORTED_EARLY_PARTS).peekable();
        std::iter::from_fn(move || {
            let LogDelta { from, mut to, .. } = *parts.next()?;
            while let Some(next) = parts.next_if(|next| next.from <= to) {
                to = to.max(next.to);
            }
            Some((from, to))
        })
    }

    /// Returns whether a part is a duplicate. One that would restart the fetch never is.
    pub(crate) fn contains(&self, delta: &LogDelta<'_>) -> bool {
        !self.lacks_tombstones(&delta.head)
            && (delta.to <= self.merged_to || self.early.covers(delta))
    }

    /// Returns whether the fetch rebuilds the entire state, instead of updating the copy.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Returns the version of the newest state of which a part has arrived.
    pub(crate) fn newest_version(&self) -> u64 {
        self.newest_version
    }

    /// Returns the version up to which all entries have been merged.
    pub(crate) fn merged_to(&self) -> u64 {
        self.merged_to
    }

    /// Like [`Fetch::merged_to`], but stops before any keys whose deadlines wait to be aligned.
    pub(crate) fn finished_to(&self) -> u64 {
        self.batches.aligned_to().unwrap_or(self.merged_to)
    }

    /// Returns the newest head among the merged parts.
    pub(crate) fn head(&self) -> &Head {
        &self.head
    }

    /// Returns whether a head that the fetch holds was signed with the credential of this version.
    pub(crate) fn uses_credential(&self, version: u64) -> bool {
        let early = self.early.deltas().map(|delta| &delta.head);
        early.chain([&self.head]).any(|head| head.credential_version == version)
    }

    /// Returns the estimated memory of the early parts, in bytes.
    pub(crate) fn early_bytes(&self) -> usize {
        self.early.bytes()
    }

    /// Returns the size of the merged entries and the early parts, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.merged_bytes + self.early.bytes()
    }

    /// Returns the number of merged entries.
    pub(crate) fn len(&self) -> usize {
        self.merged_entries
    }
}
