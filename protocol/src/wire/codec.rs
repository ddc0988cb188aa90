//! The building blocks for encoding and decoding message bodies.
//!
//! A body is a sequence of values in the postcard format, which an [`Encoder`] writes and a
//! [`Decoder`] reads. This module also has the range checks, and the encodings of incarnations,
//! ages and intervals, because they occur in all parts of a message.
//!
//! Lists are read element by element. As a serde sequence, a list would be collected twice, and its
//! count would be trusted for the allocation.

#![deny(clippy::arithmetic_side_effects)]

use std::convert::Infallible;
use std::num::{NonZeroU64, NonZeroU128};
use std::ops::RangeInclusive;
use std::time::Duration;

use postcard::{DeserializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize};

use crate::error::DecodeError;
use crate::id::{self, NodeId};
use crate::limits::MAX_PACKED_LEN;
use crate::log::MAX_VERSION;

/// The maximum number of list elements in a message, for all lists together.
///
/// Nodes pack messages up to [`MAX_PACKED_LEN`] bytes, and each element takes at least one. A
/// compressed message could otherwise contain millions, which would keep the recipient busy for
/// seconds.
pub(super) const MAX_ELEMENTS: usize = MAX_PACKED_LEN;

/// Reads consecutive values from untrusted bytes.
pub(super) struct Decoder<'a> {
    /// The bytes that have not been read yet.
    rest: &'a [u8],
    /// How many list elements may follow.
    elements_left: usize,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Decoder<'a> {
        Decoder { rest: bytes, elements_left: MAX_ELEMENTS }
    }

    /// Reads the next value. Its strings are borrowed.
    pub(super) fn take<T: Deserialize<'a>>(&mut self) -> Result<T, DecodeError> {
        let (value, rest) = postcard::take_from_bytes(self.rest).map_err(from_postcard)?;
        self.rest = rest;
        Ok(value)
    }

    /// Reads a count, and then calls `element` to read each element of the list.
    ///
    /// Each element must take at least `min_len` bytes. This limits the memory that is reserved to
    /// a multiple of the remaining bytes.
    pub(super) fn list<T>(
        &mut self,
        min_len: usize,
        element: impl FnMut(&mut Decoder<'a>) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let declared: u64 = self.take()?;
        self.items(declared, min_len, element)
    }

    /// Like [`Decoder::list`], but with a `declared` count that the caller has already read.
    pub(super) fn items<T>(
        &mut self,
        declared: u64,
        min_len: usize,
        mut element: impl FnMut(&mut Decoder<'a>) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let max_count = self.rest.len().checked_div(min_len).unwrap_or(0);
        let count = usize::try_from(declared).unwrap_or(usize::MAX);
        if count > max_count {
            return Err(DecodeError::Truncated);
        }

        self.elements_left = self
            .elements_left
            .checked_sub(count)
            .ok_or(DecodeError::Malformed("more than 65,536 list elements"))?;

        let mut list = Vec::with_capacity(count);
        for _ in 0..count {
            list.push(element(self)?);
        }
        Ok(list)
    }

    /// Reads raw bytes.
    pub(super) fn bytes(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(bytes)
    }

    /// Reads raw bytes into an array.
    pub(super) fn array<const N: usize>(&mut self) -> Result<&'a [u8; N], DecodeError> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(bytes)
    }

    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Checks that nothing follows.
    pub(super) fn end(&self) -> Result<(), DecodeError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::Malformed("extra bytes after the message"))
        }
    }
}

fn from_postcard(error: DeserializerError<UnexpectedEnd, Infallible>) -> DecodeError {
    use DeserializerError::Decode;
    use postcard::DecodeError::{BadOption, BadUtf8, BadVarint, Pop};

    match error {
        Decode(Pop(_)) => DecodeError::Truncated,
        Decode(BadVarint) => DecodeError::Malformed("a number is too large"),
        Decode(BadUtf8) => DecodeError::Malformed("a string is not UTF-8"),
        Decode(BadOption) => DecodeError::Malformed("an invalid tag of an optional value"),
        _ => DecodeError::Malformed("it violates the format"),
    }
}

/// Rejects a version, heartbeat or generation above [`MAX_VERSION`].
///
/// The limit leaves room for calculations without overflow.
pub(super) fn bounded(value: u64) -> Result<u64, DecodeError> {
    if value <= MAX_VERSION {
        Ok(value)
    } else {
        Err(DecodeError::Malformed("a version, heartbeat or generation above 2^62"))
    }
}

/// Adds a decoded `difference` to the version `base`, and checks the sum against the maximum.
pub(super) fn above(base: u64, difference: u64) -> Result<u64, DecodeError> {
    // A sum that overflows exceeds the maximum anyway.
    bounded(base.saturating_add(difference))
}

/// Like [`above`], for lists that must strictly ascend.
pub(super) fn strictly_above(base: u64, difference: u64) -> Result<u64, DecodeError> {
    if difference == 0 {
        return Err(DecodeError::Malformed("a version occurs twice"));
    }
    above(base, difference)
}

/// Rejects text that is not a valid node id.
pub(super) fn node_id(text: &str) -> Result<&str, DecodeError> {
    if NodeId::is_valid(text) {
        Ok(text)
    } else {
        Err(DecodeError::Malformed("a node id is empty, too long, or has a control character"))
    }
}

