//! Long values travel in pieces, so that no message occupies a link for long (rule T4).
//!
//! The sender cuts a value, and skips what the recipient holds. The recipient joins the pieces, and
//! then has an ordinary delta. The value of a version never changes, so any peer can continue it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::log::{DeltaEntry, DeltaOp, DropReason, LogDelta};
use crate::time::Timestamp;
use crate::transfers::{LogToSend, Planned};
use crate::wire::{Held, MAX_HELD, Piece};

/// Bytes of bookkeeping per piece. They count for the limit on memory, so that tiny pieces cannot
/// get around it.
const PIECE_OVERHEAD: usize = 128;

/// The longest character, in bytes. Values are cut between characters.
const MAX_CHAR_LEN: usize = 4;

/// Room for the next part of a log, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// What is left in this message.
    pub(super) left: usize,
    /// The room in an empty message of the preferred length. Longer entries are cut.
    pub(super) usual: usize,
    /// The room in the longest message that the transport carries.
    pub(super) max: usize,
}

/// Cuts the long values of one log for one reply, and skips the bytes that the reader holds.
#[derive(Clone, Debug)]
pub(super) struct Splitter {
    held: Held,
    /// The version of the entry that is being cut, and where its next piece begins.
    next: (u64, usize),
}

impl Splitter {
    pub(super) fn new(held: Held) -> Splitter {
        Splitter { held, next: (0, 0) }
    }

    /// Like [`LogToSend::plan`], but the part may be a piece of one value.
    pub(super) fn plan<'a>(
        &mut self,
        log: &mut LogToSend<'a>,
        room: Room,
        now: Timestamp,
    ) -> (Planned<'a>, Option<Piece>) {
        if self.held.credential_version == log.copy.head().credential_version {
            log.credential = None;
        }
        if let Some(progress) = &mut log.peer.progress {
            progress.early = self.held.early.iter().copied().find(|(from, _)| *from > progress.to);
        }
        let first = log.clone().plan(0, now);
        if let Planned::TooSmall { needed, version } = first
            && (needed > room.usual || self.held.pieces.iter().any(|(held, _)| *held == version))
            && let Some(piece) = self.cut(log, needed, room, now)
        {
            return piece;
        }
        (log.plan(room.left, now), None)
    }

    /// The next piece of the first entry. `whole_len` is the length of a delta with the whole entry.
    /// `None` if the entry has no value to cut.
    fn cut<'a>(
        &mut self,
        log: &mut LogToSend<'a>,
        whole_len: usize,
        room: Room,
        now: Timestamp,
    ) -> Option<(Planned<'a>, Option<Piece>)> {
        let mut after = log.clone();
        let Planned::Delta { mut delta, .. } = after.plan(whole_len, now) else { return None };
        let (version, Cow::Borrowed(value)) = only_value(&mut delta)? else { return None };
        let whole: &'a str = value;
        let start = if self.next.0 == version { self.next.1 } else { 0 };
        let gap = self.gap(version, whole, start)?;
        let header = whole_len - whole.len() + Piece::MAX_LEN;
        // No piece consists mostly of its header, unless the transport has no room for more.
        let needed = (header + gap.len().min(header)).min(room.max.max(header + MAX_CHAR_LEN));
        if needed > room.left {
            return Some((Planned::TooSmall { needed, version }, None));
        }
        let longest = gap.end.min(gap.start + (room.left - header));
        let end = (gap.start + 1..=longest).rev().find(|end| whole.is_char_boundary(*end))?;
        *value = whole.get(gap.start..end)?;
        self.next = (version, end);
        if self.gap(version, whole, end).is_none() {
            *log = after;
        }
        let piece = Piece { offset: gap.start, total: whole.len() };
        Some((Planned::Delta { delta, len: header + end - gap.start }, Some(piece)))
    }

    /// The first range of bytes at or after `start` that the peer lacks of a value.
    fn gap(&self, version: u64, value: &str, start: usize) -> Option<Range<usize>> {
        let mut gap = start..value.len();
        for (_, held) in self.held.pieces.iter().filter(|(held, _)| *held == version) {
            if value.get(held.clone()).is_none() {
                // The range is not a valid part of this value, so a liar has sent it.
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

/// The version and the value of a delta that has nothing else.
fn only_value<'d, 'a>(delta: &'d mut LogDelta<'a>) -> Option<(u64, &'d mut Cow<'a, str>)> {
    match (&*delta.kept, &mut *delta.entries) {
        ([], [DeltaEntry { version, op: DeltaOp::Set { value, .. }, .. }]) => {
            Some((*version, value))
        }
        _ => None,
    }
}

/// The incomplete values of one log, by the versions of their entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Pieces {
    values: BTreeMap<u64, PartialValue>,
    /// Bytes and number of all pieces.
    bytes: usize,
    count: usize,
}

#[derive(Clone, Debug)]
struct PartialValue {
    total: usize,
    /// By offset. They do not overlap.
    pieces: BTreeMap<usize, Box<str>>,
    bytes: usize,
}

impl Pieces {
    /// Adds the piece in a delta. After the last one, returns the delta with its whole value.
    pub(super) fn add<'a>(
        &mut self,
        delta: &LogDelta<'a>,
        Piece { offset, total }: Piece,
    ) -> Result<Option<LogDelta<'a>>, DropReason> {
        let (from, to, state_bytes) = (delta.from, delta.to, delta.head.bytes);
        let mut whole = delta.clone();
        let (version, text) = only_value(&mut whole).ok_or(DropReason::Mismatch)?;
        let end = offset.saturating_add(text.len());
        if end > total || total as u64 > state_bytes {
            return Err(DropReason::Mismatch);
        }
        // The delta says that there is no other entry in its range: these have been replaced.
        self.remove(from + 1..version);
        self.remove(version + 1..to + 1);
        let has_other_length = self.values.get(&version).is_some_and(|value| value.total != total);
        // Pieces of twice the size of the whole state can only come from a liar.
        if has_other_length || (self.bytes + self.count * PIECE_OVERHEAD) as u64 / 2 > state_bytes {
            *self = Pieces::default();
        }
        let (mut start, mut end) = (offset, end);
        if let Some(PartialValue { pieces, .. }) = self.values.get(&version) {
            let before = pieces.range(..offset).next_back();
            for (held, piece) in before.into_iter().chain(pieces.range(offset..end)) {
                if *held > start {
                    end = *held;
                    break;
                }
                start = start.max(held + piece.len());
            }
        }
        if start >= end {
            return Err(DropReason::Stale);
        }
        let new = text.get(start - offset..end - offset).ok_or(DropReason::Mismatch)?;
        let empty = PartialValue { total, pieces: BTreeMap::new(), bytes: 0 };
        let value = self.values.entry(version).or_insert(empty);
        value.pieces.insert(start, new.into());
        value.bytes += new.len();
        self.bytes += new.len();
        self.count += 1;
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

    /// The bytes that have arrived.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes that the incomplete values lack.
    pub(super) fn missing(&self) -> u64 {
        self.values.values().map(|value| (value.total - value.bytes) as u64).sum()
    }

    /// The first ranges of bytes that have arrived, for a pull.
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
