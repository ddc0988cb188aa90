//! A *fetch*: a state that arrives in several parts. It replaces the copy when it is complete and
//! matches its head (rule K4).
//!
//! Each part is merged into the next state when it arrives, so the last one costs no more than the
//! others. An *early* part, which arrives before its predecessor, has to wait. Once the gap is
//! closed, such parts form a *backlog*, which is merged in slices.

use std::collections::{BTreeMap, BTreeSet};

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
/// The parts may have different heads, because the sender's copy grows during the fetch. They still
/// fit together, unless a head has a watermark above `max_watermark`: that state has dropped
/// tombstones which this fetch needs.
#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    /// The newest head of the parts in `next`. Its version is 0 before the first part.
    pub(super) head: Head,
    /// The next state so far: the copy as it was at the beginning, unless `is_whole`, and the parts.
    pub(super) next: Entries,
    /// Entries of `next` above this version come from parts.
    base: u64,
    /// The number and size of the entries that come from parts.
    len: usize,
    bytes: usize,
    /// The versions of fetched entries that exceed the limits.
    oversized: BTreeSet<u64>,
    /// A fetched entry has a reserved key.
    pub(super) has_reserved: bool,
    /// The state replaces the copy instead of updating it: the copy is empty, or too old.
    pub(super) is_whole: bool,
    /// The copy may be from another history of the owner, so nothing of it is used.
    starts_over: bool,
    /// The highest watermark that a head may have. With a higher one, tombstones are missing that
    /// this fetch needs.
    max_watermark: u64,
    /// Complete up to here.
    to: u64,
    /// Parts that arrived before their predecessors, by the version at which they start. All have
    /// the watermark `watermark`, and the copy has all entries that they keep, so that they fit when
    /// their turn comes.
    early: BTreeMap<u64, EarlyPart>,
    early_bytes: usize,
    /// Size in bytes of the largest state to which a part belongs.
    largest: u64,
    /// The version of the newest state to which a part belongs.
    newest: u64,
    /// The highest watermark in the head of any part.
    watermark: u64,
}

/// A part that waits for its predecessors.
#[derive(Clone, Debug)]
struct EarlyPart {
    delta: LogDelta<'static>,
    /// The times to live of its entries run from here.
    arrived_at: Timestamp,
}

/// Allowance for what early parts contain besides entries, in bytes.
const EARLY_OVERHEAD: usize = 64 << 10;

/// Number of early parts that a digest can name. The limit keeps digests cheap, which are frequent.
/// It is rarely reached, because there are seldom more early parts than one train has.
pub(super) const MAX_NAMED: usize = 1_000;

/// How far a fetch has progressed. Digests contain this, so that a peer can continue it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Progress {
    /// Complete up to here.
    pub to: u64,
    /// Heads with a watermark up to here fit.
    pub max_watermark: u64,
    /// The version of the newest head among the parts that have arrived in order.
    pub head: u64,
    /// Versions `(from, to]`, with `from < to`, that arrived before their predecessors.
    pub early: Option<(u64, u64)>,
}

impl Progress {
    /// Tells a peer to send nothing of a log, because it is being pulled (rule T1).
    pub(crate) const ELSEWHERE: Progress =
        Progress { to: MAX_VERSION, max_watermark: 0, head: 0, early: None };
}

impl Fetch {
    /// Starts from the copy if `head` still has all tombstones that it needs, and from nothing
    /// otherwise.
    pub(super) fn begin(copy: &LogCopy, head: &Head) -> Fetch {
        let version = copy.version();
        let is_whole = version == 0 || head.watermark > version;
        let base = if is_whole { 0 } else { version };
        Fetch {
            head: Head::default(),
            next: if is_whole { Entries::default() } else { Entries::clone(&copy.entries) },
            base,
            len: 0,
            bytes: 0,
            oversized: BTreeSet::new(),
            has_reserved: false,
            is_whole,
            starts_over: false,
            max_watermark: if is_whole { head.version } else { version },
            to: base,
            early: BTreeMap::new(),
            early_bytes: 0,
            largest: 0,
            newest: 0,
            watermark: 0,
        }
    }

    /// Starts from nothing despite the copy. Readers see the copy until the fetch is complete (rule
    /// K5).
    pub(crate) fn start_over() -> Fetch {
        Fetch {
            starts_over: true,
            max_watermark: MAX_VERSION,
            ..Fetch::begin(&LogCopy::new(), &Head::default())
        }
    }

    pub(crate) fn starts_over(&self) -> bool {
        self.starts_over
    }

    /// Whether the state of `head` has dropped tombstones that this fetch needs.
    pub(super) fn lacks_tombstones(&self, head: &Head) -> bool {
        head.watermark > self.max_watermark
    }

    /// Whether a part of the state of `head` can be added. It may be older than earlier parts,
    /// because later parts bring whatever has been overwritten or deleted since.
    ///
    /// But its watermark must not be lower. Such a state can be so old that the next move of the
    /// watermark passes its version. The fetch would then start again, and a liar could repeat that
    /// for ever.
    fn fits(&self, head: &Head) -> bool {
        self.watermark <= head.watermark
    }

