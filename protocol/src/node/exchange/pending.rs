//! Open requests and their replies.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::digest::Layout;
use crate::id::NodeId;
use crate::message::{Token, Window};
use crate::path::{Peer, Target};
use crate::time::Timestamp;
use crate::transfers::Arrivals;
use crate::wire::Version;

/// Why an exchange was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Ordinary gossip, which is not repeated: in a round, but also a probe, a request to a seed,
    /// or the exchange that replaces a push.
    Round,
    /// Gossip while a member is about to be marked dead. Repeated if there is no reply.
    Urgent {
        /// Number of repetitions so far.
        attempt: u8,
    },
    /// Requests some logs.
    Logs,
    /// Fetches what a reply did not contain. Repeated if there is no reply.
    More {
        /// Number of repetitions so far.
        attempt: u8,
    },
    /// Announces that this node leaves.
    Leave,
}

/// How to write a request, and how much to request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestOptions {
    pub(crate) version: Version,
    /// The request is repeated because the peer could not read the first one. It is not repeated
    /// again, or a peer that rejects every version would cause an endless loop.
    pub(crate) is_renegotiated: bool,
    /// The request identifies members by hashes, which every peer can read. Otherwise by their
    /// places in a member set that the peer should have as well.
    pub(crate) by_hashes: bool,
    /// The last token of the peer.
    pub(crate) token: Token,
    /// Bytes of deltas that the peer may send in reply (rule P4).
    pub(crate) window: Window,
}

impl RequestOptions {
    /// The options of each of `count` requests that share the window.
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
    /// The range of node ids in the request.
    pub(crate) start: String,
    pub(crate) end: Option<String>,
    /// The members of the request, until the reply arrives.
    pub(crate) layout: Option<Layout>,
    /// Smoothed round-trip time to the peer, if known.
    pub(crate) round_trip: Option<Duration>,
    /// The responder, its path, and its token.
    pub(crate) responder: Option<Peer>,
    pub(crate) reply: Arrivals,
    /// Another message of the peer has brought logs since this was sent. So the reply may only repeat
    /// them, although the peer has more.
    pub(super) has_newer_logs: bool,
}

impl Pending {
    /// The peer whose pace has set the window, if this requests a train.
    pub(crate) fn paced_peer(&self) -> Option<&NodeId> {
        self.target.node_id.as_ref().filter(|_| self.is_continuation())
    }

    /// Whether this asks for the gossip that an earlier message had no room for.
    pub(super) fn is_continuation(&self) -> bool {
        matches!(self.purpose, Purpose::More { .. })
    }

    /// Whether no part of the reply has arrived.
    pub(super) fn has_no_reply(&self) -> bool {
        self.responder.is_none()
    }

    /// Whether the request has no reply yet, and needs no timer: it is not repeated if the reply
    /// never comes.
    pub(super) fn waits_without_timer(&self) -> bool {
        self.has_no_reply()
            && matches!(self.purpose, Purpose::Round | Purpose::Logs | Purpose::Leave)
    }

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
    /// When each request ended, earliest first.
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

    /// Ends a request.
    pub(super) fn end(&mut self, nonce: u64, now: Timestamp) -> Option<&Pending> {
        let mut pending = self.open.remove(&nonce)?;
        if !pending.has_no_reply() {
            // The member list takes memory, and is no longer needed.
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

    /// Forgets one request: the one that ended first, or if none has ended, the one that has waited
    /// longest.
    pub(super) fn forget_one(&mut self) {
        if self.order.is_empty() {
            let longest = self.open.iter().min_by_key(|(_, pending)| pending.reply.active_at());
            if let Some(nonce) = longest.map(|(nonce, _)| *nonce) {
                self.open.remove(&nonce);
            }
        } else {
            self.forget_first();
        }
    }

    fn forget_first(&mut self) {
        if let Some((_, nonce)) = self.order.pop_front() {
            self.ended.remove(&nonce);
        }
    }
}
