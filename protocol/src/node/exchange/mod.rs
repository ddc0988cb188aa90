//! Tracks this node's outstanding requests and their replies (rules P1 and P4).
//!
//! An *exchange* consists of a request, a reply and an optional follow-up. A request is identified
//! by a random *nonce*, and specifies a *window*: the number of bytes that it accepts. The reply
//! may be a *train* of several messages (*parts*). If the peer has more than fits, this node sends
//! a *continuation*, whose window follows the *pace* that the peer's link has sustained so far.

pub(super) mod draft;
pub(super) mod incompatible;
pub(super) mod negotiation;
mod pending;
pub(super) mod reach;
pub(super) mod requests;
pub(super) mod respond;
pub(super) mod send;
pub(super) mod tokens;
mod train;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::digest::Layout;
use crate::id::NodeId;
use crate::limits::Limits;
use crate::members::smooth;
use crate::message::Part;
use crate::path::{Target, ValidatedPeer};
use crate::time::Timestamp;
use crate::transfers::{Pace, Settings};
use crate::tuning::{INITIAL_ROUND_TRIP, MIN_REPLY_TIMEOUT, MIN_WINDOW, REQUEST_LIFETIME};

use pending::Table;
pub(crate) use pending::{Pending, Purpose, RequestOptions};

/// The window of an ordinary gossip request, in bytes.
///
/// It is small because several peers may reply concurrently with the same changes. The rest follows
/// in trains.
const GOSSIP_WINDOW: usize = 16 << 10;

/// The maximum number of retries, for the kinds of request that are retried at all.
///
/// Retries get gossip through heavy loss, but are wasted on a dead peer, and the next round sends a
/// new request anyway.
const MAX_RETRIES: u8 = 3;

/// The maximum number of peers with an outstanding continuation.
///
/// More peers would send the same logs. With only one, an endless reply would block all others.
const MAX_CONTINUING_PEERS: usize = 2;

/// What to do after a part of a reply has arrived, or the wait for one has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Nothing,
    /// Retry the request, because there was no reply.
    Repeat,
    /// Send a continuation, because the reply was useful and the peer has more.
    Continue,
}

/// Open requests, and ended ones whose late replies are still accepted.
#[derive(Clone, Debug)]
pub(crate) struct Exchanges {
    table: Table,
    /// The maximum size of `table`, which is at least 1.
    max_pending: usize,
    settings: Settings,
    /// The smoothed round-trip time over all peers; `None` before the first reply. Used for peers
    /// that have not been measured.
    cluster_round_trip: Option<Duration>,
    /// The pace of each peer that has recently been asked for a train.
    paces: BTreeMap<NodeId, Pace>,
}

impl Exchanges {
    pub(crate) fn new(limits: &Limits, settings: Settings) -> Exchanges {
        Exchanges {
            table: Table::default(),
            max_pending: limits.max_pending_exchanges.max(1),
            settings,
            cluster_round_trip: None,
            paces: BTreeMap::new(),
        }
    }

    /// Returns the window of an ordinary request, in bytes.
    ///
    /// It is small while a continuation is outstanding, so that the same logs do not arrive twice.
    pub(crate) fn gossip_window(&self) -> usize {
        // Every continuation has a pace, so the table rarely needs to be scanned.
        let has_continuation = !self.paces.is_empty()
            && self.table.open().any(|(_, pending)| pending.is_continuation());
        let window = if has_continuation { MIN_WINDOW / 2 } else { GOSSIP_WINDOW };
        window.min(self.settings.max_train)
    }

    /// Returns whether a request to this target has no reply yet.
    ///
    /// Requests that are repeated on a timer do not count.
    pub(crate) fn awaits(&self, target: &Target) -> bool {
        self.table.open().any(|(_, pending)| {
            pending.waits_without_timer()
                && pending.target.node_id == target.node_id
                && (target.node_id.is_some() || pending.target.addrs == target.addrs)
        })
    }

    /// Returns the window for a peer's next train, in bytes, and starts tracking its pace.
    pub(crate) fn train_window(
        &mut self,
        peer: &NodeId,
        round_trip: Option<Duration>,
        now: Timestamp,
    ) -> usize {
        let pace = self.paces.entry(peer.clone()).or_insert_with(|| Pace::new(round_trip, now));
        pace.used_at = now;
        pace.window.min(self.settings.max_train)
    }

    /// Returns whether a peer may be sent a continuation for the range that begins at `start`.
    ///
    /// If one is already outstanding, it is marked so that the next one follows its reply.
    pub(crate) fn admit_continuation(&mut self, peer: &NodeId, start: &str) -> bool {
        let mut others = Vec::new();
        for pending in self.table.open_mut().filter(|pending| pending.is_continuation()) {
            match &pending.target.node_id {
                Some(other) if other != peer && !others.contains(&other) => others.push(other),
                Some(same) if same == peer && pending.start == start => {
                    pending.has_newer_logs = true;
                    return false;
                }
                _ => {}
            }
        }
        others.len() < MAX_CONTINUING_PEERS
    }

    /// Returns the number of stored requests, including ended ones.
    pub(crate) fn pending_len(&self) -> usize {
        self.table.len()
    }

    /// Stores a new request, and evicts an old one if the table is full.
    pub(crate) fn open(&mut self, nonce: u64, pending: Pending) {
        while self.table.len() >= self.max_pending {
            self.table.forget_one();
        }
        self.table.insert(nonce, pending);
    }