/// Rejects unknown bits: a decoder that ignored them would misread what follows.
pub(super) fn known_flags(flags: u8, known: u8) -> Result<(), DecodeError> {
    if flags & !known == 0 { Ok(()) } else { Err(DecodeError::Malformed("unknown flags")) }
}

/// Builds a flags byte from pairs of a bit mask, and whether it is set.
pub(super) fn flags(bits: &[(u8, bool)]) -> u8 {
    bits.iter().filter(|(_, set)| *set).fold(0, |flags, (bit, _)| flags | bit)
}

/// Appends consecutive values to a buffer.
pub(super) struct Encoder<'o> {
    out: &'o mut Vec<u8>,
}

impl<'o> Encoder<'o> {
    pub(super) fn new(out: &'o mut Vec<u8>) -> Encoder<'o> {
        Encoder { out }
    }

    pub(super) fn put<T: Serialize + ?Sized>(&mut self, value: &T) {
        let written = postcard::to_extend(value, self.out);
        // A vector accepts everything, and no type in this module has a serializer that can fail.
        debug_assert!(written.is_ok(), "{written:?}");
    }

    /// Appends raw bytes.
    pub(super) fn put_bytes(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// Appends the length of a list or byte string.
    pub(super) fn put_len(&mut self, len: usize) {
        self.put(&u64::try_from(len).unwrap_or(u64::MAX));
    }
}

/// The gossip intervals that the format allows, in milliseconds.
const INTERVAL_RANGE: RangeInclusive<u32> = 1..=3_600_000;

/// Nanoseconds in a microsecond.
const NANOS_PER_MICRO: NonZeroU128 = NonZeroU128::new(1_000).unwrap();

/// Microseconds in a tenth of a millisecond.
const MICROS_PER_TENTH_MS: u64 = 100;

/// The wire form of an [`id::Incarnation`], which identifies one run of a node.
#[derive(Serialize, Deserialize)]
pub(super) struct Incarnation {
    generation: u64,
    /// Not a varint, which would need 10 bytes for random bits.
    boot: [u8; 8],
}

impl From<id::Incarnation> for Incarnation {
    fn from(incarnation: id::Incarnation) -> Self {
        Incarnation { generation: incarnation.generation_id, boot: incarnation.boot.to_le_bytes() }
    }
}

impl Incarnation {
    pub(super) fn decode(self) -> Result<id::Incarnation, DecodeError> {
        let generation_id = bounded(self.generation)?;
        Ok(id::Incarnation { generation_id, boot: u64::from_le_bytes(self.boot) })
    }
}

/// Converts a gossip interval to milliseconds, clamped to what the format allows.
pub(super) fn interval_ms(interval: Duration) -> u32 {
    let ms = u32::try_from(interval.as_millis()).unwrap_or(u32::MAX);
    ms.clamp(*INTERVAL_RANGE.start(), *INTERVAL_RANGE.end())
}

/// Converts milliseconds to a gossip interval, and rejects values that are out of range.
pub(super) fn interval(ms: u32) -> Result<Duration, DecodeError> {
    if INTERVAL_RANGE.contains(&ms) {
        Ok(Duration::from_millis(u64::from(ms)))
    } else {
        Err(DecodeError::Malformed("a gossip interval below 1 ms or above 1 h"))
    }
}

/// The unit in which a message states the ages of heartbeats: a tenth of the sender's interval.
///
/// This is precise enough for failure detection, and common ages take one byte.
#[derive(Clone, Copy)]
pub(super) struct AgeUnit {
    micros: NonZeroU64,
}

impl AgeUnit {
    pub(super) fn new(interval_ms: u32) -> AgeUnit {
        let micros = u64::from(interval_ms).saturating_mul(MICROS_PER_TENTH_MS);
        AgeUnit { micros: NonZeroU64::new(micros).unwrap_or(NonZeroU64::MIN) }
    }

    /// Returns the maximum age, which is the number of whole units in 2^64 microseconds.
    ///
    /// Encoder and decoder use the same limit, so that relays do not round an age again.
    fn max_units(self) -> u64 {
        // Leaves room for the 1 that `encode_optional` adds.
        (u64::MAX / self.micros).min(u64::MAX - 1)
    }

    /// Encodes an age, rounded to the nearest unit.
    pub(super) fn encode(self, age: Duration) -> u64 {
        let unit = NonZeroU128::from(self.micros).saturating_mul(NANOS_PER_MICRO);
        let rounded = age.as_nanos().saturating_add(unit.get() / 2) / unit;
        u64::try_from(rounded).unwrap_or(u64::MAX).min(self.max_units())
    }

    pub(super) fn decode(self, tenths: u64) -> Duration {
        Duration::from_micros(tenths.min(self.max_units()).saturating_mul(self.micros.get()))
    }

    /// Encodes an unknown age as 0, and a known one as its units plus 1.
    pub(super) fn encode_optional(self, age: Option<Duration>) -> u64 {
        age.map_or(0, |age| self.encode(age).saturating_add(1))
    }

    pub(super) fn decode_optional(self, value: u64) -> Option<Duration> {
        value.checked_sub(1).map(|tenths| self.decode(tenths))
    }
}
