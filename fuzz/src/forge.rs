//! Creates well-formed messages with true and false content from the input.

use std::time::Duration;

use chitchat_protocol::digest::{
    BUCKET, Cell, Digest, HEARTBEAT_WRAP, Heartbeat, Heartbeats, LogState, MAX_CELL_AGE, Scope,
    Versions, short_hash,
};
use chitchat_protocol::message::{Content, Gossip, Message, Part, Rejection, SelfReport};
use chitchat_protocol::wire::cluster_id_hash;
use chitchat_protocol::{DeltaEntry, DeltaOp, Head, Incarnation, Lease, LogDelta, Progress};

use crate::input::Input;
use crate::sim::Puppet;

/// What the author of a message may know.
pub(crate) struct Facts {
    /// Incarnation of the receiver.
    pub(crate) own: Incarnation,
    /// Incarnation of its honest peer.
    pub(crate) peer: Incarnation,
    /// Nonces of the receiver's latest messages to the author, newest first.
    pub(crate) nonces: Vec<u64>,
}

/// Reserved keys of the protocol, and ordinary ones.
const KEYS: [&str; 8] = ["\0initial", "\0status", "\0addrs", "\0protocol", "a", "b", "k", "z"];
const VALUES: [&str; 6] = ["1", "3", "left", "10.0.0.9:7280", "2-3", "some other value"];
const NAMES: [&str; 6] = ["node-0", "node-1", "other", "p", "q", "r"];

/// Creates a message of any kind. The puppet remembers its claims, so that it can continue.
pub(crate) fn message(
    input: &mut Input<'_>,
    puppet: &mut Puppet,
    facts: &Facts,
) -> Message<'static> {
    let flags = input.byte();
    if flags & 1 != 0 {
        puppet.heartbeat = puppet.heartbeat.saturating_add(input.number()).min(1 << 62);
    } else {
        puppet.heartbeat += 1;
    }
    if flags & 2 != 0 {
        puppet.incarnation = incarnation(input, facts);
    }
    if flags & 4 != 0 {
        puppet.version = input.number();
    }
    puppet.about_you = (flags & 8 != 0).then(|| SelfReport {
        incarnation: incarnation(input, facts),
        heartbeat: input.number(),
        age: age(input),
        version: input.number(),
        proof: None,
    });
    puppet.age = Duration::from_millis(if flags & 16 != 0 { input.number() } else { 0 });
    let nonce = |index: usize| facts.nonces.get(index).copied().unwrap_or_default();
    // A request is replied to, or a token given back: both are the last nonce that was heard.
    let echo = match flags >> 5 {
        0..5 => nonce(0),
        5 => nonce(1),
        6 => nonce(2),
        _ => input.number(),
    };
    puppet.nonce += 1;
    let nonce = puppet.nonce;
    let wants = input.number().saturating_mul(64).max(1);
    let gossip = match input.below(8) {
        0 | 1 => Gossip { have: Some(members(input, nonce, facts)), wants, ..Gossip::default() },
        2 => Gossip { have: Some(some(input, nonce, facts)), wants, ..Gossip::default() },
        3 | 4 => Gossip {
            is_reply: true,
            part: part(input),
            have: Some(reply(input)),
            give: deltas(input, puppet, facts),
            wants,
        },
        5 => Gossip { is_reply: true, give: deltas(input, puppet, facts), ..Gossip::default() },
        _ => Gossip { give: deltas(input, puppet, facts), ..Gossip::default() },
    };
    let content = match input.byte() {
        250 => Content::Rejected { reason: Rejection::GenerationFromTheFuture },
        251 => Content::Rejected { reason: Rejection::TooManyNodes },
        _ => Content::Gossip(gossip),
    };
    let mut message = puppet.message(nonce, echo, content);
    message.header.observer = flags == 0xff;
    message.header.your_addr = (flags & 0x11 == 0x11).then_some(puppet.addr);
    message
}

fn incarnation(input: &mut Input<'_>, facts: &Facts) -> Incarnation {
    let of = |base: Incarnation, more: u64| Incarnation {
        generation_id: base.generation_id.saturating_add(more),
        boot: base.boot,
    };
    match input.below(8) {
        0 => facts.own,
        1 => facts.peer,
        2 => of(facts.own, 1),
        3 => of(facts.peer, 1),
        4 => Incarnation { generation_id: facts.peer.generation_id, boot: input.number() },
        5 => Incarnation { generation_id: input.number(), boot: 1 },
        _ => Incarnation { generation_id: 1_800_000_000_000, boot: 77 },
    }
}

fn age(input: &mut Input<'_>) -> Option<Duration> {
    match input.byte() {
        0..32 => None,
        32..64 => Some(Duration::from_millis(input.number())),
        _ => Some(Duration::ZERO),
    }
}

fn part(input: &mut Input<'_>) -> Part {
    let byte = input.byte();
    Part { index: u32::from(byte >> 2) % 8, last: byte & 1 == 0, more: byte & 2 != 0 }
}