    /// Whether no part has been added.
    pub(super) fn is_empty(&self) -> bool {
        self.head.version == 0 && self.early.is_empty()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.head.version > 0 && self.to == self.head.version && !self.has_backlog()
    }

    /// Whether an early part has all its predecessors, and waits only to be merged.
    pub(crate) fn has_backlog(&self) -> bool {
        self.early.keys().next().is_some_and(|from| *from <= self.to)
    }

    /// Adds a part, and returns how many entries have been merged: none if it is early.
    pub(super) fn add(
        &mut self,
        copy: &LogCopy,
        delta: &LogDelta<'_>,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<usize, DropReason> {
        if delta.to <= self.to || !self.fits(&delta.head) {
            return Err(DropReason::Stale);
        }
        // Checked and counted on arrival, also for a part that has to wait: digests name it as present,
        // and the peer whose part comes before it must not pay for it.
        let kept = || delta.kept.iter().copied().filter(|version| *version > self.to);
        copy.count_old_entries(kept().count());
        if kept().any(|version| !copy.entries.has(version)) {
            // The copy has changed since the sender learned of it.
            return Err(DropReason::Gap);
        }
        self.largest = self.largest.max(delta.head.bytes);
        self.newest = self.newest.max(delta.head.version);
        if delta.head.watermark > self.watermark {
            // The early parts no longer fit.
            self.watermark = delta.head.watermark;
            self.early.clear();
            self.early_bytes = 0;
        }
        if delta.from > self.to {
            return self.add_early(delta, now).map(|()| 0);
        }
        self.append(copy, delta, now, limits, now).map(|()| delta.len())
    }

    fn add_early(&mut self, delta: &LogDelta<'_>, now: Timestamp) -> Result<(), DropReason> {
        if self.has_early(delta) {
            return Err(DropReason::Stale);
        }
        let len = delta.payload_len();
        while self.is_too_large((self.early_bytes + len).saturating_sub(EARLY_OVERHEAD)) {
            // Parts that are needed sooner take the place of later ones.
            let last = self.early.last_entry().filter(|last| *last.key() > delta.from);
            let Some(last) = last else { return Err(DropReason::Stale) };
            self.early_bytes -= last.remove().delta.payload_len();
        }
        self.early_bytes += len;
        let kept = LogDelta { credential: None, ..delta.clone() }.into_owned();
        if let Some(old) = self.early.insert(delta.from, EarlyPart { delta: kept, arrived_at: now })
        {
            self.early_bytes -= old.delta.payload_len();
        }
        Ok(())
    }

