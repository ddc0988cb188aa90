//! The bit-packed fields of a digest: cells and bitmaps.
//!
//! Bits are packed without gaps, starting at the lowest bit of the first byte. The last byte is
//! padded with zeros.
//!
//! A [`Cell`] summarises one member's heartbeat. It starts with a *digit* of four bits:
//!
//! | first digit | followed by |
//! | --- | --- |
//! | an age code up to [`MAX_SHORT_AGE`] | the lowest three bits of the heartbeat |
//! | [`LONG_AGE`] | a digit with the age code minus [`LONG_AGE`], and those three bits |
//! | [`NOT_ALIVE`] | nothing |

#![deny(clippy::arithmetic_side_effects)]

use crate::digest::{Cell, HEARTBEAT_WRAP, MAX_CELL_AGE};
use crate::error::DecodeError;
use crate::wire::codec::{Decoder, Encoder, MAX_ELEMENTS};

/// The highest age code that fits into one digit.
const MAX_SHORT_AGE: u8 = 13;
const LONG_AGE: u8 = 14;
const NOT_ALIVE: u8 = 15;

const DIGIT_BITS: usize = 4;
const HEARTBEAT_BITS: usize = 3;

/// Maximum number of cells in a message. Each takes at least half a byte.
const MAX_CELLS: usize = 2 * MAX_ELEMENTS;

/// Writes fields of up to eight bits.
struct BitWriter<'e, 'o> {
    encoder: &'e mut Encoder<'o>,
    /// Holds the `buffered` bits that do not fill a byte yet. All higher bits are zero.
    buffer: u32,
    /// Less than 8 between calls.
    buffered: usize,
}

impl BitWriter<'_, '_> {
    /// Appends `value`, which must fit into `len` bits.
    #[inline]
    fn put(&mut self, value: u8, len: usize) {
        self.buffer |= u32::from(value) << self.buffered;
        self.buffered = self.buffered.saturating_add(len);
        if self.buffered >= 8 {
            self.write_byte();
        }
    }

    /// Writes the remaining bits, padded to a whole byte.
    fn finish(mut self) {
        if self.buffered > 0 {
            self.write_byte();
        }
    }

    #[inline]
    fn write_byte(&mut self) {
        let [low, ..] = self.buffer.to_le_bytes();
        self.encoder.put_bytes(&[low]);
        self.buffer >>= 8;
        self.buffered = self.buffered.saturating_sub(8);
    }
}

/// Reads fields of up to eight bits.
struct BitReader<'d, 'a> {
    decoder: &'d mut Decoder<'a>,
    /// Holds the `buffered` unread bits of the current byte. All higher bits are zero.
    buffer: u32,
    /// Less than 8 between calls.
    buffered: usize,
}

impl BitReader<'_, '_> {
    /// Reads a field of `len` bits.
    #[inline]
    fn take(&mut self, len: usize) -> Result<u8, DecodeError> {
        if self.buffered < len {
            let [byte] = *self.decoder.array()?;
            self.buffer |= u32::from(byte) << self.buffered;
            self.buffered = self.buffered.saturating_add(8);
        }

        let mask = !(u32::MAX << len);
        let [value, ..] = (self.buffer & mask).to_le_bytes();
        self.buffer >>= len;
        self.buffered = self.buffered.saturating_sub(len);
        Ok(value)
    }

    /// Checks that the padding in the last byte is zero.
    fn finish(self) -> Result<(), DecodeError> {
        if self.buffer == 0 { Ok(()) } else { Err(padding_error()) }
    }
}

/// Returns the encoded length of a cell, in bits.
pub(super) fn cell_bits(cell: &Cell) -> usize {
    match cell {
        Cell::Live { age: 0..=MAX_SHORT_AGE, .. } => DIGIT_BITS + HEARTBEAT_BITS,
        Cell::Live { .. } => 2 * DIGIT_BITS + HEARTBEAT_BITS,
        Cell::NotAlive => DIGIT_BITS,
    }
}

