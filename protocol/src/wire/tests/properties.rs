//! Property tests of the wire format, and strategies that generate arbitrary encodable messages.
//!
//! Every such message must survive encoding and decoding, and stay within the bounds of [`size`].

use std::borrow::Cow;
use std::net::SocketAddr;
use std::time::Duration;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::digest::{
    BUCKET, Cell, Digest, HEARTBEAT_WRAP, Heartbeat, LogState, MAX_CELL_AGE, Scope,
};
use crate::id::Incarnation;
use crate::log::{DeltaEntry, DeltaOp, Head, Lease, LogDelta, MAX_VERSION, Progress};
use crate::message::{
    Content, Gossip, Header, Message, Part, Proof, Rejection, SelfReport, SenderEntry,
};
use crate::wire::{DecodeLimits, EncodeOptions, Packet, VersionRange, size};

const INTERVAL: Duration = Duration::from_millis(500);

/// Generates a version, heartbeat or generation.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0_u64..300, 0..=MAX_VERSION, Just(MAX_VERSION)]
}

/// Generates an age in whole tenths of the interval, which encoding does not round.
fn age() -> impl Strategy<Value = Duration> {
    prop_oneof![0_u32..100, any::<u32>()].prop_map(|tenths| INTERVAL / 10 * tenths)
}

fn incarnation() -> impl Strategy<Value = Incarnation> {
    (number(), any::<u64>()).prop_map(|(generation_id, boot)| Incarnation { generation_id, boot })
}

fn node_id() -> impl Strategy<Value = Cow<'static, str>> {
    "[a-z\u{E9}0-9-]{1,40}".prop_map(Cow::Owned)
}

fn head() -> impl Strategy<Value = Head> {
    let numbers = (number(), number(), number(), any::<u64>(), any::<u64>());
    (numbers, any::<[u8; 32]>(), option::of(any::<u8>())).prop_map(|(numbers, root, signature)| {
        let (version, watermark, credential_version, entries, bytes) = numbers;
        Head {
            version,
            watermark,
            credential_version,
            entries,
            bytes,
            root,
            signature: signature.map(|byte| [byte; 64]),
        }
    })
}

fn op() -> impl Strategy<Value = DeltaOp<'static>> {
    let lease = (number(), 0.0..=1.0).prop_map(|(ttl_ms, part): (u64, f64)| {
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss
        )]
        let left_ms = ((ttl_ms as f64 * part) as u64).min(ttl_ms);
        Lease { ttl_ms, left_ms }
    });

    prop_oneof![
        Just(DeltaOp::Delete),
        (".{0,200}", option::of(lease))
            .prop_map(|(value, lease)| DeltaOp::Set { value: value.into(), lease }),
    ]
}

/// Returns the versions that result from adding each step in turn to `from`.
fn ascending(from: u64, steps: &[u64]) -> Vec<u64> {
    let next = |version: &mut u64, step: &u64| {
        *version += step;
        Some(*version)
    };
    steps.iter().scan(from, next).collect()
}

fn delta() -> impl Strategy<Value = LogDelta<'static>> {
    let owner = (node_id(), incarnation(), number(), option::of(age()));
    let part = (0_u64..1 << 40, vec(1_u64..1 << 20, 0..5), option::of(vec(any::<u8>(), 0..50)));
    let entries = vec((1_u64..1 << 20, ".{1,30}", op()), 0..8);

    (owner, head(), part, entries).prop_map(|(owner, head, (from, kept, credential), entries)| {
        let steps: Vec<u64> = entries.iter().map(|(step, ..)| *step).collect();
        let versions = ascending(from, &steps);
        let entry = |(version, (_, key, op)): (&u64, (u64, String, DeltaOp<'static>))| DeltaEntry {
            key: key.into(),
            version: *version,
            op,
        };

        let (node_id, incarnation, heartbeat, age) = owner;
        LogDelta {
            node_id,
            incarnation,
            heartbeat,
            age,
            credential: credential.map(Cow::Owned),
            head,
            from,
            to: versions.last().copied().unwrap_or(from),
            kept: ascending(from, &kept),
            entries: versions.iter().zip(entries).map(entry).collect(),
        }
    })
}

fn progress() -> impl Strategy<Value = Progress> {
    let early = option::of((number(), 1_u64..100).prop_map(|(from, len)| {
        let to = (from + len).min(MAX_VERSION);
        (to - len, to)
    }));
    (number(), number(), number(), early).prop_map(|(to, max_watermark, head, early)| Progress {
        to,
        max_watermark,
        head,
        early,
    })
}

