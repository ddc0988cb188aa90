//! Fields that are not whole bytes. The first bit is the lowest one of the first byte.

#![deny(clippy::arithmetic_side_effects)]

use crate::digest::{Cell, HEARTBEAT_WRAP, MAX_CELL_AGE};
use crate::error::DecodeError;
use crate::wire::codec::{Decoder, Encoder, MAX_ELEMENTS};

/// An age code up to this value takes one digit of four bits. A higher code takes two digits:
/// [`LONG_AGE`], and then the code minus [`LONG_AGE`].
const MAX_SHORT_AGE: u8 = 13;
const LONG_AGE: u8 = 14;
const NOT_ALIVE: u8 = 15;

const DIGIT_BITS: usize = 4;
/// Maximum number of cells in a message. Each takes at least half a byte.
const MAX_CELLS: usize = 2 * MAX_ELEMENTS;
const HEARTBEAT_BITS: usize = 3;

/// Length of a cell, in bits.
pub(super) fn cell_bits(cell: &Cell) -> usize {
    match cell {
        Cell::Live { age: 0..=MAX_SHORT_AGE, .. } => DIGIT_BITS + HEARTBEAT_BITS,
        Cell::Live { .. } => 2 * DIGIT_BITS + HEARTBEAT_BITS,
        Cell::NotAlive => DIGIT_BITS,
    }
}

/// Appends cells, padded with zeros to a whole byte.
pub(super) fn encode_cells(cells: impl Iterator<Item = Cell>, encoder: &mut Encoder<'_>) {
    // Holds at most 7 bits of an incomplete byte, plus those of a cell.
    let mut buffer = 0_u32;
    let mut count = 0_usize;
    let mut put = |bits: u8, len: usize| {
        buffer |= u32::from(bits).wrapping_shl(u32::try_from(count).unwrap_or(0));
        count = count.saturating_add(len);
        while count >= 8 {
            let [low, ..] = buffer.to_le_bytes();
            encoder.put_bytes(&[low]);
            buffer >>= 8;
            count = count.saturating_sub(8);
        }
    };
    for cell in cells {
        match cell {
            Cell::Live { heartbeat, age: age @ 0..=MAX_SHORT_AGE } => {
                put(age, DIGIT_BITS);
                put(heartbeat % HEARTBEAT_WRAP, HEARTBEAT_BITS);
            }
            Cell::Live { heartbeat, age } => {
                put(LONG_AGE, DIGIT_BITS);
                put(age.min(MAX_CELL_AGE).saturating_sub(LONG_AGE), DIGIT_BITS);
                put(heartbeat % HEARTBEAT_WRAP, HEARTBEAT_BITS);
            }
            Cell::NotAlive => put(NOT_ALIVE, DIGIT_BITS),
        }
    }
    if count > 0 {
        let [low, ..] = buffer.to_le_bytes();
        encoder.put_bytes(&[low]);
    }
}

/// Reads `count` cells.
pub(super) fn decode_cells(
    count: usize,
    decoder: &mut Decoder<'_>,
) -> Result<Vec<Cell>, DecodeError> {
    check_cell_count(count, decoder)?;
    let mut cells = Vec::with_capacity(count);
    let mut buffer = 0_u32;
    let mut buffered = 0_usize;
    let mut take = |len: usize| {
        if buffered < len {
            let [byte] = *decoder.array()?;
            buffer |= u32::from(byte).wrapping_shl(u32::try_from(buffered).unwrap_or(0));
            buffered = buffered.saturating_add(8);
        }
        let shift = u32::try_from(len).unwrap_or(0);
        let [taken, ..] = (buffer & !u32::MAX.wrapping_shl(shift)).to_le_bytes();
        buffer = buffer.wrapping_shr(shift);
        buffered = buffered.saturating_sub(len);
        Ok(taken)
    };
    for _ in 0..count {
        let age = match take(DIGIT_BITS)? {
            NOT_ALIVE => {
                cells.push(Cell::NotAlive);
                continue;
            }
            LONG_AGE => take(DIGIT_BITS)?.saturating_add(LONG_AGE),
            age => age,
        };
        cells.push(Cell::Live { heartbeat: take(HEARTBEAT_BITS)?, age });
    }
    if buffer == 0 { Ok(cells) } else { Err(padding_error()) }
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

/// Appends one bit per position, which is 1 for the positions in `set`, which must ascend.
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

/// Returns the positions whose bit is 1, ascending. The message must have room for one cell per
/// position. Otherwise a short message could make the decoder allocate a lot of memory for
/// positions.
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
    let within = |last: &u32| usize::try_from(*last).is_ok_and(|last| last < count);
    if set.last().is_none_or(within) { Ok(set) } else { Err(padding_error()) }
}

fn padding_error() -> DecodeError {
    DecodeError::Malformed("extra bits at the end")
}