fn name(input: &mut Input<'_>) -> &'static str {
    NAMES[input.below(NAMES.len())]
}

fn cell(input: &mut Input<'_>) -> Cell {
    match input.byte() {
        0..32 => Cell::NotAlive,
        byte => Cell::Live { heartbeat: byte % HEARTBEAT_WRAP, age: byte / 4 % (MAX_CELL_AGE + 1) },
    }
}

fn log_state(input: &mut Input<'_>, position: u32) -> LogState {
    let version = input.number() & ((1 << 62) - 1);
    let progress = (input.byte() < 32).then(|| Progress {
        to: u64::from(input.byte()),
        max_watermark: u64::from(input.byte()),
        head: u64::from(input.byte()),
        early: None,
    });
    LogState { position, version, progress: progress.map(Box::new) }
}

fn heartbeat(input: &mut Input<'_>, position: u32) -> Heartbeat {
    Heartbeat { position, heartbeat: input.number(), age: age(input) }
}

fn hashes(input: &mut Input<'_>, nonce: u64, facts: &Facts) -> Vec<u32> {
    let cluster = cluster_id_hash("sim");
    (0..input.below(6))
        .map(|_| short_hash(cluster, nonce, name(input), &incarnation(input, facts)))
        .collect()
}

/// A digest of all members.
fn members(input: &mut Input<'_>, nonce: u64, facts: &Facts) -> Digest<'static> {
    let hashes = hashes(input, nonce, facts);
    let cells: Vec<Cell> = hashes.iter().map(|_| cell(input)).collect();
    let not_alive = if cells.contains(&Cell::NotAlive) { u32::from(input.byte()) } else { 0 };
    let versions = Versions {
        hashes: vec![u16::from(input.byte()); cells.len().div_ceil(BUCKET)],
        listed: (0..).zip(&cells).map(|(position, _)| log_state(input, position)).collect(),
    };
    let scope = match input.byte() {
        0..32 => Scope::Set {
            fingerprint: input.number(),
            first: u32::from(input.byte()),
            count: u32::try_from(cells.len()).unwrap_or(0),
        },
        _ => Scope::Range { start: "".into(), end: None, hashes },
    };
    let heartbeats = Heartbeats { cells, not_alive, ..Heartbeats::default() };
    Digest { scope, heartbeats, versions }
}

/// A request for some members.
fn some(input: &mut Input<'_>, nonce: u64, facts: &Facts) -> Digest<'static> {
    let scope = Scope::Hashes { nonce, hashes: hashes(input, nonce, facts) };
    let count = u32::try_from(scope.count()).unwrap_or(0);
    about(input, scope, count)
}

/// A reply to a request.
fn reply(input: &mut Input<'_>) -> Digest<'static> {
    let count = u32::from(input.byte() % 8);
    let scope = match input.byte() {
        0..16 => return Digest { scope: Scope::UnknownSet, ..Digest::default() },
        byte => Scope::AsRequested { count, same_set: byte & 1 == 0 },
    };
    about(input, scope, count)
}

fn about(input: &mut Input<'_>, scope: Scope<'static>, count: u32) -> Digest<'static> {
    let mut digest = Digest { scope, ..Digest::default() };
    for position in 0..count {
        let flags = input.byte();
        if flags & 1 != 0 {
            let heartbeat = flags >> 6;
            digest.heartbeats.newer.push((position, Cell::Live { heartbeat, age: 1 }));
        }
        if flags & 2 != 0 {
            digest.heartbeats.listed.push(heartbeat(input, position));
        }
        if flags & 8 != 0 {
            digest.versions.listed.push(log_state(input, position));
        }
    }
    digest
}

fn deltas(input: &mut Input<'_>, puppet: &Puppet, facts: &Facts) -> Vec<LogDelta<'static>> {
    (0..input.below(4)).map(|_| delta(input, puppet, facts)).collect()
}

/// Usually valid, so that it is not rejected early.
fn delta(input: &mut Input<'_>, puppet: &Puppet, facts: &Facts) -> LogDelta<'static> {
    let flags = input.byte();
    let (node_id, incarnation) = match flags & 3 {
        0 => (name(input).to_owned(), incarnation(input, facts)),
        1 => ("node-1".to_owned(), facts.peer),
        _ => (puppet.node_id.clone(), puppet.incarnation),
    };
    let from = if flags & 4 == 0 { 0 } else { input.number() & ((1 << 61) - 1) };
    let mut version = from;
    let entries: Vec<DeltaEntry<'static>> = (0..input.below(8))
        .map(|_| {
            let byte = input.byte();
            version += 1 + u64::from(byte >> 6);
            let value = VALUES[input.below(VALUES.len())];
            let value = if byte & 8 == 0 { value.into() } else { value.repeat(20).into() };
            let lease = (byte & 16 != 0).then(|| Lease { ttl_ms: 5_000, left_ms: u64::from(byte) });
            let op = if byte & 32 == 0 { DeltaOp::Set { value, lease } } else { DeltaOp::Delete };
            DeltaEntry { key: KEYS[usize::from(byte & 7)].into(), version, op }
        })
        .collect();
    // Usually the real state at this version.
    let mut head = Head::of_state(version, &entries);
    if flags & 16 != 0 {
        head.version += input.number() & 7;
        head.watermark = input.number() & 7;
        head.entries ^= u64::from(input.byte() & 1);
    }
    LogDelta {
        node_id: node_id.into(),
        incarnation,
        heartbeat: input.number(),
        age: age(input),
        credential: None,
        head,
        from,
        to: version,
        kept: if flags & 32 == 0 { Vec::new() } else { vec![from + 1] },
        entries,
    }
}

/// A valid envelope with an arbitrary body.
pub(crate) fn envelope(input: &mut Input<'_>, body: &[u8]) -> Vec<u8> {
    let cluster = cluster_id_hash("sim");
    let (kind, flags) = (input.byte() % 8, input.byte() % 4);
    let version = if input.byte() < 240 { 1 } else { 2 };
    let mut bytes = vec![0xc8, 0x17, version, kind, flags & 1, 1, version];
    bytes.extend(cluster.to_le_bytes());
    bytes.extend(input.number().to_le_bytes());
    bytes.extend(input.number().to_le_bytes());
    bytes.extend(body);
    bytes
}
