//! The transfer of a member's log: who sends it, who is next, and how far it has come (rules T2, T3
//! and T6).
//!
//! ```text
//!                                  ┌── the source fails, or its turn ends: the next one continues
//!         offer, or first part     ▼                            │
//! (none) ─────────────────────► Offered ──────────────────► Delivering ──────────────────► (none)
//!    ▲                             ▲    a pull brings a part    │        the root matches
//!    │                       offer │                            │
//!    └───────────────────────── Orphaned ◄──────────────────────┘
//!        nobody continues                   no source is left
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;
use crate::log::{Head, Pieces};
use crate::path::Peer;
use crate::time::Timestamp;
use crate::tuning::{FIRST_TURN, LONGEST_BUSY, ORPHAN, STALL};

/// Maximum number of peers that wait for their turn.
const MAX_SOURCES: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// No pull of this turn has brought anything.
    Offered,
    /// The last pulled part arrived at this time.
    Delivering(Timestamp),
    /// Digests ask every peer for the rest.
    Orphaned,
}

/// A peer that has a later state of the log.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) peer: Peer,
    /// The version that it claims to have.
    pub(crate) version: u64,
}

/// Who has sent the parts so far.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Senders {
    None,
    One(NodeId),
    Several,
}

/// A later state of a log that is on its way.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    state: State,
    /// The present source, then those that have not had a turn, then the one whose turn was longest
    /// ago.
    sources: VecDeque<Source>,
    senders: Senders,
    pub(crate) pieces: Pieces,
    /// The newest signed head of the log.
    pub(crate) head: Head,
    interval: Duration,
    begun_at: Timestamp,
    turn_began_at: Timestamp,
    /// When a part last arrived, or the log last had to wait behind others.
    active_at: Timestamp,
    /// The bytes that have arrived, and the most that there were at any time.
    bytes: usize,
    most_bytes: usize,
    /// When that number last grew, or the log last had to wait behind others.
    progressed_at: Timestamp,
    /// Since when sources have only been busy.
    busy_since: Option<Timestamp>,
    /// A notice has reported the present stall.
    pub(crate) is_reported: bool,
}

impl Transfer {
    pub(crate) fn new(interval: Duration, now: Timestamp) -> Transfer {
        Transfer {
            state: State::Orphaned,
            sources: VecDeque::new(),
            senders: Senders::None,
            pieces: Pieces::default(),
            head: Head::default(),
            interval,
            begun_at: now,
            turn_began_at: now,
            active_at: now,
            bytes: 0,
            most_bytes: 0,
            progressed_at: now,
            busy_since: None,
            is_reported: false,
        }
    }

    pub(crate) fn source(&self) -> Option<&Peer> {
        self.sources().next()
    }