fn live_cell() -> impl Strategy<Value = Cell> {
    (0..HEARTBEAT_WRAP, 0..=MAX_CELL_AGE).prop_map(|(heartbeat, age)| Cell::Live { heartbeat, age })
}

/// Everything that a digest can state about one member.
#[derive(Clone, Copy, Debug)]
struct MemberFields {
    cell: Cell,
    heartbeat: u64,
    age: Option<Duration>,
    version: u64,
    progress: Option<Progress>,
    /// Selects the lists in which the member appears, with the `IN_*` bits.
    flags: u8,
}

const IN_NEWER: u8 = 1;
const IN_HEARTBEATS: u8 = 2;
const IN_VERSIONS: u8 = 4;

fn member_fields() -> impl Strategy<Value = MemberFields> {
    let cell = prop_oneof![4 => live_cell(), 1 => Just(Cell::NotAlive)];
    (cell, number(), option::of(age()), number(), option::of(progress()), any::<u8>()).prop_map(
        |(cell, heartbeat, age, version, progress, flags)| MemberFields {
            cell,
            heartbeat,
            age,
            version,
            progress,
            flags,
        },
    )
}

fn digest() -> impl Strategy<Value = Digest<'static>> {
    let hash = any::<u32>();
    let names = ("[a-f]{0,3}", option::of("[g-z]{1,3}"));
    let members = vec((hash, member_fields()), 0..70);

    (0..6, any::<u64>(), any::<u32>(), names, members).prop_map(
        |(scope, seed, n, names, members)| {
            let hashes: Vec<u32> = members.iter().map(|(hash, _)| *hash).collect();
            let count = u32::try_from(members.len()).unwrap();
            let scope = match scope {
                0 => Scope::Set { fingerprint: seed, first: n, count },
                1 => Scope::Range { start: names.0.into(), end: names.1.map(Cow::Owned), hashes },
                2 => Scope::Hashes { nonce: seed, hashes },
                3 | 4 => Scope::AsRequested { count, same_set: scope == 3 },
                _ => return Digest { scope: Scope::UnknownSet, ..Digest::default() },
            };

            let is_complete = scope.is_complete();
            let mut digest = Digest { scope, ..Digest::default() };
            let heartbeats = &mut digest.heartbeats;

            for (position, (_, fields)) in (0_u32..).zip(members) {
                let MemberFields { cell, heartbeat, age, version, progress, flags } = fields;
                if is_complete {
                    heartbeats.cells.push(cell);
                } else {
                    if flags & IN_NEWER != 0 && matches!(cell, Cell::Live { .. }) {
                        heartbeats.newer.push((position, cell));
                    }
                    if flags & IN_HEARTBEATS != 0 {
                        heartbeats.listed.push(Heartbeat { position, heartbeat, age });
                    }
                }
                if flags & IN_VERSIONS != 0 {
                    digest.versions.listed.push(LogState {
                        position,
                        version,
                        progress: progress.map(Box::new),
                    });
                }
            }

            if heartbeats.cells.contains(&Cell::NotAlive) {
                heartbeats.not_alive = n;
            }
            if is_complete {
                digest.versions.hashes = vec![7; heartbeats.cells.len().div_ceil(BUCKET)];
            }
            digest
        },
    )
}

fn header() -> impl Strategy<Value = Header<'static>> {
    let proof = (vec(any::<u8>(), 0..40), head())
        .prop_map(|(bytes, head)| Proof { credential: bytes.into(), head: Cow::Owned(head) });
    let report = (incarnation(), number(), option::of(age()), number(), option::of(proof))
        .prop_map(|(incarnation, heartbeat, age, version, proof)| SelfReport {
            incarnation,
            heartbeat,
            age,
            version,
            proof,
        });

    let sender = (node_id(), incarnation(), number(), age(), number()).prop_map(
        |(node_id, incarnation, heartbeat, age, version)| SenderEntry {
            node_id,
            incarnation,
            place: None,
            heartbeat,
            age,
            version,
        },
    );

    let your_addr =
        option::of(any::<SocketAddr>().prop_map(|addr| SocketAddr::new(addr.ip(), addr.port())));

    (any::<[u64; 3]>(), sender, any::<bool>(), your_addr, option::of(report)).prop_map(
        |([cluster_id_hash, nonce, echo], sender, observer, your_addr, about_you)| Header {
            cluster_id_hash,
            nonce,
            echo,
            versions: VersionRange::BUILD,
            gossip_interval: INTERVAL,
            sender,
            observer,
            your_addr,
            about_you,
        },
    )
}

