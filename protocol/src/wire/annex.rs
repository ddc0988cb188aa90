//! The annex: extra fields that are appended to a gossip message during a transfer.
//!
//! A *transfer* moves a large part of a log from a *source* to a *reader*, which requests it with a
//! *pull*. A value that does not fit into one message is sent in *pieces* (rules T1 and T4).
//!
//! An annex marks a request as a pull, marks the last value of a reply as a piece, or reports that
//! the source is busy. The "Annex" section of `docs/internals/wire-format.md` specifies the
//! encoding.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::error::DecodeError;
use crate::wire::codec::{Decoder, Encoder, bounded, strictly_above};
use crate::wire::size::varint;

/// Maximum number of ranges in each list of a [`Held`].
pub(crate) const MAX_HELD: usize = 16;

// The tags with which an annex starts.
const PULL: u8 = 1;
const PIECE: u8 = 2;
const BUSY: u8 = 3;

/// Minimum encoded length of a [`Held`]: a version and two counts.
const MIN_HELD_LEN: usize = 3;
/// Minimum encoded length of a range: two numbers.
const MIN_RANGE_LEN: usize = 2;

/// The role of a message in a transfer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Annex {
    /// The request is a pull. There is one element for each log that its digest lists.
    Pull(Vec<Held>),
    /// The last delta of the reply has one entry, whose value is a piece of the real one.
    Piece(Piece),
    /// The source has more, but sends none of it now. Either it is serving other readers first, or
    /// the reader has not validated its address, or has asked to end the reply.
    ///
    /// In a request or its reply, it says that the sender does not keep up with pushes (rule N5).
    Busy,
}

impl Annex {
    pub(crate) fn piece(&self) -> Option<Piece> {
        match self {
            Annex::Piece(piece) => Some(*piece),
            Annex::Pull(_) | Annex::Busy => None,
        }
    }
}

/// Where a piece belongs in its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    /// The start of the piece, in bytes.
    pub(crate) offset: usize,
    /// The length of the whole value, in bytes.
    pub(crate) total: usize,
}

impl Piece {
    /// Maximum encoded length of an [`Annex::Piece`]: a tag, and two varints of 32 bits.
    pub(crate) const MAX_LEN: usize = 11;
}

/// What a reader already holds of a log, beyond what its digest reports. The source skips this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Held {
    /// The version of the newest credential that the reader has for the log's owner, or 0.
    pub(crate) credential_version: u64,
    /// Versions `(from, to]` that have arrived before their predecessors, ascending.
    pub(crate) early: Vec<(u64, u64)>,
    /// The byte ranges that have arrived of incomplete values, each with the version of its entry,
    /// ascending.
    pub(crate) pieces: Vec<(u64, Range<usize>)>,
}

impl Held {
    /// Returns an upper bound for the encoded length.
    pub(crate) fn wire_len(&self) -> usize {
        // Each of the two counts is at most `MAX_HELD`, and takes one byte.
        let counts = 2;
        // A range is written as `from` and `to - from`, neither of which exceeds `to`.
        let early = self.early.iter().map(|(_, to)| 2 * varint(*to));
        let pieces = self.pieces.iter().map(|(version, _)| varint(*version) + Piece::MAX_LEN);

        varint(self.credential_version) + counts + early.chain(pieces).sum::<usize>()
    }
}

pub(super) fn encode(annex: &Annex, out: &mut Vec<u8>) {
    let mut encoder = Encoder::new(out);
    match annex {
        Annex::Pull(logs) => {
            encoder.put(&PULL);
            encoder.put_len(logs.len());
            for held in logs {
                encode_held(held, &mut encoder);
            }
        }
        Annex::Piece(Piece { offset, total }) => encoder.put(&(PIECE, offset, total)),
        Annex::Busy => encoder.put(&BUSY),
    }
}

pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Annex, DecodeError> {
    match decoder.take()? {
        PULL => Ok(Annex::Pull(decoder.list(MIN_HELD_LEN, decode_held)?)),
        PIECE => {
            let Range { start: offset, end: total } = decode_byte_range(decoder)?;
            Ok(Annex::Piece(Piece { offset, total }))
        }
        BUSY => Ok(Annex::Busy),
        _ => Err(DecodeError::Malformed("an unknown annex")),
    }
}

fn encode_held(held: &Held, encoder: &mut Encoder<'_>) {
    encoder.put(&held.credential_version);

    encoder.put_len(held.early.len());
    for (from, to) in &held.early {
        encoder.put(&(from, to.wrapping_sub(*from)));
    }

    encoder.put_len(held.pieces.len());
    for (version, bytes) in &held.pieces {
        encoder.put(&(version, bytes.start, bytes.end));
    }
}

fn decode_held(decoder: &mut Decoder<'_>) -> Result<Held, DecodeError> {
    let credential_version = bounded(decoder.take()?)?;

    let early = decode_ranges(decoder, |decoder| {
        let from = bounded(decoder.take()?)?;
        let to = strictly_above(from, decoder.take()?)?;
        Ok((from, to))
    })?;

    let pieces = decode_ranges(decoder, |decoder| {
        let version = bounded(decoder.take()?)?;
        Ok((version, decode_byte_range(decoder)?))
    })?;

    Ok(Held { credential_version, early, pieces })
}

/// Reads a list of at most [`MAX_HELD`] elements.
fn decode_ranges<'a, T>(
    decoder: &mut Decoder<'a>,
    element: impl FnMut(&mut Decoder<'a>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count: u64 = decoder.take()?;
    if count > MAX_HELD as u64 {
        return Err(DecodeError::Malformed("more than 16 ranges"));
    }
    decoder.items(count, MIN_RANGE_LEN, element)
}

fn decode_byte_range(decoder: &mut Decoder<'_>) -> Result<Range<usize>, DecodeError> {
    let (start, end): (u32, u32) = decoder.take()?;
    if start >= end {
        return Err(DecodeError::Malformed("an empty range of bytes"));
    }
    Ok(start as usize..end as usize)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn read(bytes: &[u8]) -> Result<Annex, DecodeError> {
        decode(&mut Decoder::new(bytes))
    }

    /// The examples in docs/internals/wire-format.md.
    #[test]
    fn golden_annexes_are_written_and_read_as_ever() {
        let held = Held { credential_version: 3, early: vec![(9, 12)], pieces: vec![(8, 0..300)] };
        let golden: [(Annex, &[u8]); 3] = [
            (Annex::Pull(vec![held]), &[1, 1, 3, 1, 9, 3, 1, 8, 0, 0xAC, 2]),
            (Annex::Piece(Piece { offset: 300, total: 1_000 }), &[2, 0xAC, 2, 0xE8, 7]),
            (Annex::Busy, &[3]),
        ];

        for (annex, bytes) in golden {
            let mut written = Vec::new();
            encode(&annex, &mut written);
            assert_eq!(written, bytes);
            assert_eq!(read(bytes), Ok(annex));
            while written.pop().is_some() {
                assert_eq!(read(&written), Err(DecodeError::Truncated));
            }
        }
    }

    #[test]
    fn unknown_kinds_empty_ranges_and_long_lists_are_rejected() {
        for bytes in [&[0][..], &[4], &[2, 5, 5], &[1, 1, 0, 1, 9, 0, 0], &[1, 1, 0, 17, 0]] {
            assert_matches!(read(bytes), Err(DecodeError::Malformed(_)), "{bytes:?}");
        }
    }
}
