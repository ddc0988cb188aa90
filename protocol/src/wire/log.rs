//! Encoding of deltas and heads.
//!
//! Versions ascend, and are written as differences from the previous one.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::error::DecodeError;
use crate::log::{self, DeltaEntry, DeltaOp, Lease, LogDelta};
use crate::wire::codec::{
    AgeUnit, Decoder, Encoder, Incarnation, above, bounded, flags, known_flags, node_id,
    strictly_above,
};

const SIGNED: u8 = 1;
const CREDENTIAL: u8 = 2;
const KEPT: u8 = 4;

/// Minimum length of a delta: an id of one byte with its length, an incarnation, an unsigned head,
/// four numbers of one byte, flags, and a count of entries.
const MIN_DELTA_LEN: usize = 54;

/// Minimum length of an entry: a deleted key of one byte.
const MIN_ENTRY_LEN: usize = 4;

/// Maximum length of a credential, in bytes.
pub(crate) const MAX_CREDENTIAL_LEN: usize = 32 << 10;

#[derive(Serialize, Deserialize)]
struct Delta<'a> {
    node_id: &'a str,
    incarnation: Incarnation,
    heartbeat: u64,
    age: u64,
    // Followed by a `Head`.
}

/// Followed by a root, and a signature if flagged.
#[derive(Serialize, Deserialize)]
struct Head {
    flags: u8,
    version: u64,
    watermark: u64,
    credential_version: u64,
    entries: u64,
    bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct Span {
    flags: u8,
    from: u64,
    to_difference: u64,
    // Followed by the credential and the kept versions, if flagged, and a list of `Entry`.
}

#[derive(Serialize, Deserialize)]
struct Entry<'a> {
    difference: u64,
    key: &'a str,
    #[serde(borrow)]
    op: Op<'a>,
}

/// See [`DeltaOp`].
#[derive(Serialize, Deserialize)]
enum Op<'a> {
    Delete,
    Set { value: &'a str },
    SetFor { value: &'a str, ttl_ms: u64, spent_ms: u64 },
}

pub(super) fn encode_list(deltas: &[LogDelta<'_>], unit: AgeUnit, encoder: &mut Encoder<'_>) {
    encoder.put_len(deltas.len());
    for delta in deltas {
        encode(delta, unit, encoder);
    }
}

pub(super) fn decode_list<'a>(
    unit: AgeUnit,
    decoder: &mut Decoder<'a>,
) -> Result<Vec<LogDelta<'a>>, DecodeError> {
    decoder.list(MIN_DELTA_LEN, |decoder| decode(unit, decoder))
}

pub(super) fn encode_credential(credential: &[u8], encoder: &mut Encoder<'_>) {
    encoder.put_len(credential.len());
    encoder.put_bytes(credential);
}

pub(super) fn decode_credential<'a>(
    decoder: &mut Decoder<'a>,
) -> Result<Cow<'a, [u8]>, DecodeError> {
    let len = usize::try_from(decoder.take::<u64>()?).unwrap_or(usize::MAX);
    if len > MAX_CREDENTIAL_LEN {
        return Err(DecodeError::Malformed("a credential of more than 32 KiB"));
    }
    Ok(Cow::Borrowed(decoder.bytes(len)?))
}

pub(super) fn encode_head(head: &log::Head, encoder: &mut Encoder<'_>) {
    encoder.put(&Head {
        flags: flags(&[(SIGNED, head.signature.is_some())]),
        version: head.version,
        watermark: head.watermark,
        credential_version: head.credential_version,
        entries: head.entries,
        bytes: head.bytes,
    });
    encoder.put_bytes(&head.root);
    encoder.put_bytes(head.signature.as_ref().map_or(&[], |signature| &signature[..]));
}

pub(super) fn decode_head(decoder: &mut Decoder<'_>) -> Result<log::Head, DecodeError> {
    let wire: Head = decoder.take()?;
    known_flags(wire.flags, SIGNED)?;
    Ok(log::Head {
        version: bounded(wire.version)?,
        watermark: bounded(wire.watermark)?,
        credential_version: bounded(wire.credential_version)?,
        entries: wire.entries,
        bytes: wire.bytes,
        root: *decoder.array()?,
        signature: if wire.flags & SIGNED != 0 { Some(*decoder.array()?) } else { None },
    })
}

