//! Upper bounds for encoded lengths, to plan messages within a byte budget.
//!
//! They apply to uncompressed messages; compression only shortens them. They hold for every message
//! that decoding accepts.

use std::net::SocketAddr;
use std::time::Duration;

use crate::digest::{BUCKET, Cell, Digest, Heartbeat, LogState, Scope};
use crate::id::{Incarnation, NodeId};
use crate::log::{DeltaOp, Head, LogDelta};
use crate::message::Header;
use crate::wire::bits::cell_bits;
use crate::wire::codec::{AgeUnit, interval_ms};
use crate::wire::envelope::ENVELOPE_LEN;

/// Longest varint for 64 bits.
pub(crate) const MAX_VARINT: usize = 10;

/// Longest varint for a version, heartbeat or generation, all of which are at most 2^62.
const MAX_VERSION_LEN: usize = 9;

/// Longest varint for a length or count, since no message comes close to 4 GiB.
const MAX_COUNT_LEN: usize = 5;

/// Longest varint for 32 bits.
const MAX_VARINT_32: usize = 5;

/// Longest varint for a gossip interval, which is at most 3,600,000 ms.
const MAX_INTERVAL_LEN: usize = 4;
/// Longest node id, with its length.
const MAX_NODE_ID_LEN: usize = 2 + NodeId::MAX_LEN;
const FLAGS_LEN: usize = 1;

const BOOT_LEN: usize = 8;

const MAX_INCARNATION_LEN: usize = MAX_VERSION_LEN + BOOT_LEN;

/// IPv6: tag, address and port.
const MAX_ADDR_LEN: usize = 1 + 16 + 3;

const ROOT_LEN: usize = 32;
const SIGNATURE_LEN: usize = 64;

const MAX_HEAD_LEN: usize =
    FLAGS_LEN + 3 * MAX_VERSION_LEN + 2 * MAX_VARINT + ROOT_LEN + SIGNATURE_LEN;

/// Incarnation, heartbeat, age and version.
const MAX_REPORT_LEN: usize = MAX_INCARNATION_LEN + MAX_VARINT + 2 * MAX_VERSION_LEN;

/// All of a header except the report about the recipient: flags, interval, node id, the fields of a
/// report, address.
const MAX_HEADER_LEN: usize =
    FLAGS_LEN + MAX_INTERVAL_LEN + MAX_NODE_ID_LEN + MAX_REPORT_LEN + MAX_ADDR_LEN;

/// All of a gossip body except the digest and the deltas: flags, index, `wants`, and the number of
/// deltas.
const MAX_GOSSIP_LEN: usize = FLAGS_LEN + MAX_VARINT_32 + MAX_VARINT + MAX_COUNT_LEN;

/// The minimum length that a kept version counts against a budget. Its encoding may take one byte,
/// but it costs the recipient as much CPU time as a short entry.
pub(crate) const KEPT_VERSION: usize = 4;

