//! Encodes the messages of an exchange. A file uses the same *frames*: bytes after their length.

use std::fmt::Display;
use std::io::Write as _;

use crate::notice::Stage;
use crate::planner::Hello;
use crate::record::{MAX_KEY_LEN, MAX_VALUE_LEN, OVERHEAD, Record};

const VERSION: u8 = 1;
/// A *batch* of records ends as soon as it has this size. A smaller one is the last.
pub(crate) const FULL_BATCH: usize = 16 << 10;
/// The size of the largest batch, which also limits the other messages.
pub(crate) const MAX_MESSAGE: usize = FULL_BATCH + OVERHEAD + MAX_KEY_LEN + MAX_VALUE_LEN;
/// As many as fit into a message.
const MAX_INCLUDED: usize = 4_096;

/// Appends a frame with the text of `content`, which is far smaller than 4 GiB.
pub(crate) fn put_frame(out: &mut Vec<u8>, content: impl Display) {
    let start = out.len();
    out.extend([0; 4]);
    // Writing to a vector cannot fail.
    let _ = write!(out, "{content}");

    let len = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
}

/// Removes a frame of text from the start of `bytes`.
pub(crate) fn take_frame<'a>(bytes: &mut &'a [u8]) -> Option<&'a str> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (content, rest) = rest.split_at_checked(u32::from_be_bytes(*len).try_into().ok()?)?;
    *bytes = rest;
    str::from_utf8(content).ok()
}

/// Encodes the next batch of `records`.
pub(crate) fn encode_batch<'a>(records: &mut impl Iterator<Item = &'a Record>) -> Vec<u8> {
    let mut batch = Vec::new();
    while batch.len() < FULL_BATCH
        && let Some(record) = records.next()
    {
        put_frame(&mut batch, record);
    }
    batch
}

pub(crate) fn decode_records(mut bytes: &[u8]) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        records.push(Record::parse(take_frame(&mut bytes)?)?);
    }
    Some(records)
}

pub(crate) fn encode_hello(hello: &Hello) -> Vec<u8> {
    let included = hello.included.iter().take(MAX_INCLUDED);
    let sums = encode_sums(std::iter::once(&hello.sum).chain(included));
    [&[VERSION, hello.stage.letter()], &sums[..]].concat()
}

pub(crate) fn decode_hello(bytes: &[u8]) -> Option<Hello> {
    let [VERSION, letter, sums @ ..] = bytes else { return None };
    let sums = decode_sums(sums)?;
    let (sum, included) = sums.split_first()?;
    Some(Hello { stage: Stage::from_letter(*letter)?, sum: *sum, included: included.to_vec() })
}

pub(crate) fn encode_sums<'a>(sums: impl IntoIterator<Item = &'a u64>) -> Vec<u8> {
    sums.into_iter().flat_map(|sum| sum.to_be_bytes()).collect()
}

pub(crate) fn decode_sums(bytes: &[u8]) -> Option<Vec<u64>> {
    let (sums, []) = bytes.as_chunks() else { return None };
    Some(sums.iter().copied().map(u64::from_be_bytes).collect())
}

/// The reply to a batch, once it has been merged.
#[derive(Clone, Copy)]
pub(crate) struct Receipt {
    pub(crate) is_last: bool,
    /// Whether none of its records had to be ignored.
    pub(crate) is_accepted: bool,
}

impl Receipt {
    pub(crate) fn encode(self) -> u8 {
        u8::from(self.is_last) | u8::from(self.is_accepted) << 1
    }

    pub(crate) fn decode(byte: u8) -> Receipt {
        Receipt { is_last: byte & 1 != 0, is_accepted: byte & 2 != 0 }
    }
}