// Differences wrap if versions do not ascend. The result exceeds the maximum version by far, so
// recipients reject it.
fn encode(delta: &LogDelta<'_>, unit: AgeUnit, encoder: &mut Encoder<'_>) {
    encoder.put(&Delta {
        node_id: &delta.node_id,
        incarnation: delta.incarnation.into(),
        heartbeat: delta.heartbeat,
        age: unit.encode_optional(delta.age),
    });
    encode_head(&delta.head, encoder);
    let flags = flags(&[(CREDENTIAL, delta.credential.is_some()), (KEPT, !delta.kept.is_empty())]);
    encoder.put(&Span {
        flags,
        from: delta.from,
        to_difference: delta.to.wrapping_sub(delta.from),
    });
    if let Some(credential) = &delta.credential {
        encode_credential(credential, encoder);
    }
    if !delta.kept.is_empty() {
        encoder.put_len(delta.kept.len());
        let mut previous = delta.from;
        for version in &delta.kept {
            encoder.put(&version.wrapping_sub(previous));
            previous = *version;
        }
    }
    encoder.put_len(delta.entries.len());
    let mut previous = delta.from;
    for entry in &delta.entries {
        encoder.put(&Entry {
            difference: entry.version.wrapping_sub(previous),
            key: &entry.key,
            op: Op::from(&entry.op),
        });
        previous = entry.version;
    }
}

fn decode<'a>(unit: AgeUnit, decoder: &mut Decoder<'a>) -> Result<LogDelta<'a>, DecodeError> {
    let wire: Delta<'a> = decoder.take()?;
    let head = decode_head(decoder)?;
    let span: Span = decoder.take()?;
    known_flags(span.flags, CREDENTIAL | KEPT)?;
    let from = bounded(span.from)?;
    let credential =
        if span.flags & CREDENTIAL != 0 { Some(decode_credential(decoder)?) } else { None };
    let mut previous = from;
    let kept = if span.flags & KEPT != 0 {
        decoder.list(1, |decoder| {
            previous = strictly_above(previous, decoder.take()?)?;
            Ok(previous)
        })?
    } else {
        Vec::new()
    };
    let mut previous = from;
    let entries = decoder.list(MIN_ENTRY_LEN, |decoder| {
        let entry = decode_entry(previous, decoder)?;
        previous = entry.version;
        Ok(entry)
    })?;
    Ok(LogDelta {
        node_id: Cow::Borrowed(node_id(wire.node_id)?),
        incarnation: wire.incarnation.decode()?,
        heartbeat: bounded(wire.heartbeat)?,
        age: unit.decode_optional(wire.age),
        credential,
        head,
        from,
        to: above(from, span.to_difference)?,
        kept,
        entries,
    })
}

fn decode_entry<'a>(
    previous: u64,
    decoder: &mut Decoder<'a>,
) -> Result<DeltaEntry<'a>, DecodeError> {
    let wire: Entry<'a> = decoder.take()?;
    if wire.key.is_empty() {
        return Err(DecodeError::Malformed("an empty key"));
    }
    let version = strictly_above(previous, wire.difference)?;
    Ok(DeltaEntry { key: Cow::Borrowed(wire.key), version, op: wire.op.decode()? })
}

impl<'a> From<&'a DeltaOp<'_>> for Op<'a> {
    fn from(op: &'a DeltaOp<'_>) -> Self {
        match op {
            DeltaOp::Delete => Op::Delete,
            DeltaOp::Set { value, lease: None } => Op::Set { value },
            DeltaOp::Set { value, lease: Some(Lease { ttl_ms, left_ms }) } => {
                Op::SetFor { value, ttl_ms: *ttl_ms, spent_ms: ttl_ms.wrapping_sub(*left_ms) }
            }
        }
    }
}

impl<'a> Op<'a> {
    fn decode(self) -> Result<DeltaOp<'a>, DecodeError> {
        let (value, lease) = match self {
            Op::Delete => return Ok(DeltaOp::Delete),
            Op::Set { value } => (value, None),
            Op::SetFor { value, ttl_ms, spent_ms } => {
                let left_ms = ttl_ms
                    .checked_sub(spent_ms)
                    .ok_or(DecodeError::Malformed("the elapsed time exceeds the time to live"))?;
                (value, Some(Lease { ttl_ms, left_ms }))
            }
        };
        Ok(DeltaOp::Set { value: Cow::Borrowed(value), lease })
    }
}
