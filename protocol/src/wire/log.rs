//! Encoding of deltas and heads.
//!
//! Versions ascend, and are written as differences from the previous one.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::error::DecodeError;
use crate::log::{self, DeltaEntry, DeltaOp, Lease, LogDelta};
use crate::wire::codec::{
    AgeUnit, Incarnation, Reader, Writer, above, bounded, flags, known_flags, node_id,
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
struct Part {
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

pub(super) fn encode_list(deltas: &[LogDelta<'_>], unit: AgeUnit, writer: &mut Writer<'_>) {
    writer.put_len(deltas.len());
    for delta in deltas {
        encode(delta, unit, writer);
    }
}

pub(super) fn decode_list<'a>(
    unit: AgeUnit,
    reader: &mut Reader<'a>,
) -> Result<Vec<LogDelta<'a>>, DecodeError> {
    reader.list(MIN_DELTA_LEN, |reader| decode(unit, reader))
}

pub(super) fn encode_credential(credential: &[u8], writer: &mut Writer<'_>) {
    writer.put_len(credential.len());
    writer.put_bytes(credential);
}

pub(super) fn decode_credential<'a>(reader: &mut Reader<'a>) -> Result<Cow<'a, [u8]>, DecodeError> {
    let len = usize::try_from(reader.take::<u64>()?).unwrap_or(usize::MAX);
    if len > MAX_CREDENTIAL_LEN {
        return Err(DecodeError::Malformed("a credential of more than 32 KiB"));
    }
    Ok(Cow::Borrowed(reader.bytes(len)?))
}

pub(super) fn encode_head(head: &log::Head, writer: &mut Writer<'_>) {
    writer.put(&Head {
        flags: flags(&[(SIGNED, head.signature.is_some())]),
        version: head.version,
        watermark: head.watermark,
        credential_version: head.credential_version,
        entries: head.entries,
        bytes: head.bytes,
    });
    writer.put_bytes(&head.root);
    writer.put_bytes(head.signature.as_ref().map_or(&[], |signature| &signature[..]));
}

pub(super) fn decode_head(reader: &mut Reader<'_>) -> Result<log::Head, DecodeError> {
    let wire: Head = reader.take()?;
    known_flags(wire.flags, SIGNED)?;
    Ok(log::Head {
        version: bounded(wire.version)?,
        watermark: bounded(wire.watermark)?,
        credential_version: bounded(wire.credential_version)?,
        entries: wire.entries,
        bytes: wire.bytes,
        root: *reader.array()?,
        signature: if wire.flags & SIGNED != 0 { Some(*reader.array()?) } else { None },
    })
}

// Differences wrap if versions do not ascend. The result exceeds the maximum version by far, so
// readers reject it.
fn encode(delta: &LogDelta<'_>, unit: AgeUnit, writer: &mut Writer<'_>) {
    writer.put(&Delta {
        node_id: &delta.node_id,
        incarnation: delta.incarnation.into(),
        heartbeat: delta.heartbeat,
        age: unit.encode_optional(delta.age),
    });
    encode_head(&delta.head, writer);
    let flags = flags(&[(CREDENTIAL, delta.credential.is_some()), (KEPT, !delta.kept.is_empty())]);
    writer.put(&Part { flags, from: delta.from, to_difference: delta.to.wrapping_sub(delta.from) });
    if let Some(credential) = &delta.credential {
        encode_credential(credential, writer);
    }
    if !delta.kept.is_empty() {
        writer.put_len(delta.kept.len());
        let mut previous = delta.from;
        for version in &delta.kept {
            writer.put(&version.wrapping_sub(previous));
            previous = *version;
        }
    }
    writer.put_len(delta.entries.len());
    let mut previous = delta.from;
    for entry in &delta.entries {
        writer.put(&Entry {
            difference: entry.version.wrapping_sub(previous),
            key: &entry.key,
            op: Op::from(&entry.op),
        });
        previous = entry.version;
    }
}

fn decode<'a>(unit: AgeUnit, reader: &mut Reader<'a>) -> Result<LogDelta<'a>, DecodeError> {
    let wire: Delta<'a> = reader.take()?;
    let head = decode_head(reader)?;
    let part: Part = reader.take()?;
    known_flags(part.flags, CREDENTIAL | KEPT)?;
    let from = bounded(part.from)?;
    let credential =
        if part.flags & CREDENTIAL != 0 { Some(decode_credential(reader)?) } else { None };
    let mut previous = from;
    let kept = if part.flags & KEPT != 0 {
        reader.list(1, |reader| {
            previous = strictly_above(previous, reader.take()?)?;
            Ok(previous)
        })?
    } else {
        Vec::new()
    };
    let mut previous = from;
    let entries = reader.list(MIN_ENTRY_LEN, |reader| {
        let entry = decode_entry(previous, reader)?;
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
        to: above(from, part.to_difference)?,
        kept,
        entries,
    })
}

fn decode_entry<'a>(previous: u64, reader: &mut Reader<'a>) -> Result<DeltaEntry<'a>, DecodeError> {
    let wire: Entry<'a> = reader.take()?;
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
