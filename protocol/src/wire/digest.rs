//! Encoding of digests.
//!
//! A [`Digest`] summarises the heartbeats and log versions that a node holds. It starts with a
//! [`Scope`], which identifies a sequence of members. Everything after that refers to a member by
//! its *position* in the sequence. The scope also selects one of two layouts:
//!
//! - A *complete* digest has a [`Cell`] (an abbreviated heartbeat) for every member, a hash of the
//!   log versions for every [`BUCKET`] of members, and a list of individual versions.
//! - A *sparse* digest has only lists about individual members, and flags that say which of these
//!   lists are present.
//!
//! The "Digests" section of `docs/internals/wire-format.md` specifies the encoding.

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

// The tags of the scopes.
const SET: u8 = 0;
const RANGE: u8 = 1;
const HASHES: u8 = 2;
const AS_REQUESTED_SAME_SET: u8 = 3;
const AS_REQUESTED_OTHER_SET: u8 = 4;
const UNKNOWN_SET: u8 = 5;
/// Written in place of a digest that cannot be encoded, so that recipients reject the message.
const INVALID_SCOPE: u8 = 6;

// The flags of a sparse digest.
/// [`Heartbeats::newer`] is present.
const NEWER: u8 = 1;
/// [`Heartbeats::listed`] is present.
const LISTED: u8 = 2;
/// [`Versions::listed`] is present, with positions.
const VERSIONS: u8 = 4;
/// [`Versions::listed`] has an element for every member, so positions are omitted.
const ALL_VERSIONS: u8 = 8;

// The minimum encoded lengths of a heartbeat and of a log state, without a position.
const MIN_HEARTBEAT_LEN: usize = 2;
const MIN_STATE_LEN: usize = 1;

/// The node ids that bound a [`Scope::Range`].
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

/// The wire form of [`Progress`]. Unlike in deltas, versions are not written as differences.
#[derive(Serialize, Deserialize)]
struct WireProgress {
    to: u64,
    max_watermark: u64,
    head: u64,
    early: Option<(u64, u64)>,
}

/// Returns whether a digest has exactly the fields that its scope requires.
///
/// The encoding omits the lengths of these lists, so a recipient would misread any other digest.
fn is_encodable(digest: &Digest<'_>) -> bool {
    let Digest { scope, heartbeats, versions } = digest;

    let matches_layout = if scope.is_complete() {
        heartbeats.cells.len() == scope.count()
            && versions.hashes.len() == scope.count().div_ceil(BUCKET)
            && heartbeats.newer.is_empty()
            && heartbeats.listed.is_empty()
    } else {
        heartbeats.cells.is_empty() && versions.hashes.is_empty()
    };
    if !matches_layout {
        return false;
    }

    // A reply can state any count, and the encoder allocates a bitmap of that size.
    let bitmap_len = scope.count().div_ceil(8);
    if !heartbeats.newer.is_empty() && bitmap_len > MAX_PACKED_LEN {
        return false;
    }

    // This hash is only written if a member is not alive.
    heartbeats.not_alive == 0 || heartbeats.cells.contains(&Cell::NotAlive)
}

pub(super) fn encode(digest: &Digest<'_>, unit: AgeUnit, encoder: &mut Encoder<'_>) {
    if !is_encodable(digest) {
        encoder.put(&INVALID_SCOPE);
        return;
    }

    encode_scope(&digest.scope, encoder);
    match &digest.scope {
        Scope::UnknownSet => {}
        scope if scope.is_complete() => encode_complete(digest, encoder),
        _ => encode_sparse(digest, unit, encoder),
    }
}

fn encode_complete(digest: &Digest<'_>, encoder: &mut Encoder<'_>) {
    let Digest { heartbeats, versions, .. } = digest;

    bits::encode_cells(heartbeats.cells.iter().copied(), encoder);
    if heartbeats.cells.contains(&Cell::NotAlive) {
        encoder.put_bytes(&heartbeats.not_alive.to_le_bytes());
    }

    for hash in &versions.hashes {
        encoder.put_bytes(&hash.to_le_bytes());
    }
    encode_versions(&versions.listed, encoder);
}

fn encode_sparse(digest: &Digest<'_>, unit: AgeUnit, encoder: &mut Encoder<'_>) {
    let Digest { scope, heartbeats, versions } = digest;

    let has_all_versions = !versions.listed.is_empty() && versions.listed.len() == scope.count();
    encoder.put(&flags(&[
        (NEWER, !heartbeats.newer.is_empty()),
        (LISTED, !heartbeats.listed.is_empty()),
        (VERSIONS, !versions.listed.is_empty() && !has_all_versions),
        (ALL_VERSIONS, has_all_versions),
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
            |heartbeat, encoder| encode_heartbeat(heartbeat, unit, encoder),
        );
    }

    if has_all_versions {
        for state in &versions.listed {
            encode_state(state, encoder);
        }
    } else if !versions.listed.is_empty() {
        encode_versions(&versions.listed, encoder);
    }
}

pub(super) fn decode<'a>(
    unit: AgeUnit,
    decoder: &mut Decoder<'a>,
) -> Result<Digest<'a>, DecodeError> {
    let scope = decode_scope(decoder)?;
    match scope {
        Scope::UnknownSet => Ok(Digest { scope, ..Digest::default() }),
        _ if scope.is_complete() => decode_complete(scope, decoder),
        _ => decode_sparse(scope, unit, decoder),
    }
}

