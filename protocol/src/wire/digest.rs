//! Encoding of digests.

#![deny(clippy::arithmetic_side_effects)]

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::digest::{BUCKET, Cell, Digest, Heartbeat, Heartbeats, LogState, Scope, Versions};
use crate::error::DecodeError;
use crate::id::NodeId;
use crate::limits::MAX_PACKED_LEN;
use crate::log::Progress;
use crate::wire::bits;
use crate::wire::codec::{AgeUnit, Decoder, Encoder, bounded, flags, known_flags, node_id};

const SET: u8 = 0;
const RANGE: u8 = 1;
const HASHES: u8 = 2;
const AS_REQUESTED_SAME_SET: u8 = 3;
const AS_REQUESTED_OTHER_SET: u8 = 4;
const UNKNOWN_SET: u8 = 5;
const INVALID_SCOPE: u8 = 6;

const NEWER: u8 = 1;
const LISTED: u8 = 2;
const VERSIONS: u8 = 4;
/// There is a version for every member, so positions are omitted.
const ALL_VERSIONS: u8 = 8;

/// Minimum length of a heartbeat, and of a log state, without a position.
const MIN_HEARTBEAT_LEN: usize = 2;
const MIN_STATE_LEN: usize = 1;

#[derive(Serialize, Deserialize)]
struct Range<'a> {
    start: &'a str,
    #[serde(borrow)]
    end: Option<&'a str>,
}

#[derive(Serialize, Deserialize)]
struct WireHeartbeat {
    heartbeat: u64,
    age: u64,
}

/// See [`Progress`]. Unlike in deltas, versions are written in full.
#[derive(Serialize, Deserialize)]
struct WireProgress {
    to: u64,
    max_watermark: u64,
    head: u64,
    early: Option<(u64, u64)>,
}

/// Whether the digest has exactly the fields that its scope requires for each of its members. The
/// encoding omits the lengths of these lists, so a recipient would misread any other digest.
fn is_encodable(digest: &Digest<'_>) -> bool {
    let Digest { scope, heartbeats, versions } = digest;
    let count = if scope.is_complete() { scope.count() } else { 0 };
    heartbeats.cells.len() == count
        && versions.hashes.len() == count.div_ceil(BUCKET)
        && (!scope.is_complete() || heartbeats.newer.is_empty() && heartbeats.listed.is_empty())
        // A reply can state any count, and the encoder allocates a bitmap of that size.
        && (heartbeats.newer.is_empty() || scope.count().div_ceil(8) <= MAX_PACKED_LEN)
        && (heartbeats.not_alive == 0 || heartbeats.cells.contains(&Cell::NotAlive))
}

pub(super) fn encode(digest: &Digest<'_>, unit: AgeUnit, encoder: &mut Encoder<'_>) {
    if !is_encodable(digest) {
        // An invalid scope, which recipients reject.
        return encoder.put(&INVALID_SCOPE);
    }
    encode_scope(&digest.scope, encoder);
    if digest.scope == Scope::UnknownSet {
        return;
    }
    let Digest { scope, heartbeats, versions } = digest;
    if scope.is_complete() {
        bits::encode_cells(heartbeats.cells.iter().copied(), encoder);
        if heartbeats.cells.contains(&Cell::NotAlive) {
            encoder.put_bytes(&heartbeats.not_alive.to_le_bytes());
        }
        for hash in &versions.hashes {
            encoder.put_bytes(&hash.to_le_bytes());
        }
        return encode_versions(&versions.listed, encoder);
    }
    let all_versions = !versions.listed.is_empty() && versions.listed.len() == scope.count();
    encoder.put(&flags(&[
        (NEWER, !heartbeats.newer.is_empty()),
        (LISTED, !heartbeats.listed.is_empty()),
        (VERSIONS, !versions.listed.is_empty() && !all_versions),
        (ALL_VERSIONS, all_versions),
    ]));
    if !heartbeats.newer.is_empty() {
        let positions = heartbeats.newer.iter().map(|(position, _)| *position);
        bits::encode_bitmap(scope.count(), positions, encoder);
        bits::encode_cells(heartbeats.newer.iter().map(|(_, cell)| *cell), encoder);
    }
    if !heartbeats.listed.is_empty() {
        encode_positions(
            &heartbeats.listed,
            |heartbeat| heartbeat.position,
            encoder,
            |heartbeat, encoder| {
                encode_heartbeat(heartbeat, unit, encoder);
            },
        );
    }
    if all_versions {
        versions.listed.iter().for_each(|state| encode_state(state, encoder));
    } else if !versions.listed.is_empty() {
        encode_versions(&versions.listed, encoder);
    }
}

