//! Tracks the requests that this node has sent, so that replies can be matched to them.
//!
//! An *exchange* starts with a request that carries a random *nonce* and a *digest*, a summary of
//! the versions that this node has of each member's key-value *log*. The reply echoes the nonce,
//! and may consist of several messages (*parts*).
//!
//! A request is *open* until its reply is complete or times out. It has then *ended*, but is kept
//! for a while so that a late reply can still be used (rule P1 in `docs/internals/algorithm.md`).
//!
//! The wait for the first part only has a timeout if the request would be retried. Any other
//! unanswered request stays open until [`Table::forget_until`] drops it because of its age, which
//! is checked in each gossip round.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::digest::Layout;
use crate::id::NodeId;
use crate::message::{Token, Window};
use crate::path::{Target, ValidatedPeer};
use crate::time::Timestamp;
use crate::transfers::Arrivals;

/// Why an exchange was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Ordinary gossip, which is not retried.
    ///
    /// Besides the periodic rounds, this covers probes and requests to seeds. It also covers the
    /// extra gossip with which a busy node spreads writes in batches, instead of sending
    /// (*pushing*) each one immediately (rule N5).
    Round,
    /// Gossip while a member is about to be marked dead. Retried if there is no reply (rule D9).
    Urgent {
        /// The number of retries so far.
        attempt: u8,
    },
    /// A request for specific logs.
    Logs,
    /// A *continuation*, which fetches what did not fit in a reply. Retried if there is no reply.
    More {
        /// The number of retries so far.
        attempt: u8,
    },
    /// Announces that this node leaves.
    Leave,
}

/// How a request is encoded, and how much it asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestOptions {
    pub(crate) version: u8,
    /// This is a retry in another wire version. There is only one, or a peer that rejects every
    /// version would cause an endless loop.
    pub(crate) is_renegotiated: bool,
    /// Members are identified by hashes, rather than by their places in a member set that the peer
    /// must have too (rule P10).
    pub(crate) by_hashes: bool,
    /// This node keeps up with pushes (rule N5).
    pub(crate) keeps_up: bool,
    /// The peer's latest token, which validates this node's address (rule P6).
    pub(crate) token: Token,
    /// Bytes of deltas that the peer may send in reply (rule P4).
    pub(crate) window: Window,
}

impl RequestOptions {
    /// Returns the options of each of `count` requests that share the window.
    pub(super) fn shared_by(self, count: usize) -> RequestOptions {
        RequestOptions { window: self.window.share(count), ..self }
    }
}

/// A request that was sent, and may still get a reply.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(crate) target: Target,
    pub(crate) purpose: Purpose,
    pub(crate) options: RequestOptions,
    /// The range of node ids that the request covers. `end` is exclusive, and `None` if unbounded.
    pub(crate) start: String,
    pub(crate) end: Option<String>,
    /// Maps the positions in the reply's digest to members.
    ///
    /// It is needed only once, so it becomes `None` when that digest is processed, or when an
    /// answered request ends.
    pub(crate) layout: Option<Layout>,
    /// Smoothed round-trip time to the peer, if known.
    pub(crate) round_trip: Option<Duration>,
    /// The version of this node's log that the request's header announced.
    pub(crate) own_version: u64,
    /// The node that is replying, or `None` until the first part arrives.
    pub(crate) responder: Option<ValidatedPeer>,
    /// When the request was sent, and which parts of the reply have arrived.
    pub(crate) reply: Arrivals,
    /// Whether another message from the peer has delivered logs since this request was sent.
    ///
    /// Normally, only a reply that brings new data gets a continuation. This reply may just repeat
    /// those logs while the peer still has more, so it qualifies even if it is all duplicates.
    pub(super) has_newer_logs: bool,
}

impl Pending {
    /// Returns the recipient if this is a continuation, whose window adapts to that peer's link.
    pub(crate) fn paced_peer(&self) -> Option<&NodeId> {
        if self.is_continuation() { self.target.node_id.as_ref() } else { None }
    }

