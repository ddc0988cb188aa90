//! Messages of every kind and with every field, for the golden vectors.

use std::borrow::Cow;
use std::time::Duration;

use chitchat_protocol::digest::{Cell, Digest, Heartbeat, Heartbeats, LogState, Scope, Versions};
use chitchat_protocol::message::{
    Content, Gossip, Header, Message, Part, Proof, Rejection, SelfReport, SenderEntry,
};
use chitchat_protocol::wire::{VersionRange, cluster_id_hash};
use chitchat_protocol::{DeltaEntry, DeltaOp, Head, Incarnation, Lease, LogDelta, Progress};

pub(super) struct Sample {
    pub(super) name: &'static str,
    /// Describes the example.
    pub(super) says: &'static str,
    pub(super) message: Message<'static>,
    pub(super) compress: bool,
}

fn incarnation(boot: u64) -> Incarnation {
    Incarnation { generation_id: 1_760_000_000_000 + boot % 10, boot }
}

fn header() -> Header<'static> {
    Header {
        cluster_id_hash: cluster_id_hash("golden"),
        nonce: 0x1122_3344_5566_7788,
        echo: 0,
        versions: VersionRange::new(2, 2).unwrap(),
        gossip_interval: Duration::from_millis(500),
        sender: SenderEntry {
            node_id: "node-1".into(),
            incarnation: Incarnation {
                generation_id: 1_760_000_000_000,
                boot: 0x0123_4567_89AB_CDEF,
            },
            place: None,
            heartbeat: 42,
            age: Duration::from_millis(150),
            version: 300,
        },
        observer: false,
        your_addr: None,
        about_you: None,
    }
}

fn heartbeat(position: u32, heartbeat: u64, tenths: Option<u32>) -> Heartbeat {
    let age = tenths.map(|tenths| Duration::from_millis(50) * tenths);
    Heartbeat { position, heartbeat, age }
}

fn head(version: u64, signed: bool) -> Head {
    Head {
        version,
        watermark: 3,
        credential_version: if signed { 1 } else { 0 },
        entries: 4,
        bytes: 700,
        root: std::array::from_fn(|index| u8::try_from(index).unwrap()),
        signature: signed.then(|| std::array::from_fn(|index| u8::try_from(index + 64).unwrap())),
    }
}

fn set(
    version: u64,
    key: &'static str,
    value: &'static str,
    lease: Option<Lease>,
) -> DeltaEntry<'static> {
    DeltaEntry { key: key.into(), version, op: DeltaOp::Set { value: value.into(), lease } }
}

/// A part of the log of `node-2`.
pub(super) fn delta() -> LogDelta<'static> {
    LogDelta {
        node_id: "node-2".into(),
        incarnation: incarnation(2),
        heartbeat: 1_000,
        age: Some(Duration::from_millis(600)),
        credential: None,
        head: head(9, false),
        from: 5,
        to: 9,
        kept: Vec::new(),
        entries: vec![
            set(6, "role", "indexer", None),
            DeltaEntry { key: "split:7".into(), version: 7, op: DeltaOp::Delete },
            set(9, "lock", "held \u{1F512}", Some(Lease { ttl_ms: 30_000, left_ms: 12_345 })),
        ],
    }
}

/// A request of `node-1` about a set of three members.
pub(super) fn request() -> Message<'static> {
    let have = Digest {
        scope: Scope::Set { fingerprint: 0xFEDC_BA98_7654_3210, first: 0, count: 3 },
        heartbeats: Heartbeats {
            cells: vec![
                Cell::Live { heartbeat: 2, age: 3 },
                Cell::Live { heartbeat: 1, age: 14 },
                Cell::NotAlive,
            ],
            not_alive: 0x5167_89AB,
            ..Heartbeats::default()
        },
        versions: Versions {
            hashes: vec![0xBEEF],
            listed: vec![LogState { position: 1, version: 128, progress: None }],
        },
    };
    let gossip = Gossip { have: Some(have), wants: 65_536, ..Gossip::default() };
    Message { header: header(), content: Content::Gossip(gossip) }
}

fn with(name: &'static str, says: &'static str, gossip: Gossip<'static>) -> Sample {
    let message = Message { header: header(), content: Content::Gossip(gossip) };
    Sample { name, says, message, compress: false }
}