    /// Returns a request, even if it has ended.
    pub(crate) fn get(&self, nonce: u64) -> Option<&Pending> {
        self.table.get(nonce)
    }

    /// Returns a request if it is open, and no part of its reply has arrived.
    pub(crate) fn get_without_reply(&self, nonce: u64) -> Option<&Pending> {
        self.table.get_open(nonce).filter(|pending| pending.has_no_reply())
    }

    /// Takes the members that a request covered. Only the first part of its reply needs them.
    pub(crate) fn take_layout(&mut self, nonce: u64) -> Option<Layout> {
        self.table.get_mut(nonce)?.layout.take()
    }

    /// Ends a request without a retry or a continuation.
    pub(crate) fn finish(&mut self, nonce: u64, now: Timestamp) {
        self.table.end(nonce, now);
    }

    /// Records a part of a reply. `progressed` indicates that a continuation would be worthwhile.
    pub(crate) fn record(
        &mut self,
        nonce: u64,
        peer: ValidatedPeer,
        part: Part,
        progressed: bool,
        now: Timestamp,
    ) -> Next {
        let Some(pending) = self.table.get_open_mut(nonce) else { return Next::Nothing };
        if pending.has_no_reply() {
            let sample = now.since(pending.reply.started);
            match pending.paced_peer().and_then(|peer| self.paces.get_mut(peer)) {
                Some(pace) => pace.record_first_part(sample),
                None => self.cluster_round_trip = Some(smooth(self.cluster_round_trip, sample)),
            }
        }

        pending.responder = Some(peer);
        pending.reply.record(part, 0, progressed, now);
        // Missing parts may only be reordered, so they are awaited until `due`.
        if pending.reply.is_complete() { self.conclude(nonce, now) } else { Next::Nothing }
    }

    /// Ends a request whose reply is complete or timed out, updates the pace, and decides what
    /// next.
    fn conclude(&mut self, nonce: u64, now: Timestamp) -> Next {
        let Some(pending) = self.table.end(nonce, now) else { return Next::Nothing };
        let reply = &pending.reply;
        if let Some(pace) = pending.paced_peer().and_then(|peer| self.paces.get_mut(peer)) {
            pace.used_at = now;
            pace.record_train(reply, pending.options.window.bytes(), &self.settings);
        }

        match pending.purpose {
            Purpose::More { attempt } | Purpose::Urgent { attempt } if pending.has_no_reply() => {
                if attempt < MAX_RETRIES {
                    Next::Repeat
                } else {
                    Next::Nothing
                }
            }
            _ if (reply.progressed || pending.has_newer_logs) && !reply.is_exhaustive() => {
                Next::Continue
            }
            _ => Next::Nothing,
        }
    }

    /// Returns the `known` round-trip time to a peer, or else the average over all peers.
    pub(crate) fn round_trip_to(&self, known: Option<Duration>) -> Duration {
        known.or(self.cluster_round_trip).unwrap_or(INITIAL_ROUND_TRIP)
    }

    /// Returns the deadline for the reply to a request, or for its next part.
    fn due(&self, pending: &Pending) -> Timestamp {
        if pending.waits_without_timer() {
            return Timestamp::MAX;
        }

        let round_trip = self.round_trip_to(pending.round_trip);
        if let Purpose::Urgent { attempt } = pending.purpose
            && pending.has_no_reply()
        {
            let backoff = 2 << attempt.saturating_sub(1);
            let timeout = (round_trip * 2).max(MIN_REPLY_TIMEOUT) * backoff;
            return pending.reply.started + timeout;
        }

        let pace = pending.paced_peer().and_then(|peer| self.paces.get(peer));
        let last_train_time = pace.map_or(Duration::ZERO, |pace| pace.last_train_time);
        self.settings.train_deadline(
            &pending.reply,
            pending.options.window.bytes(),
            round_trip,
            last_train_time,
        )
    }

    /// Returns the deadline of a request, or [`Timestamp::MAX`] if it has none.
    pub(crate) fn due_of(&self, nonce: u64) -> Timestamp {
        self.table.get_open(nonce).map_or(Timestamp::MAX, |pending| self.due(pending))
    }

    /// Returns when to call [`Exchanges::take_due`] next. This visits all open requests.
    pub(crate) fn next_due(&self) -> Timestamp {
        self.table.open().map(|(_, pending)| self.due(pending)).min().unwrap_or(Timestamp::MAX)
    }

    /// Ends the requests that have timed out, and returns the nonce and next action of each.
    ///
    /// Late replies are still used, because discarding them would add to the load of a busy node.
    pub(crate) fn take_due(&mut self, now: Timestamp) -> Vec<(u64, Next)> {
        let due = self.table.open().filter(|(_, pending)| self.due(pending) <= now);
        let due: Vec<u64> = due.map(|(nonce, _)| nonce).collect();
        due.into_iter().map(|nonce| (nonce, self.conclude(nonce, now))).collect()
    }

    /// Forgets old requests and paces. Called in each round.
    pub(crate) fn forget_old(&mut self, now: Timestamp) {
        let cutoff = now - REQUEST_LIFETIME.of(self.settings.interval);
        self.table.forget_until(cutoff);
        self.paces.retain(|peer, pace| {
            pace.used_at > cutoff
                || self.table.open().any(|(_, pending)| pending.paced_peer() == Some(peer))
        });
    }
}

#[cfg(test)]
mod tests;