    /// Returns whether this asks for the gossip that an earlier message had no room for.
    pub(super) fn is_continuation(&self) -> bool {
        matches!(self.purpose, Purpose::More { .. })
    }

    /// Returns whether no part of the reply has arrived.
    pub(super) fn has_no_reply(&self) -> bool {
        self.responder.is_none()
    }

    /// Returns whether the request is unanswered, and has no timeout because it is never retried.
    pub(super) fn waits_without_timer(&self) -> bool {
        self.has_no_reply()
            && matches!(self.purpose, Purpose::Round | Purpose::Logs | Purpose::Leave)
    }

    /// Creates the record of a request that is sent at `now`.
    pub(crate) fn new(
        target: Target,
        purpose: Purpose,
        options: RequestOptions,
        start: String,
        end: Option<String>,
        layout: Layout,
        now: Timestamp,
    ) -> Pending {
        Pending {
            target,
            purpose,
            options,
            start,
            end,
            layout: Some(layout),
            round_trip: None,
            own_version: 0,
            responder: None,
            reply: Arrivals::new(now),
            has_newer_logs: false,
        }
    }
}

/// Open requests, and ended ones whose late replies are still accepted.
#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    open: BTreeMap<u64, Pending>,
    ended: BTreeMap<u64, Pending>,
    /// The end time and nonce of each request in `ended`, earliest first.
    order: VecDeque<(Timestamp, u64)>,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.open.len() + self.ended.len()
    }

    pub(super) fn insert(&mut self, nonce: u64, pending: Pending) {
        self.open.insert(nonce, pending);
    }

    pub(super) fn get(&self, nonce: u64) -> Option<&Pending> {
        self.open.get(&nonce).or_else(|| self.ended.get(&nonce))
    }

    pub(super) fn get_open(&self, nonce: u64) -> Option<&Pending> {
        self.open.get(&nonce)
    }

    pub(super) fn get_mut(&mut self, nonce: u64) -> Option<&mut Pending> {
        self.open.get_mut(&nonce).or_else(|| self.ended.get_mut(&nonce))
    }

    pub(super) fn get_open_mut(&mut self, nonce: u64) -> Option<&mut Pending> {
        self.open.get_mut(&nonce)
    }

    pub(super) fn open(&self) -> impl Iterator<Item = (u64, &Pending)> {
        self.open.iter().map(|(nonce, pending)| (*nonce, pending))
    }

    pub(super) fn open_mut(&mut self) -> impl Iterator<Item = &mut Pending> {
        self.open.values_mut()
    }

    /// Ends a request and returns it, or returns `None` if it is not open.
    pub(super) fn end(&mut self, nonce: u64, now: Timestamp) -> Option<&Pending> {
        let mut pending = self.open.remove(&nonce)?;
        if !pending.has_no_reply() {
            // The reply has begun, so the layout has served its purpose and can be freed. An
            // unanswered request keeps it, to decode a late reply.
            pending.layout = None;
        }

        self.order.push_back((now, nonce));
        Some(self.ended.entry(nonce).or_insert(pending))
    }

    /// Forgets the requests that ended by `cutoff`, and unanswered ones without a timer that were
    /// sent by then.
    pub(super) fn forget_until(&mut self, cutoff: Timestamp) {
        self.open
            .retain(|_, pending| !pending.waits_without_timer() || pending.reply.started > cutoff);
        while self.order.front().is_some_and(|(at, _)| *at <= cutoff) {
            self.forget_first();
        }
    }

    /// Evicts the request that ended first or, if all are open, the one that was idle for longest.
    pub(super) fn forget_one(&mut self) {
        if self.order.is_empty() {
            let idlest = self.open.iter().min_by_key(|(_, pending)| pending.reply.active_at());
            if let Some((&nonce, _)) = idlest {
                self.open.remove(&nonce);
            }
        } else {
            self.forget_first();
        }
    }

    /// Drops the request that ended first.
    fn forget_first(&mut self) {
        if let Some((_, nonce)) = self.order.pop_front() {
            self.ended.remove(&nonce);
        }
    }
}
