//! Splits large values into *pieces*, so that no message occupies a link for long (rule T4).
//!
//! A piece travels as a delta with a single entry, whose value is a substring of the real one. The
//! sender's [`Splitter`] creates the pieces, and skips the bytes that the reader already holds. The
//! reader's [`Pieces`] reassembles them into an ordinary delta.
//!
//! A value is identified by the version of its entry. It never changes, so any peer can resume it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::log::{DeltaEntry, DeltaOp, DropReason, LogDelta};
use crate::time::Timestamp;
use crate::transfers::{LogToSend, Planned};
use crate::wire::{Held, MAX_HELD, Piece};

/// The bookkeeping cost of a piece, in bytes.
///
/// It counts towards the memory limit, so that tiny pieces cannot bypass that limit.
const PIECE_OVERHEAD: usize = 128;

/// The maximum size of a UTF-8 character, in bytes. Values are split at character boundaries.
const MAX_CHAR_LEN: usize = 4;

/// The space available for the next delta of a reply, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// The space left in the current message.
    pub(super) left: usize,
    /// The space in an empty message of the preferred size. Larger entries are split.
    pub(super) usual: usize,
    /// The space in the largest message that the transport supports.
    pub(super) max: usize,
}

/// Splits the large values of one log for one reply.
#[derive(Clone, Debug)]
pub(super) struct Splitter {
    /// What the reader already has, according to its request.
    held: Held,
    /// The version of the entry that is being split.
    current_version: u64,
    /// The offset in that entry's value at which the next piece starts.
    next_offset: usize,
}

impl Splitter {
    pub(super) fn new(held: Held) -> Splitter {
        Splitter { held, current_version: 0, next_offset: 0 }
    }

    /// Plans the next delta like [`LogToSend::plan`], but splits a value that is too large.
    ///
    /// If the delta contains a piece, this also returns the position of that piece in its value.
    pub(super) fn plan<'a>(
        &mut self,
        log: &mut LogToSend<'a>,
        room: Room,
        now: Timestamp,
    ) -> (Planned<'a>, Option<Piece>) {
        // Skip the credential and the next range of versions that the reader already has.
        if self.held.credential_version == log.copy.head().credential_version {
            log.credential = None;
        }
        if let Some(progress) = &mut log.peer.progress {
            progress.early = self.held.early.iter().copied().find(|(from, _)| *from > progress.to);
        }

        // Planning with no room reveals the version and size of the next entry.
        let planned_piece = match log.clone().plan(0, now) {
            Planned::TooSmall { needed, version } => {
                let needs_split = needed > room.usual || self.held_ranges(version).next().is_some();
                if needs_split { self.plan_piece(log, needed, room, now) } else { None }
            }
            Planned::Nothing | Planned::Delta { .. } => None,
        };

        planned_piece.unwrap_or_else(|| (log.plan(room.left, now), None))
    }

    /// Plans a piece of the next entry, or returns `None` if that entry has no value to split.
    ///
    /// `whole_len` is the encoded size of a delta with the entire entry. `log` only advances past
    /// the entry with its last piece.
    fn plan_piece<'a>(
        &mut self,
        log: &mut LogToSend<'a>,
        whole_len: usize,
        room: Room,
        now: Timestamp,
    ) -> Option<(Planned<'a>, Option<Piece>)> {
        let mut log_after_entry = log.clone();
        let Planned::Delta { mut delta, .. } = log_after_entry.plan(whole_len, now) else {
            return None;
        };
        let (version, Cow::Borrowed(value)) = only_value(&mut delta)? else { return None };
        let whole: &'a str = value;

        let start = if self.current_version == version { self.next_offset } else { 0 };
        let gap = self.next_gap(version, whole, start)?;

        // A piece should not consist mostly of its header, unless the transport has no room for
        // more.
        let header_len = whole_len - whole.len() + Piece::MAX_LEN;
        let worthwhile_len = header_len + gap.len().min(header_len);
        let max_len = room.max.max(header_len + MAX_CHAR_LEN);
        let needed = worthwhile_len.min(max_len);
        if needed > room.left {
            return Some((Planned::TooSmall { needed, version }, None));
        }

        // Shorten the delta's value to as much of the gap as fits.
        let max_end = gap.end.min(gap.start + (room.left - header_len));
        let end = (gap.start + 1..=max_end).rev().find(|end| whole.is_char_boundary(*end))?;
        *value = whole.get(gap.start..end)?;

        self.current_version = version;
        self.next_offset = end;
        let is_last_piece = self.next_gap(version, whole, end).is_none();
        if is_last_piece {
            *log = log_after_entry;
        }

        let piece = Piece { offset: gap.start, total: whole.len() };
        Some((Planned::Delta { delta, len: header_len + end - gap.start }, Some(piece)))
    }

    /// Returns the byte ranges of a value that the reader already has, in ascending order.
    fn held_ranges(&self, version: u64) -> impl Iterator<Item = &Range<usize>> {
        self.held.pieces.iter().filter(move |(held, _)| *held == version).map(|(_, range)| range)
    }

    /// Returns the first byte range of a value, at or after `start`, that the reader is missing.
    fn next_gap(&self, version: u64, value: &str, start: usize) -> Option<Range<usize>> {
        let mut gap = start..value.len();
        for held in self.held_ranges(version) {
            if value.get(held.clone()).is_none() {
                // The range is not valid for this value, so it stems from a malicious member.
                continue;
            }

            if held.contains(&gap.start) {
                gap.start = held.end;
            } else if gap.contains(&held.start) {
                gap.end = held.start;
            }
        }

        (!gap.is_empty()).then_some(gap)
    }
}