fn gossip() -> impl Strategy<Value = Gossip<'static>> {
    let part = (prop_oneof![Just(0), any::<u32>()], any::<bool>(), any::<bool>())
        .prop_map(|(index, last, more)| Part { index, last, more });
    (any::<bool>(), part, option::of(digest()), vec(delta(), 0..4), any::<u64>()).prop_map(
        |(is_reply, part, have, give, wants)| Gossip { is_reply, part, have, give, wants },
    )
}

fn message() -> impl Strategy<Value = Message<'static>> {
    let content = prop_oneof![
        9 => gossip().prop_map(Content::Gossip),
        1 => Just(Content::Rejected { reason: Rejection::TooManyNodes }),
    ];

    (header(), content, option::of(any::<u32>())).prop_map(|(mut header, content, place)| {
        // In a reply, the sender's place in the member set may replace its identity.
        if matches!(&content, Content::Gossip(gossip) if gossip.is_reply) && place.is_some() {
            header.sender.place = place;
            header.sender.node_id = "".into();
            header.sender.incarnation = Incarnation::default();
        }
        Message { header, content }
    })
}

/// In a message, a log's version may take a single byte, and a list has one for every member.
#[test]
fn the_version_of_a_log_takes_little_memory() {
    assert!(size_of::<LogState>() <= 24);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn what_is_written_is_read(message in message()) {
        for options in [EncodeOptions::default(), EncodeOptions::plain()] {
            let bytes = message.encode_with(&options);
            let read = Message::decode(&bytes, &DecodeLimits::new(1 << 24));
            prop_assert_eq!(read.as_ref(), Ok(&message));
        }
    }

    #[test]
    fn a_packet_keeps_its_bytes_through_serde(message in message()) {
        let bytes = message.encode();
        let packet = Packet::decode(&bytes, &DecodeLimits::default()).unwrap();
        let json = serde_json::to_string(&packet).unwrap();
        prop_assert_eq!(&serde_json::from_str::<Packet<'_>>(&json).unwrap().encode(), &bytes);
        let binary = postcard::to_vec(&packet).unwrap();
        prop_assert_eq!(&postcard::from_bytes::<Packet<'_>>(&binary).unwrap().encode(), &bytes);
    }

    #[test]
    fn nothing_takes_more_room_than_was_planned_for_it(message in message()) {
        let Content::Gossip(gossip) = &message.content else { return Ok(()) };
        let mut planned = size::message_overhead(&message.header);

        if let Some(have) = &gossip.have {
            let (start, end) = match &have.scope {
                Scope::Range { start, end, .. } => (start.len(), end.as_ref().map_or(0, |id| id.len())),
                _ => (0, 0),
            };
            planned += if have.scope.is_complete() {
                let by_hashes = matches!(have.scope, Scope::Range { .. });
                let cells = have.heartbeats.cells.iter().map(size::cell).sum();
                size::digest_overhead(start, end)
                    + size::members(have.scope.count(), cells, by_hashes)
                    + have.versions.listed.iter().map(size::log_state).sum::<usize>()
            } else {
                size::digest(have)
            };
        }

        for delta in &gossip.give {
            planned += size::delta_header(delta);
            let mut before = delta.from;
            for version in &delta.kept {
                planned += size::varint(version - before);
                before = *version;
            }

            before = delta.from;
            for entry in &delta.entries {
                planned += size::delta_entry(entry.key.len(), &entry.op, entry.version - before);
                before = entry.version;
            }
        }

        let len = message.encode_with(&EncodeOptions::plain()).len();
        prop_assert!(len <= planned, "{} of {} bytes", len, planned);
    }

    #[test]
    fn no_bytes_make_the_decoder_panic(
        message in message(),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..5),
    ) {
        let mut bytes = message.encode_with(&EncodeOptions::plain());
        for (index, byte) in changes {
            let index = index.index(bytes.len());
            bytes[index] = byte;
        }

        if let Ok(read) = Message::decode(&bytes, &DecodeLimits::default()) {
            let again = read.encode_with(&EncodeOptions::plain());
            let again = Message::decode(&again, &DecodeLimits::default());
            prop_assert_eq!(again.as_ref(), Ok(&read));
        }
    }
}