pub(super) fn decode<'a>(
    unit: AgeUnit,
    decoder: &mut Decoder<'a>,
) -> Result<Digest<'a>, DecodeError> {
    let scope = decode_scope(decoder)?;
    if scope == Scope::UnknownSet {
        return Ok(Digest { scope, ..Digest::default() });
    }
    let count = scope.count();
    if scope.is_complete() {
        return decode_complete(scope, decoder);
    }
    let present: u8 = decoder.take()?;
    known_flags(present, NEWER | LISTED | VERSIONS | ALL_VERSIONS)?;
    let mut heartbeats = Heartbeats::default();
    if present & NEWER != 0 {
        let positions = non_empty(bits::decode_bitmap(count, decoder)?)?;
        let cells = bits::decode_cells(positions.len(), decoder)?;
        if cells.contains(&Cell::NotAlive) {
            return Err(DecodeError::Malformed("a later heartbeat without a value"));
        }
        heartbeats.newer = positions.into_iter().zip(cells).collect();
    }
    if present & LISTED != 0 {
        heartbeats.listed = non_empty(decode_positions(
            count,
            MIN_HEARTBEAT_LEN,
            decoder,
            |position, decoder| decode_heartbeat(position, unit, decoder),
        )?)?;
    }
    let listed = match present & (VERSIONS | ALL_VERSIONS) {
        0 => Vec::new(),
        VERSIONS => non_empty(decode_versions(count, decoder)?)?,
        ALL_VERSIONS => {
            let mut next = 0_u32..;
            let declared = u64::try_from(count).unwrap_or(u64::MAX);
            non_empty(decoder.items(declared, MIN_STATE_LEN, |decoder| {
                decode_state(next.next().unwrap_or(u32::MAX), decoder)
            })?)?
        }
        _ => return Err(DecodeError::Malformed("two lists of versions")),
    };
    Ok(Digest { scope, heartbeats, versions: Versions { hashes: Vec::new(), listed } })
}

fn decode_complete<'a>(
    scope: Scope<'a>,
    decoder: &mut Decoder<'a>,
) -> Result<Digest<'a>, DecodeError> {
    let count = scope.count();
    let cells = bits::decode_cells(count, decoder)?;
    let not_alive =
        if cells.contains(&Cell::NotAlive) { u32::from_le_bytes(*decoder.array()?) } else { 0 };
    let mut hashes = Vec::with_capacity(count.div_ceil(BUCKET));
    for _ in 0..count.div_ceil(BUCKET) {
        hashes.push(u16::from_le_bytes(*decoder.array()?));
    }
    let versions = Versions { hashes, listed: decode_versions(count, decoder)? };
    let heartbeats = Heartbeats { cells, not_alive, ..Heartbeats::default() };
    Ok(Digest { scope, heartbeats, versions })
}

fn encode_scope(scope: &Scope<'_>, encoder: &mut Encoder<'_>) {
    match scope {
        Scope::Set { fingerprint, first, count } => {
            encoder.put(&SET);
            encoder.put_bytes(&fingerprint.to_le_bytes());
            encoder.put(first);
            encoder.put(count);
        }
        Scope::Range { start, end, hashes } => {
            encoder.put(&RANGE);
            encoder.put(&Range { start, end: end.as_deref() });
            encode_hashes(hashes, encoder);
        }
        Scope::Hashes { nonce, hashes } => {
            encoder.put(&HASHES);
            encoder.put_bytes(&nonce.to_le_bytes());
            encode_hashes(hashes, encoder);
        }
        Scope::AsRequested { count, same_set } => {
            encoder.put(if *same_set { &AS_REQUESTED_SAME_SET } else { &AS_REQUESTED_OTHER_SET });
            encoder.put(count);
        }
        Scope::UnknownSet => encoder.put(&UNKNOWN_SET),
    }
}

fn decode_scope<'a>(decoder: &mut Decoder<'a>) -> Result<Scope<'a>, DecodeError> {
    Ok(match decoder.take::<u8>()? {
        SET => Scope::Set {
            fingerprint: u64::from_le_bytes(*decoder.array()?),
            first: decoder.take()?,
            count: decoder.take()?,
        },
        RANGE => {
            let Range { start, end } = decoder.take()?;
            if start.len() > NodeId::MAX_LEN {
                return Err(DecodeError::Malformed("the start of a range is too long"));
            }
            if let Some(end) = end
                && node_id(end)? <= start
            {
                return Err(DecodeError::Malformed("a digest of an empty range"));
            }
            let (start, end) = (Cow::Borrowed(start), end.map(Cow::Borrowed));
            Scope::Range { start, end, hashes: decode_hashes(decoder)? }
        }
        HASHES => Scope::Hashes {
            nonce: u64::from_le_bytes(*decoder.array()?),
            hashes: decode_hashes(decoder)?,
        },
        AS_REQUESTED_SAME_SET => Scope::AsRequested { count: decoder.take()?, same_set: true },
        AS_REQUESTED_OTHER_SET => Scope::AsRequested { count: decoder.take()?, same_set: false },
        UNKNOWN_SET => Scope::UnknownSet,
        _ => return Err(DecodeError::Malformed("an unknown digest scope")),
    })
}