    /// Merges parts of the backlog until this step has handled a slice of entries, including those
    /// that it has `merged` already. A step that has merged nothing takes one part of any length.
    pub(super) fn merge_backlog(
        &mut self,
        copy: &LogCopy,
        mut merged: usize,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<(), DropReason> {
        while let Some(next) = self.early.first_entry()
            && *next.key() <= self.to
            && (merged == 0 || merged + next.get().delta.len() <= SLICE_ENTRIES)
        {
            let EarlyPart { delta: next, arrived_at } = next.remove();
            merged += next.len();
            self.early_bytes -= next.payload_len();
            if next.to > self.to {
                self.append(copy, &next, arrived_at, limits, now)?;
            }
        }
        Ok(())
    }

    /// Called when the copy has changed. Drops the early parts that list kept entries, because the
    /// copy may no longer have those.
    pub(super) fn copy_changed(&mut self) {
        self.early.retain(|_, EarlyPart { delta: part, .. }| {
            let stays = part.kept.is_empty();
            self.early_bytes -= if stays { 0 } else { part.payload_len() };
            stays
        });
    }

    fn append(
        &mut self,
        copy: &LogCopy,
        delta: &LogDelta<'_>,
        arrived_at: Timestamp,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<(), DropReason> {
        let is_new = |version: &u64| *version > self.to;
        self.max_watermark = self.max_watermark.min(delta.head.version);
        let kept = delta.kept.iter().copied().filter(is_new);
        let mut new: Vec<_> = kept.filter_map(|version| copy.entries.copy_at(version)).collect();
        new.extend(delta.entries.iter().filter(|entry| is_new(&entry.version)).map(|entry| {
            let known = (entry.version <= copy.version()).then(|| copy.entries.at(entry.version));
            let known = known.flatten().filter(|(key, _)| key.as_str() == entry.key);
            NewEntry::of_delta(entry, known.map(|(_, known)| known), arrived_at)
        }));
        if let Some(&(until, written_before)) = copy.lease_limit.as_deref() {
            let old = new.iter_mut().filter(|added| added.entry.version() <= until);
            old.for_each(|added| added.limit_lease(written_before));
        }
        new.iter_mut().for_each(|entry| entry.expire(now));
        if self.len == 0 {
            self.next.bin = copy.entries.bin.clone();
        }
        // A key can occur thousands of times in a short message.
        copy.count_old_entries(self.merge(new, limits));
        self.to = delta.to;
        if delta.head.version > self.head.version {
            self.head = delta.head.clone();
        }
        if self.is_too_large(self.bytes) { Err(DropReason::Mismatch) } else { Ok(()) }
    }

    /// Adds entries to the next state. Returns how many entries of this fetch they have replaced.
    fn merge(&mut self, new: Vec<NewEntry>, limits: &Limits) -> usize {
        // Reserved keys get some more room.
        let max_key = limits.max_key_len.max(MAX_RESERVED_KEY_LEN);
        let max_value = limits.max_value_len.max(MAX_RESERVED_VALUE_LEN);
        for NewEntry { key, entry, .. } in &new {
            self.bytes += size(key, entry);
            self.has_reserved |= key.as_bytes().first().is_none_or(|byte| *byte == 0);
            if key.len() > max_key || entry.payload_len() > max_value {
                self.oversized.insert(entry.version());
            }
        }
        let (added, mut replaced) = (new.len(), 0);
        self.next.merge(new, |key, entry| {
            if entry.version() > self.base {
                replaced += 1;
                self.bytes -= size(key, entry);
                self.oversized.remove(&entry.version());
            }
        });
        self.len = self.len + added - replaced;
        replaced
    }

    /// Whether the next state has an entry that exceeds the limits.
    pub(super) fn has_oversized(&mut self) -> bool {
        // It may have been a tombstone that is dropped by now.
        while self.oversized.first().is_some_and(|version| !self.next.has(*version)) {
            self.oversized.pop_first();
        }
        !self.oversized.is_empty()
    }

    /// Whether `bytes` is more than honest peers send. While the log grows, a fetch can contain
    /// entries of two states, but not of three, because parts are added in the order of versions.
    fn is_too_large(&self, bytes: usize) -> bool {
        bytes as u64 > self.largest.saturating_mul(2)
    }

    /// Identifies the state of this fetch, for exhaustive exploration.
    #[cfg(test)]
    pub(super) fn fingerprint(&self) -> Vec<u64> {
        let mut numbers = vec![self.to, self.max_watermark, self.head.version, self.largest];
        numbers.extend([self.newest, self.watermark]);
        numbers.extend([u64::from(self.is_whole), u64::from(self.starts_over)]);
        numbers.extend(self.next.keys(self.base, u64::MAX).map(|(version, _)| version));
        for EarlyPart { delta, .. } in self.early.values() {
            numbers.extend([u64::MAX, delta.from, delta.to, delta.head.version]);
            numbers.extend(&delta.kept);
        }
        numbers
    }

    /// The progress for a digest, which includes the backlog.
    pub(crate) fn progress(&self) -> Progress {
        let (mut to, mut ranges) = (self.to, self.early_ranges().peekable());
        while let Some((_, end)) = ranges.next_if(|(from, _)| *from <= to) {
            to = to.max(end);
        }
        let early = ranges.next();
        Progress { to, max_watermark: self.max_watermark, head: self.head.version, early }
    }

    /// The versions `(from, to]` of adjacent early parts, ascending.
    pub(crate) fn early_ranges(&self) -> impl Iterator<Item = (u64, u64)> {
        let mut parts = self.early.values().map(|part| &part.delta).take(MAX_NAMED).peekable();
        std::iter::from_fn(move || {
            let LogDelta { from, mut to, .. } = *parts.next()?;
            while let Some(next) = parts.next_if(|next| next.from <= to) {
                to = to.max(next.to);
            }
            Some((from, to))
        })
    }

    /// Whether a part has arrived already.
    pub(crate) fn contains(&self, delta: &LogDelta<'_>) -> bool {
        !self.lacks_tombstones(&delta.head) && (delta.to <= self.to || self.has_early(delta))
    }

    fn has_early(&self, delta: &LogDelta<'_>) -> bool {
        let before = self.early.range(..=delta.from).next_back();
        before.is_some_and(|(_, early)| early.delta.to >= delta.to)
    }

    /// Whether it replaces the copy instead of updating it.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// The version of the newest state of which a part has arrived.
    pub(crate) fn newest(&self) -> u64 {
        self.newest
    }

    /// Complete up to here.
    pub(crate) fn to(&self) -> u64 {
        self.to
    }

    /// The newest head of the parts that have arrived in order.
    pub(crate) fn head(&self) -> &Head {
        &self.head
    }

    /// Whether a part belongs to a state that was signed with this credential.
    pub(crate) fn uses_credential(&self, version: u64) -> bool {
        let early = self.early.values().map(|part| &part.delta.head);
        early.chain([&self.head]).any(|head| head.credential_version == version)
    }

    /// Bytes of the early parts.
    pub(crate) fn early_bytes(&self) -> usize {
        self.early_bytes
    }

    /// Size of all parts so far, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.early_bytes
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }
}