/// Length of a varint.
pub(crate) fn varint(value: u64) -> usize {
    let bits = 64 - (value | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

/// A string with its length.
fn string(len: usize) -> usize {
    varint(len as u64) + len
}

fn incarnation(incarnation: &Incarnation) -> usize {
    varint(incarnation.generation_id) + BOOT_LEN
}

fn optional_age(age: Option<Duration>) -> usize {
    // The shortest interval gives the longest ages. The actual interval is in the header.
    varint(AgeUnit::new(1).encode_optional(age))
}

fn head(head: &Head) -> usize {
    let numbers = [head.version, head.watermark, head.credential_version, head.entries, head.bytes];
    let signature = if head.signature.is_some() { SIGNATURE_LEN } else { 0 };
    FLAGS_LEN + numbers.into_iter().map(varint).sum::<usize>() + ROOT_LEN + signature
}

/// All of a [`LogDelta`] except its entries and the kept versions.
pub(crate) fn delta_header(delta: &LogDelta<'_>) -> usize {
    // Where the part starts, and how long it is.
    let part = FLAGS_LEN + 2 * varint(delta.head.version) + 2 * MAX_COUNT_LEN;
    string(delta.node_id.len())
        + incarnation(&delta.incarnation)
        + varint(delta.heartbeat)
        + optional_age(delta.age)
        + head(&delta.head)
        + part
        + delta.credential.as_ref().map_or(0, |credential| string(credential.len()))
}

/// An entry of a delta, `step` versions after the previous one.
pub(crate) fn delta_entry(key_len: usize, op: &DeltaOp<'_>, step: u64) -> usize {
    let op_len = match op {
        DeltaOp::Delete => 1,
        DeltaOp::Set { value, lease } => {
            1 + string(value.len()) + lease.map_or(0, |lease| 2 * varint(lease.ttl_ms))
        }
    };
    varint(step) + string(key_len) + op_len
}

/// Maximum length of a position in a list.
pub(crate) const POSITION: usize = MAX_VARINT_32;

/// A digest about consecutive members, except what grows with their number. `start_len` and
/// `end_len` are the lengths of the range's bounds.
pub(crate) fn digest_overhead(start_len: usize, end_len: usize) -> usize {
    // A range, or a fingerprint and two numbers; the hash for members that are not alive; the
    // numbers of hashes and versions.
    let scope = (string(start_len) + 1 + string(end_len)).max(8 + 2 * MAX_VARINT_32);
    1 + scope + 4 + 2 * MAX_COUNT_LEN
}

/// The cell of a member, in bits.
pub(crate) fn cell(cell: &Cell) -> usize {
    cell_bits(cell)
}

/// The part of a digest that grows with its `count` consecutive members, whose cells take
/// `cell_bits` in all.
pub(crate) fn members(count: usize, cell_bits: usize, by_hashes: bool) -> usize {
    let hashes = if by_hashes { count * size_of::<u32>() } else { 0 };
    hashes + cell_bits.div_ceil(8) + 2 * count.div_ceil(BUCKET)
}

/// A heartbeat in a list.
pub(crate) fn heartbeat(listed: &Heartbeat) -> usize {
    POSITION + varint(listed.heartbeat) + optional_age(listed.age)
}

/// A log state in a list.
pub(crate) fn log_state(state: &LogState) -> usize {
    let progress = state.progress.as_ref().map_or(0, |progress| {
        let early = progress.early.map_or(0, |(from, to)| varint(from) + varint(to));
        varint(progress.to) + varint(progress.max_watermark) + varint(progress.head) + 1 + early
    });
    POSITION + varint(state.version.saturating_mul(2) | 1) + progress
}

/// A member in a digest of hashes: its short hash, and the state of its log.
pub(crate) fn hashed_log_state(state: &LogState) -> usize {
    size_of::<u32>() + log_state(state)
}

/// A digest in a reply, or about selected members, without its lists.
pub(crate) fn digest_base(digest: &Digest<'_>) -> usize {
    let newer = &digest.heartbeats.newer;
    let bitmap = if newer.is_empty() { 0 } else { digest.scope.count().div_ceil(8) };
    let hashes = match &digest.scope {
        Scope::Hashes { hashes, .. } => 8 + hashes.len() * size_of::<u32>(),
        _ => 0,
    };
    let cells = newer.iter().map(|(_, cell)| cell_bits(cell)).sum::<usize>().div_ceil(8);
    1 + MAX_VARINT_32 + FLAGS_LEN + hashes + bitmap + cells + 2 * MAX_COUNT_LEN
}

/// A digest in a reply, or about selected members.
pub(crate) fn digest(digest: &Digest<'_>) -> usize {
    digest_base(digest)
        + digest.heartbeats.listed.iter().map(heartbeat).sum::<usize>()
        + digest.versions.listed.iter().map(log_state).sum::<usize>()
}

/// Envelope, header, and the body except the digest and the deltas.
pub(crate) fn message_overhead(header: &Header<'_>) -> usize {
    ENVELOPE_LEN + header_len(header) + MAX_GOSSIP_LEN
}

/// Everything except key and value in a message with a single entry, for any sender and recipient.
/// `owner_len` is the length of the owner's node id.
pub(crate) fn single_entry_overhead(owner_len: usize) -> usize {
    let owner = string(owner_len) + MAX_INCARNATION_LEN + MAX_VERSION_LEN + MAX_VARINT;
    let part = MAX_HEAD_LEN + FLAGS_LEN + 2 * MAX_VERSION_LEN + 2 * MAX_COUNT_LEN;
    // Its version, the lengths of key and value, the operation, and the time to live.
    let entry = MAX_VERSION_LEN + 2 * MAX_COUNT_LEN + 1 + 2 * MAX_VARINT;
    ENVELOPE_LEN + MAX_HEADER_LEN + MAX_GOSSIP_LEN + owner + part + entry
}

fn header_len(header: &Header<'_>) -> usize {
    let interval = interval_ms(header.gossip_interval);
    let unit = AgeUnit::new(interval);
    let sender = &header.sender;
    let about_you = header.about_you.as_ref().map_or(0, |report| {
        let proof = report.proof.as_ref();
        incarnation(&report.incarnation)
            + varint(report.heartbeat)
            + varint(unit.encode_optional(report.age))
            + varint(report.version)
            + proof.map_or(0, |proof| string(proof.credential.len()) + head(&proof.head))
    });
    let your_addr = match header.your_addr {
        None => 0,
        Some(SocketAddr::V4(_)) => 1 + 4 + 3,
        Some(SocketAddr::V6(_)) => MAX_ADDR_LEN,
    };
    let name = match sender.place {
        Some(place) => varint(u64::from(place)),
        None => string(sender.node_id.len()) + incarnation(&sender.incarnation),
    };
    FLAGS_LEN
        + varint(u64::from(interval))
        + name
        + varint(sender.heartbeat)
        + varint(unit.encode(sender.age))
        + varint(sender.version)
        + your_addr
        + about_you
}