    /// The present source, and those that wait for their turn.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &Peer> {
        self.sources.iter().map(|source| &source.peer)
    }

    pub(crate) fn is_from(&self, peer: &str) -> bool {
        self.source().is_some_and(|source| *source.node_id == *peer)
    }

    /// Whether to collect a part from this peer.
    pub(crate) fn accepts(&self, peer: &str) -> bool {
        self.state == State::Orphaned || self.is_from(peer)
    }

    /// Adds a peer that has a later state, or updates what is known of it.
    pub(crate) fn add_source(&mut self, source: Source, now: Timestamp) {
        let node_id = &source.peer.node_id;
        if let Some(known) = self.sources.iter_mut().find(|known| known.peer.node_id == *node_id) {
            *known = Source { version: known.version.max(source.version), ..source };
        } else if self.sources.is_empty() {
            self.sources.push_back(source);
            self.begin_turn(now);
        } else {
            self.sources.truncate(MAX_SOURCES);
            self.sources.insert(1, source);
        }
    }

    /// Removes the peers that have nothing to send.
    pub(crate) fn remove_sources(&mut self, is_useless: impl Fn(&Source) -> bool, now: Timestamp) {
        let ends_turn = self.sources.front().is_some_and(&is_useless);
        self.sources.retain(|source| !is_useless(source));
        if ends_turn {
            self.begin_turn(now);
        }
    }

    /// Between two pulls: passes the turn to the next peer that `is_ready`, if the turn is over, or
    /// if the source `has_failed` for a part of it.
    ///
    /// A slow link and a trickling liar look alike, so every turn ends. It lasts as long as all
    /// before it, so that one of them is long enough for an honest peer to send the whole log.
    pub(crate) fn choose_source(
        &mut self,
        has_failed: bool,
        is_ready: impl Fn(&Peer) -> bool,
        now: Timestamp,
    ) {
        let turn = self.turn_began_at.since(self.begun_at).max(FIRST_TURN.of(self.interval));
        let grace = (turn / 4).min(ORPHAN.of(self.interval));
        let is_idle = !matches!(self.state, State::Delivering(at) if now.since(at) < grace);
        let is_over = now.since(self.turn_began_at) >= turn || has_failed && is_idle;
        let next = self.sources().skip(1).position(is_ready);
        if let Some(next) = next.filter(|_| is_over) {
            self.sources.rotate_left(next + 1);
            self.begin_turn(now);
        }
    }

    fn begin_turn(&mut self, now: Timestamp) {
        self.turn_began_at = now;
        self.state = if self.sources.is_empty() { State::Orphaned } else { State::Offered };
    }

    /// A part or piece has been collected, and now so many bytes are there.
    pub(crate) fn record_part(
        &mut self,
        peer: &NodeId,
        is_pulled: bool,
        bytes: usize,
        now: Timestamp,
    ) {
        if self.has_parts_of_others(peer) {
            self.senders = Senders::Several;
        } else {
            self.senders = Senders::One(peer.clone());
        }
        if is_pulled && self.is_from(peer) {
            self.state = State::Delivering(now);
        }
        (self.bytes, self.active_at) = (bytes, now);
        // What arrives again after a restart is no progress: a liar can cause restarts for ever.
        if bytes > self.most_bytes {
            (self.most_bytes, self.progressed_at, self.busy_since) = (bytes, now, None);
        }
    }

    /// The source says that it serves other readers first.
    pub(crate) fn record_busy(&mut self, now: Timestamp) {
        self.active_at = now;
        if now.since(*self.busy_since.get_or_insert(now)) < LONGEST_BUSY.of(self.interval) {
            self.record_wait(now);
        }
    }

    /// The source is there, but other logs come first.
    pub(crate) fn record_wait(&mut self, now: Timestamp) {
        self.active_at = now;
        if self.bytes == self.most_bytes {
            self.progressed_at = now;
        }
    }

    /// Whether a peer other than this one has sent any of the parts.
    pub(crate) fn has_parts_of_others(&self, peer: &NodeId) -> bool {
        match &self.senders {
            Senders::None => false,
            Senders::One(sender) => sender != peer,
            Senders::Several => true,
        }
    }

    /// The parts do not match their head. If the source has sent them all, the next peer follows.
    /// Otherwise the source begins again, on its own.
    pub(crate) fn record_mismatch(&mut self, source: &NodeId, now: Timestamp) {
        if !self.has_parts_of_others(source) && self.is_from(source) {
            self.sources.rotate_left(1);
        }
        self.begin_turn(now);
    }

    /// The fetch has been dropped.
    pub(crate) fn drop_parts(&mut self) {
        (self.senders, self.pieces) = (Senders::None, Pieces::default());
    }

    /// The parts have become the copy. What follows belongs to a later state.
    pub(crate) fn record_state(&mut self, now: Timestamp) {
        if self.pieces.bytes() == 0 {
            self.senders = Senders::None;
        }
        (self.begun_at, self.bytes, self.most_bytes) = (now, 0, 0);
        self.record_wait(now);
    }

    /// Whether nobody continues. Parts are kept for as long as they took to arrive.
    pub(crate) fn is_abandoned(&self, now: Timestamp) -> bool {
        let least = if self.state == State::Orphaned { ORPHAN } else { STALL };
        now.since(self.active_at) > self.active_at.since(self.begun_at).max(least.of(self.interval))
    }

    /// The time since the last progress.
    pub(crate) fn idle_for(&self, now: Timestamp) -> Duration {
        now.since(self.progressed_at)
    }
}

/// The state of another node that is on its way to this one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TransferStatus {
    /// Whose state it is. Snapshots lack a new node until its first state is complete.
    pub owner: NodeId,
    /// The peer that sends it; `None` while this node looks for another one.
    pub source: Option<NodeId>,
    /// The bytes so far: keys, values, and 64 for each entry.
    pub received_bytes: u64,
    /// The bytes in all, as far as they are known: a value that replaces another counts when it
    /// begins to arrive.
    pub total_bytes: u64,
    /// The time since the last progress. To wait behind other transfers counts as progress.
    pub idle: Duration,
    /// There has been no progress for ten gossip intervals.
    pub is_stalled: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_source_counts_as_progress_only_for_a_while() {
        let second = Duration::from_secs(1);
        let at = |seconds: u32| Timestamp::ZERO + second * seconds;
        let mut transfer = Transfer::new(second, at(0));
        (0..=100).for_each(|seconds| transfer.record_busy(at(seconds)));
        assert_eq!(transfer.idle_for(at(100)), Duration::ZERO);
        (101..=200).for_each(|seconds| transfer.record_busy(at(seconds)));
        assert!(transfer.idle_for(at(200)) > STALL.of(second));
        transfer.record_part(&"source".into(), true, 1, at(200));
        transfer.record_busy(at(201));
        assert_eq!(transfer.idle_for(at(201)), Duration::ZERO);
    }
}