/// Appends cells, padded with zeros to a whole byte.
pub(super) fn encode_cells(cells: impl Iterator<Item = Cell>, encoder: &mut Encoder<'_>) {
    let mut writer = BitWriter { encoder, buffer: 0, buffered: 0 };

    for cell in cells {
        match cell {
            Cell::Live { heartbeat, age: age @ 0..=MAX_SHORT_AGE } => {
                writer.put(age, DIGIT_BITS);
                writer.put(heartbeat % HEARTBEAT_WRAP, HEARTBEAT_BITS);
            }
            Cell::Live { heartbeat, age } => {
                writer.put(LONG_AGE, DIGIT_BITS);
                writer.put(age.min(MAX_CELL_AGE).saturating_sub(LONG_AGE), DIGIT_BITS);
                writer.put(heartbeat % HEARTBEAT_WRAP, HEARTBEAT_BITS);
            }
            Cell::NotAlive => writer.put(NOT_ALIVE, DIGIT_BITS),
        }
    }

    writer.finish();
}

/// Reads `count` cells.
pub(super) fn decode_cells(
    count: usize,
    decoder: &mut Decoder<'_>,
) -> Result<Vec<Cell>, DecodeError> {
    check_cell_count(count, decoder)?;
    let mut cells = Vec::with_capacity(count);
    let mut reader = BitReader { decoder, buffer: 0, buffered: 0 };

    for _ in 0..count {
        let age = match reader.take(DIGIT_BITS)? {
            NOT_ALIVE => {
                cells.push(Cell::NotAlive);
                continue;
            }
            LONG_AGE => reader.take(DIGIT_BITS)?.saturating_add(LONG_AGE),
            age => age,
        };
        cells.push(Cell::Live { heartbeat: reader.take(HEARTBEAT_BITS)?, age });
    }

    reader.finish()?;
    Ok(cells)
}

/// Checks that the rest of the message is long enough for `count` cells, before they are allocated.
fn check_cell_count(count: usize, decoder: &Decoder<'_>) -> Result<(), DecodeError> {
    if count.saturating_mul(DIGIT_BITS).div_ceil(8) > decoder.rest().len() {
        return Err(DecodeError::Truncated);
    }
    if count > MAX_CELLS {
        return Err(DecodeError::Malformed("more than 131,072 cells"));
    }
    Ok(())
}

/// Appends a bitmap of `count` bits, in which those at the ascending positions in `set` are 1.
pub(super) fn encode_bitmap(
    count: usize,
    set: impl Iterator<Item = u32>,
    encoder: &mut Encoder<'_>,
) {
    let mut bytes = vec![0_u8; count.div_ceil(8)];
    for position in set {
        let index = usize::try_from(position / 8).unwrap_or(usize::MAX);
        if let Some(byte) = bytes.get_mut(index) {
            *byte |= 1 << (position % 8);
        }
    }
    encoder.put_bytes(&bytes);
}

/// Reads a bitmap of `count` bits, and returns the positions of those that are 1, ascending.
///
/// A cell follows for each such position, so the rest of the message must have room for them.
/// Otherwise a small message could make the decoder allocate a lot of memory for positions.
pub(super) fn decode_bitmap(
    count: usize,
    decoder: &mut Decoder<'_>,
) -> Result<Vec<u32>, DecodeError> {
    let bytes = decoder.bytes(count.div_ceil(8))?;
    let ones: usize =
        bytes.iter().map(|byte| usize::try_from(byte.count_ones()).unwrap_or(8)).sum();
    check_cell_count(ones, decoder)?;

    let mut set = Vec::with_capacity(ones);
    for (index, byte) in (0_u32..).zip(bytes) {
        for bit in (0..8_u32).filter(|bit| byte >> bit & 1 == 1) {
            set.push(index.saturating_mul(8).saturating_add(bit));
        }
    }

    // The bits from `count` on are padding.
    let is_in_range = |last: &u32| usize::try_from(*last).is_ok_and(|last| last < count);
    if set.last().is_none_or(is_in_range) { Ok(set) } else { Err(padding_error()) }
}

fn padding_error() -> DecodeError {
    DecodeError::Malformed("extra bits at the end")
}