/// Returns the version and value of a delta that consists of a single entry with a value.
fn only_value<'d, 'a>(delta: &'d mut LogDelta<'a>) -> Option<(u64, &'d mut Cow<'a, str>)> {
    match (&*delta.kept, &mut *delta.entries) {
        ([], [DeltaEntry { version, op: DeltaOp::Set { value, .. }, .. }]) => {
            Some((*version, value))
        }
        _ => None,
    }
}

/// The reader's reassembly buffer for the incomplete values of one log.
#[derive(Clone, Debug, Default)]
pub(super) struct Pieces {
    /// The incomplete values, by the versions of their entries.
    values: BTreeMap<u64, PartialValue>,
    /// The total size of all pieces in `values`.
    bytes: usize,
    /// The number of pieces in `values`.
    count: usize,
}

/// A value of which some pieces have arrived.
#[derive(Clone, Debug)]
struct PartialValue {
    /// The size of the complete value.
    total: usize,
    /// The pieces by their offsets. They do not overlap, and none extends beyond `total`.
    pieces: BTreeMap<usize, Box<str>>,
    /// The total size of `pieces`.
    bytes: usize,
}

impl PartialValue {
    /// Returns the first run of bytes within `range` that has not arrived, which may be empty.
    fn first_missing(&self, range: Range<usize>) -> Range<usize> {
        let mut missing = range.clone();
        let preceding = self.pieces.range(..range.start).next_back();

        for (&offset, piece) in preceding.into_iter().chain(self.pieces.range(range)) {
            if offset > missing.start {
                missing.end = offset;
                break;
            }
            missing.start = missing.start.max(offset + piece.len());
        }

        missing
    }
}

impl Pieces {
    /// Adds the piece in a delta, and returns the reassembled delta if its value is now complete.
    ///
    /// Fails with [`DropReason::Stale`] if the piece has no new bytes, and with
    /// [`DropReason::Mismatch`] if it is malformed.
    pub(super) fn add<'a>(
        &mut self,
        delta: &LogDelta<'a>,
        Piece { offset, total }: Piece,
    ) -> Result<Option<LogDelta<'a>>, DropReason> {
        let state_bytes = delta.head.bytes;
        let mut whole = delta.clone();
        let (version, text) = only_value(&mut whole).ok_or(DropReason::Mismatch)?;
        let end = offset.saturating_add(text.len());
        if end > total || total as u64 > state_bytes {
            return Err(DropReason::Mismatch);
        }

        // The delta has no other entry in its range of versions, so any others have been
        // overwritten.
        self.remove(delta.from + 1..version);
        self.remove(version + 1..delta.to + 1);

        // Only a malicious member can cause conflicting lengths, or pieces that add up to twice the
        // size of the entire state. Any stored piece may be false then, so start over.
        let has_other_length = self.values.get(&version).is_some_and(|value| value.total != total);
        let memory = (self.bytes + self.count * PIECE_OVERHEAD) as u64;
        if has_other_length || memory / 2 > state_bytes {
            *self = Pieces::default();
        }

        let missing = match self.values.get(&version) {
            Some(value) => value.first_missing(offset..end),
            None => offset..end,
        };
        if missing.is_empty() {
            return Err(DropReason::Stale);
        }
        let new =
            text.get(missing.start - offset..missing.end - offset).ok_or(DropReason::Mismatch)?;

        let empty = PartialValue { total, pieces: BTreeMap::new(), bytes: 0 };
        let value = self.values.entry(version).or_insert(empty);
        value.pieces.insert(missing.start, new.into());
        value.bytes += new.len();
        self.bytes += new.len();
        self.count += 1;
        debug_assert!(value.bytes <= value.total, "pieces overlap");

        if value.bytes < total {
            return Ok(None);
        }

        let mut joined = String::with_capacity(total);
        joined.extend(value.pieces.values().map(|piece| &**piece));
        *text = Cow::Owned(joined);
        self.remove(version..version + 1);
        Ok(Some(whole))
    }

    /// Drops the pieces of these versions.
    pub(super) fn remove(&mut self, versions: Range<u64>) {
        while let Some((&version, value)) = self.values.range(versions.clone()).next() {
            self.bytes -= value.bytes;
            self.count -= value.pieces.len();
            self.values.remove(&version);
        }
    }

    /// Returns the number of bytes that have arrived.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of bytes that are still missing from the incomplete values.
    pub(super) fn missing(&self) -> u64 {
        self.values.values().map(|value| (value.total - value.bytes) as u64).sum()
    }

    /// Returns the first [`MAX_HELD`] byte ranges that have arrived, with the versions of their
    /// entries.
    ///
    /// A request lists these, so that the sender can skip them. Adjacent pieces form one range.
    pub(super) fn held(&self) -> Vec<(u64, Range<usize>)> {
        let mut held: Vec<(u64, Range<usize>)> = Vec::new();
        for (version, value) in &self.values {
            for (offset, piece) in &value.pieces {
                let is_full = held.len() == MAX_HELD;
                match held.last_mut() {
                    Some((last, bytes)) if last == version && bytes.end == *offset => {
                        bytes.end += piece.len();
                    }
                    _ if is_full => return held,
                    _ => held.push((*version, *offset..offset + piece.len())),
                }
            }
        }

        held
    }
}

#[cfg(test)]
mod tests;