fn encode_hashes(hashes: &[u32], encoder: &mut Encoder<'_>) {
    encoder.put_len(hashes.len());
    for hash in hashes {
        encoder.put_bytes(&hash.to_le_bytes());
    }
}

fn decode_hashes(decoder: &mut Decoder<'_>) -> Result<Vec<u32>, DecodeError> {
    decoder.list(size_of::<u32>(), |decoder| Ok(u32::from_le_bytes(*decoder.array()?)))
}

fn encode_heartbeat(listed: &Heartbeat, unit: AgeUnit, encoder: &mut Encoder<'_>) {
    encoder
        .put(&WireHeartbeat { heartbeat: listed.heartbeat, age: unit.encode_optional(listed.age) });
}

fn decode_heartbeat(
    position: u32,
    unit: AgeUnit,
    decoder: &mut Decoder<'_>,
) -> Result<Heartbeat, DecodeError> {
    let wire: WireHeartbeat = decoder.take()?;
    let heartbeat = bounded(wire.heartbeat)?;
    Ok(Heartbeat { position, heartbeat, age: unit.decode_optional(wire.age) })
}

fn encode_versions(states: &[LogState], encoder: &mut Encoder<'_>) {
    encode_positions(states, |state| state.position, encoder, encode_state);
}

fn decode_versions(count: usize, decoder: &mut Decoder<'_>) -> Result<Vec<LogState>, DecodeError> {
    decode_positions(count, MIN_STATE_LEN, decoder, decode_state)
}

/// The lowest bit of the first number says whether a later state is being fetched.
fn encode_state(state: &LogState, encoder: &mut Encoder<'_>) {
    encoder.put(&(state.version.wrapping_mul(2) | u64::from(state.progress.is_some())));
    if let Some(progress) = &state.progress {
        let Progress { to, max_watermark, head, early } = **progress;
        encoder.put(&WireProgress { to, max_watermark, head, early });
    }
}

fn decode_state(position: u32, decoder: &mut Decoder<'_>) -> Result<LogState, DecodeError> {
    let first: u64 = decoder.take()?;
    let version = bounded(first >> 1)?;
    let progress = if first & 1 == 1 {
        let WireProgress { to, max_watermark, head, early } = decoder.take()?;
        if early.is_some_and(|(from, to)| from >= to) {
            return Err(DecodeError::Malformed("an empty range of versions"));
        }
        let (to, max_watermark, head) = (bounded(to)?, bounded(max_watermark)?, bounded(head)?);
        Some(Box::new(Progress { to, max_watermark, head, early }))
    } else {
        None
    };
    Ok(LogState { position, version, progress })
}

/// Rejects a list that the flags announce but that is empty, so that each message has only one
/// encoding.
fn non_empty<T>(list: Vec<T>) -> Result<Vec<T>, DecodeError> {
    if list.is_empty() { Err(DecodeError::Malformed("an empty list")) } else { Ok(list) }
}

/// Writes a list of elements that belong to members. Positions ascend, and are written as the
/// distance from the previous one.
fn encode_positions<T>(
    list: &[T],
    position: impl Fn(&T) -> u32,
    encoder: &mut Encoder<'_>,
    element: impl Fn(&T, &mut Encoder<'_>),
) {
    encoder.put_len(list.len());
    let mut next = 0_u32;
    for item in list {
        let position = position(item);
        encoder.put(&position.wrapping_sub(next));
        next = position.wrapping_add(1);
        element(item, encoder);
    }
}

/// Reads a list whose elements take at least `min_len` bytes besides their positions, which must be
/// below `count`.
fn decode_positions<T>(
    count: usize,
    min_len: usize,
    decoder: &mut Decoder<'_>,
    element: impl Fn(u32, &mut Decoder<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut next = 0_u32;
    decoder.list(min_len.saturating_add(1), |decoder| {
        let position = next.checked_add(decoder.take()?);
        let position = position
            .filter(|position| usize::try_from(*position).is_ok_and(|index| index < count))
            .ok_or(DecodeError::Malformed("a position is out of range"))?;
        next = position.saturating_add(1);
        element(position, decoder)
    })
}
