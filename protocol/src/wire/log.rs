//! Encoding of deltas and heads.
//!
//! A [`LogDelta`] carries a range of entries from one node's log, together with the signed summary
//! (*head*) of that log. Its fields are written in this order, as the "Logs" section of
//! `docs/internals/wire-format.md` specifies:
//!
//! 1. a [`WireOwner`];
//! 2. a [`WireHead`], the root hash, and the signature if there is one;
//! 3. a [`WireRange`];
//! 4. the owner's credential and the [kept versions](LogDelta::kept), if they are flagged;
//! 5. a list of [`WireEntry`].
//!
//! The versions in both lists ascend. To save space, each is written as its difference from the
//! previous one, or from the start of the range.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::error::DecodeError;
use crate::log::{DeltaEntry, DeltaOp, Head, Lease, LogDelta};
use crate::wire::codec::{
    AgeUnit, Decoder, Encoder, Incarnation, above, bounded, flags, known_flags, node_id,
    strictly_above,
};

// The flag of a head.
const SIGNED: u8 = 1;

// The flags of a range.
const CREDENTIAL: u8 = 2;
const KEPT: u8 = 4;

/// Minimum length of a delta: an id of one byte with its length, an incarnation, an unsigned head,
/// four numbers of one byte, flags, and a count of entries.
const MIN_DELTA_LEN: usize = 54;

/// Minimum length of an entry: a deleted key of one byte.
const MIN_ENTRY_LEN: usize = 4;

/// Maximum length of a credential, in bytes.
pub(crate) const MAX_CREDENTIAL_LEN: usize = 32 << 10;

/// The node that writes the log, and its latest heartbeat.
#[derive(Serialize, Deserialize)]
struct WireOwner<'a> {
    node_id: &'a str,
    incarnation: Incarnation,
    heartbeat: u64,
    age: u64,
}

/// The flags and numbers of a head.
#[derive(Serialize, Deserialize)]
struct WireHead {
    flags: u8,
    version: u64,
    watermark: u64,
    credential_version: u64,
    entries: u64,
    bytes: u64,
}

/// The versions `(from, from + to_difference]` that a delta covers.
#[derive(Serialize, Deserialize)]
struct WireRange {
    flags: u8,
    from: u64,
    to_difference: u64,
}

#[derive(Serialize, Deserialize)]
struct WireEntry<'a> {
    version_difference: u64,
    key: &'a str,
    #[serde(borrow)]
    op: WireOp<'a>,
}