fn decode_sparse<'a>(
    scope: Scope<'a>,
    unit: AgeUnit,
    decoder: &mut Decoder<'a>,
) -> Result<Digest<'a>, DecodeError> {
    let count = scope.count();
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
        let listed = decode_positions(count, MIN_HEARTBEAT_LEN, decoder, |position, decoder| {
            decode_heartbeat(position, unit, decoder)
        })?;
        heartbeats.listed = non_empty(listed)?;
    }

    let listed = match present & (VERSIONS | ALL_VERSIONS) {
        0 => Vec::new(),
        VERSIONS => non_empty(decode_versions(count, decoder)?)?,
        ALL_VERSIONS => non_empty(decode_all_versions(count, decoder)?)?,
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

            let hashes = decode_hashes(decoder)?;
            Scope::Range { start: Cow::Borrowed(start), end: end.map(Cow::Borrowed), hashes }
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
    let age = unit.encode_optional(listed.age);
    encoder.put(&WireHeartbeat { heartbeat: listed.heartbeat, age });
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

/// Reads one log state for each of `count` members, without positions.
fn decode_all_versions(
    count: usize,
    decoder: &mut Decoder<'_>,
) -> Result<Vec<LogState>, DecodeError> {
    let declared = u64::try_from(count).unwrap_or(u64::MAX);
    let mut positions = 0_u32..;

    decoder.items(declared, MIN_STATE_LEN, |decoder| {
        let position = positions.next().unwrap_or(u32::MAX);
        decode_state(position, decoder)
    })
}

/// Writes a log's version, shifted left by a bit that says whether a [`Progress`] follows.
fn encode_state(state: &LogState, encoder: &mut Encoder<'_>) {
    let version_and_flag = state.version.wrapping_mul(2) | u64::from(state.progress.is_some());
    encoder.put(&version_and_flag);

    if let Some(progress) = &state.progress {
        let Progress { to, max_watermark, head, early } = **progress;
        encoder.put(&WireProgress { to, max_watermark, head, early });
    }
}

fn decode_state(position: u32, decoder: &mut Decoder<'_>) -> Result<LogState, DecodeError> {
    let version_and_flag: u64 = decoder.take()?;
    let version = bounded(version_and_flag >> 1)?;
    let has_progress = version_and_flag & 1 == 1;

    let progress = if has_progress { Some(Box::new(decode_progress(decoder)?)) } else { None };
    Ok(LogState { position, version, progress })
}

fn decode_progress(decoder: &mut Decoder<'_>) -> Result<Progress, DecodeError> {
    let WireProgress { to, max_watermark, head, early } = decoder.take()?;
    let early = match early {
        Some((from, to)) if from < to => Some((from, bounded(to)?)),
        Some(_) => return Err(DecodeError::Malformed("an empty range of versions")),
        None => None,
    };

    Ok(Progress {
        to: bounded(to)?,
        max_watermark: bounded(max_watermark)?,
        head: bounded(head)?,
        early,
    })
}

/// Rejects a list that the flags announce but that is empty, so that each message has only one
/// encoding.
fn non_empty<T>(list: Vec<T>) -> Result<Vec<T>, DecodeError> {
    if list.is_empty() { Err(DecodeError::Malformed("an empty list")) } else { Ok(list) }
}

/// Writes a list in which each element is preceded by the position of its member.
///
/// Positions must ascend. Each is written as the number of members skipped since the previous one.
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

/// Reads a list that [`encode_positions`] has written, and rejects positions from `count` on.
///
/// Each element takes at least `min_len` bytes in addition to its position.
fn decode_positions<T>(
    count: usize,
    min_len: usize,
    decoder: &mut Decoder<'_>,
    element: impl Fn(u32, &mut Decoder<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let mut next = 0_u32;
    decoder.list(min_len.saturating_add(1), |decoder| {
        let skipped: u32 = decoder.take()?;
        let position = next
            .checked_add(skipped)
            .filter(|position| usize::try_from(*position).is_ok_and(|index| index < count))
            .ok_or(DecodeError::Malformed("a position is out of range"))?;

        next = position.saturating_add(1);
        element(position, decoder)
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::log::MAX_VERSION;

    /// Decodes one progress for each field, in which that field contains `version`.
    fn decode_in_each_field(version: u64) -> [Result<Progress, DecodeError>; 4] {
        let empty = WireProgress { to: 0, max_watermark: 0, head: 0, early: None };
        let cases = [
            WireProgress { to: version, ..empty },
            WireProgress { max_watermark: version, ..empty },
            WireProgress { head: version, ..empty },
            WireProgress { early: Some((1, version)), ..empty },
        ];

        cases.map(|progress| {
            let mut bytes = Vec::new();
            Encoder::new(&mut bytes).put(&progress);
            decode_progress(&mut Decoder::new(&bytes))
        })
    }

    #[test]
    fn progress_rejects_versions_above_the_maximum() {
        for result in decode_in_each_field(MAX_VERSION) {
            assert_eq!(result.err(), None);
        }
        for result in decode_in_each_field(MAX_VERSION + 1) {
            assert_matches!(result, Err(DecodeError::Malformed(_)));
        }
    }
}