pub(super) fn all() -> Vec<Sample> {
    let progress = |early| Some(Box::new(Progress { to: 40, max_watermark: 90, head: 90, early }));
    let range = Digest {
        scope: Scope::Range {
            start: "a".into(),
            end: Some("node-9".into()),
            hashes: vec![0x1234_5678, 1],
        },
        heartbeats: Heartbeats {
            cells: vec![Cell::Live { heartbeat: 3, age: 29 }, Cell::Live { heartbeat: 0, age: 0 }],
            ..Heartbeats::default()
        },
        versions: Versions {
            hashes: vec![1],
            listed: vec![
                LogState { position: 0, version: 0, progress: progress(None) },
                LogState { position: 1, version: 30, progress: progress(Some((50, 60))) },
            ],
        },
    };
    let some = Digest {
        scope: Scope::Hashes { nonce: 7, hashes: vec![5, 6] },
        heartbeats: Heartbeats { listed: vec![heartbeat(1, 9, None)], ..Heartbeats::default() },
        versions: Versions {
            hashes: Vec::new(),
            listed: (0..2)
                .map(|position| LogState { position, version: 8, progress: None })
                .collect(),
        },
    };
    let answer = Digest {
        scope: Scope::AsRequested { count: 9, same_set: true },
        heartbeats: Heartbeats {
            newer: vec![
                (0, Cell::Live { heartbeat: 1, age: 2 }),
                (8, Cell::Live { heartbeat: 3, age: 4 }),
            ],
            listed: vec![heartbeat(2, 77, Some(0))],
            ..Heartbeats::default()
        },
        versions: Versions {
            hashes: Vec::new(),
            listed: vec![LogState { position: 4, version: 2, progress: None }],
        },
    };
    let request_of = |have| Gossip { have: Some(have), wants: 1, ..Gossip::default() };
    let reply_of = |have| Gossip { is_reply: true, have: Some(have), ..Gossip::default() };
    let mut positioned = with(
        "reply",
        "the responder knows later heartbeats, and lacks something; a position says who it is",
        Gossip { wants: 5, ..reply_of(answer) },
    );
    positioned.message.header.echo = 0x1122_3344_5566_7788;
    let sender = &mut positioned.message.header.sender;
    (sender.place, sender.node_id, sender.incarnation) =
        (Some(2), Cow::Borrowed(""), Incarnation::default());

    let whole = LogDelta {
        credential: Some(vec![0xC0, 0xFF, 0xEE].into()),
        head: head(9, true),
        kept: vec![6, 8],
        entries: vec![set(9, "\0status", "left", None)],
        age: None,
        ..delta()
    };
    let part = Part { index: 2, last: false, more: true };
    let train = Gossip { is_reply: true, part, give: vec![delta(), whole], ..Gossip::default() };

    let mut full = with("header", "a header with everything", Gossip::default());
    let proof = Proof { credential: vec![1, 2].into(), head: Cow::Owned(head(12, true)) };
    full.message.header.observer = true;
    full.message.header.your_addr = Some("[2001:db8::7]:7280".parse().unwrap());
    full.message.header.about_you = Some(SelfReport {
        incarnation: incarnation(3),
        heartbeat: 5,
        age: Some(Duration::from_millis(50)),
        version: 12,
        proof: Some(proof),
    });

    let mut rejected = with("rejected", "too many nodes", Gossip::default());
    rejected.message.content = Content::Rejected { reason: Rejection::TooManyNodes };
    rejected.message.header.your_addr = Some("192.0.2.7:80".parse().unwrap());

    let mut long = delta();
    long.entries = (6..10)
        .map(|version| {
            let value = "the same again and again, ".repeat(8).into();
            let key = format!("long:{version}").into();
            DeltaEntry { key, version, op: DeltaOp::Set { value, lease: None } }
        })
        .collect();
    let mut compressed =
        with("compressed", "a body that compression makes shorter", push(vec![long]));
    compressed.compress = true;

    let first = Sample {
        name: "request",
        says: "what the sender holds of all members, and how much it takes in reply",
        message: request(),
        compress: false,
    };
    vec![
        first,
        with(
            "request_range",
            "members of a range by hashes, and two logs on their way",
            request_of(range),
        ),
        with("request_some", "two members, and the versions of all of them", request_of(some)),
        positioned,
        with(
            "reply_unknown_set",
            "the responder does not know the set",
            reply_of(Digest { scope: Scope::UnknownSet, ..Digest::default() }),
        ),
        with("reply_train", "the third part of a reply, with two deltas", train),
        with("push", "what the recipient may lack", push(vec![delta()])),
        full,
        rejected,
        compressed,
    ]
}

fn push(give: Vec<LogDelta<'static>>) -> Gossip<'static> {
    Gossip { give, ..Gossip::default() }
}