/// The wire form of [`DeltaOp`]. The order of the variants determines their tags.
#[derive(Serialize, Deserialize)]
enum WireOp<'a> {
    Delete,
    Set { value: &'a str },
    SetWithTtl { value: &'a str, ttl_ms: u64, spent_ms: u64 },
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

pub(super) fn encode_head(head: &Head, encoder: &mut Encoder<'_>) {
    encoder.put(&WireHead {
        flags: flags(&[(SIGNED, head.signature.is_some())]),
        version: head.version,
        watermark: head.watermark,
        credential_version: head.credential_version,
        entries: head.entries,
        bytes: head.bytes,
    });

    encoder.put_bytes(&head.root);
    if let Some(signature) = &head.signature {
        encoder.put_bytes(signature);
    }
}

pub(super) fn decode_head(decoder: &mut Decoder<'_>) -> Result<Head, DecodeError> {
    let wire: WireHead = decoder.take()?;
    known_flags(wire.flags, SIGNED)?;

    Ok(Head {
        version: bounded(wire.version)?,
        watermark: bounded(wire.watermark)?,
        credential_version: bounded(wire.credential_version)?,
        entries: wire.entries,
        bytes: wire.bytes,
        root: *decoder.array()?,
        signature: if wire.flags & SIGNED != 0 { Some(*decoder.array()?) } else { None },
    })
}

/// Writes a delta, without validating it.
///
/// If its versions do not ascend, a difference wraps around. The result exceeds the maximum version
/// by far, so recipients reject it.
fn encode(delta: &LogDelta<'_>, unit: AgeUnit, encoder: &mut Encoder<'_>) {
    encoder.put(&WireOwner {
        node_id: &delta.node_id,
        incarnation: delta.incarnation.into(),
        heartbeat: delta.heartbeat,
        age: unit.encode_optional(delta.age),
    });
    encode_head(&delta.head, encoder);

    let flags = flags(&[(CREDENTIAL, delta.credential.is_some()), (KEPT, !delta.kept.is_empty())]);
    encoder.put(&WireRange {
        flags,
        from: delta.from,
        to_difference: delta.to.wrapping_sub(delta.from),
    });
    if let Some(credential) = &delta.credential {
        encode_credential(credential, encoder);
    }

    if !delta.kept.is_empty() {
        encode_kept(delta, encoder);
    }

    encode_entries(delta, encoder);
}

fn encode_kept(delta: &LogDelta<'_>, encoder: &mut Encoder<'_>) {
    encoder.put_len(delta.kept.len());

    let mut previous = delta.from;
    for version in &delta.kept {
        encoder.put(&version.wrapping_sub(previous));
        previous = *version;
    }
}

fn encode_entries(delta: &LogDelta<'_>, encoder: &mut Encoder<'_>) {
    encoder.put_len(delta.entries.len());

    let mut previous = delta.from;
    for entry in &delta.entries {
        encoder.put(&WireEntry {
            version_difference: entry.version.wrapping_sub(previous),
            key: &entry.key,
            op: WireOp::from(&entry.op),
        });
        previous = entry.version;
    }
}

fn decode<'a>(unit: AgeUnit, decoder: &mut Decoder<'a>) -> Result<LogDelta<'a>, DecodeError> {
    let owner: WireOwner<'a> = decoder.take()?;
    let head = decode_head(decoder)?;

    let range: WireRange = decoder.take()?;
    known_flags(range.flags, CREDENTIAL | KEPT)?;
    let from = bounded(range.from)?;
    let credential =
        if range.flags & CREDENTIAL != 0 { Some(decode_credential(decoder)?) } else { None };

    let mut previous = from;
    let kept = if range.flags & KEPT != 0 {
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
        node_id: Cow::Borrowed(node_id(owner.node_id)?),
        incarnation: owner.incarnation.decode()?,
        heartbeat: bounded(owner.heartbeat)?,
        age: unit.decode_optional(owner.age),
        credential,
        head,
        from,
        to: above(from, range.to_difference)?,
        kept,
        entries,
    })
}

/// Reads an entry that follows the one with version `previous`.
fn decode_entry<'a>(
    previous: u64,
    decoder: &mut Decoder<'a>,
) -> Result<DeltaEntry<'a>, DecodeError> {
    let wire: WireEntry<'a> = decoder.take()?;
    if wire.key.is_empty() {
        return Err(DecodeError::Malformed("an empty key"));
    }

    let version = strictly_above(previous, wire.version_difference)?;
    Ok(DeltaEntry { key: Cow::Borrowed(wire.key), version, op: wire.op.decode()? })
}

impl<'a> From<&'a DeltaOp<'_>> for WireOp<'a> {
    fn from(op: &'a DeltaOp<'_>) -> Self {
        match op {
            DeltaOp::Delete => WireOp::Delete,
            DeltaOp::Set { value, lease: None } => WireOp::Set { value },
            DeltaOp::Set { value, lease: Some(Lease { ttl_ms, left_ms }) } => WireOp::SetWithTtl {
                value,
                ttl_ms: *ttl_ms,
                spent_ms: ttl_ms.wrapping_sub(*left_ms),
            },
        }
    }
}

impl<'a> WireOp<'a> {
    fn decode(self) -> Result<DeltaOp<'a>, DecodeError> {
        let (value, lease) = match self {
            WireOp::Delete => return Ok(DeltaOp::Delete),
            WireOp::Set { value } => (value, None),
            WireOp::SetWithTtl { value, ttl_ms, spent_ms } => {
                let left_ms = ttl_ms
                    .checked_sub(spent_ms)
                    .ok_or(DecodeError::Malformed("the elapsed time exceeds the time to live"))?;
                (value, Some(Lease { ttl_ms, left_ms }))
            }
        };
        Ok(DeltaOp::Set { value: Cow::Borrowed(value), lease })
    }
}
