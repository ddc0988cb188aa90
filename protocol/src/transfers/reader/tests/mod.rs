//! A reader that gets hand-made deltas from its peers.

mod deltas;
mod leavers;
mod pulls;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::config::Config;
use crate::digest::MemberHasher;
use crate::id::Incarnation;
use crate::limits::{Limits, LinkLimits};
use crate::liveness::Liveness;
use crate::log::{DeltaEntry, DeltaOp, Head, LogDelta};
use crate::message::Token;
use crate::path::Path;
use crate::salt::salted;
use crate::wire::{Piece, VersionRange};

const MS: Duration = Duration::from_millis(1);
const INTERVAL: Duration = Duration::from_millis(500);
const INCARNATION: Incarnation = Incarnation { generation_id: 1, boot: 1 };
const MEMBERS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "owner"];

struct Fixture {
    reader: Reader,
    members: Members,
    limits: Limits,
    now: Timestamp,
}

impl Fixture {
    fn new() -> Fixture {
        let now = Timestamp::ZERO;
        let liveness = Liveness::new(&Config::lan("cluster", "reader"), now);
        let mut members = Members::new(MemberHasher::new(1, u64::MAX));
        for id in MEMBERS {
            members.insert(id.into(), liveness.new_member(INCARNATION, 1, Duration::ZERO, now));
        }

        let limits = Limits::default();
        let link = LinkLimits::default().with_max_peers(Some(12));
        let reader = Reader::new(Settings::new(&limits, link, INTERVAL), "reader");
        Fixture { reader, members, limits, now }
    }

    /// Delivers a delta in the reply to a pull.
    fn deliver(&mut self, sender: &str, delta: &LogDelta<'_>) -> Collected {
        self.collect(sender, delta, None)
    }

    /// Delivers the first piece of a value that is twice as large as the one in `delta`.
    fn deliver_piece(&mut self, sender: &str, delta: &LogDelta<'_>) -> Collected {
        self.collect(sender, delta, Some(Piece { offset: 0, total: 2 * VALUE_LEN }))
    }

    fn offer(&mut self, sender: &str, state: &LogDelta<'static>) {
        self.deliver(sender, &LogDelta { to: 0, entries: Vec::new(), ..state.clone() });
    }

    fn collect(&mut self, sender: &str, delta: &LogDelta<'_>, piece: Option<Piece>) -> Collected {
        let arrival = Arrival {
            peer: sender,
            piece,
            in_exchange: true,
            is_pulled: true,
            is_validated: true,
            now: self.now,
        };
        self.reader.collect(&mut self.members, delta, arrival, || peer(sender), &self.limits)
    }

    fn poll(&mut self) -> Vec<Pull> {
        let rng = &mut StdRng::seed_from_u64(salted(self.now.as_micros().unsigned_abs()));
        self.reader.poll(&mut self.members, |_, _| Timestamp::MIN, MS, rng, self.now)
    }

    fn transfer(&self, owner: &str) -> &Transfer {
        self.members.transfer(owner).unwrap()
    }

    /// Returns the source of an owner's log, followed by its fallbacks.
    fn providers(&self, owner: &str) -> Vec<&str> {
        self.transfer(owner).provider_peers().map(|peer| peer.node_id.as_str()).collect()
    }
}

fn peer(node_id: &str) -> ValidatedPeer {
    let path = Path { remote: ([192, 0, 2, 1], 7_280).into(), handle: 0 };
    ValidatedPeer {
        node_id: node_id.into(),
        path,
        token: Token::NONE,
        versions: VersionRange::BUILD,
    }
}

const VALUE_LEN: usize = 1_000;

/// Returns the entire state of a log with this many values of [`VALUE_LEN`] bytes.
fn state(owner: &'static str, version: u64) -> LogDelta<'static> {
    let entry = |version: u64| DeltaEntry {
        key: version.to_string().into(),
        version,
        op: DeltaOp::Set { value: "x".repeat(VALUE_LEN).into(), lease: None },
    };
    let entries: Vec<_> = (1..=version).map(entry).collect();

    LogDelta {
        node_id: owner.into(),
        incarnation: INCARNATION,
        heartbeat: 1,
        age: None,
        credential: None,
        head: Head::of_state(version, &entries),
        from: 0,
        to: version,
        kept: Vec::new(),
        entries,
    }
}

/// Returns the part of a state that has only the entry of this version.
fn part(state: &LogDelta<'static>, version: u64) -> LogDelta<'static> {
    let entries = vec![state.entries[version as usize - 1].clone()];
    LogDelta { from: version - 1, to: version, entries, ..state.clone() }
}
