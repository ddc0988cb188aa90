//! The sending side of transfers: whom to serve, and how much (rules T4, T5 and T7).
//!
//! A pull that gets one of the [`Slots`] starts a [`Reply`]. Its messages are created only when the
//! driver asks for them, a few at a time, and the replies to different readers take turns.

mod pins;
mod reply;
mod slots;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::id::NodeId;
use crate::message::{Header, PullStep, Window};
use crate::path::Target;
use crate::time::Timestamp;
use crate::transfers::{LogToSend, PendingLog, Settings};
use crate::tuning::{
    BYTES_PER_STEP, LEAST_CREDIT, LONGEST_CREDITED_TRIP, STALL, TOTAL_CREDIT, stream_patience,
};
use crate::wire::Held;

use pins::Pins;
use reply::{Cursor, Reply};
use slots::{HandOuts, Slots};

/// What a source reads of its node.
pub(crate) trait Logs<'a>: Copy {
    /// The header of a message from this node.
    fn header(self, nonce: u64, echo: u64) -> Header<'a>;

    fn has_left(self, peer: &str) -> bool;

    /// What a peer lacks of a log; `None` if that is nothing.
    fn still_to_send(self, log: &PendingLog) -> Option<LogToSend<'a>>;
}

/// A pull, or a credit for one.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) reader: NodeId,
    pub(crate) target: Target,
    /// The token with which the reader can prove its address.
    pub(crate) token: u64,
    /// The nonce of the pull.
    pub(crate) nonce: u64,
    pub(crate) step: PullStep,
    pub(crate) window: Window,
    /// What the reader has of the logs that it wants.
    pub(crate) logs: Vec<(PendingLog, Held)>,
    /// It also wants a log that this node cannot send yet.
    pub(crate) wants_more: bool,
    /// The reader has proved its address.
    pub(crate) is_proven: bool,
    pub(crate) round_trip: Duration,
}

/// Some messages for one reader.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) reader: NodeId,
    pub(crate) target: Target,
    pub(crate) messages: Vec<Vec<u8>>,
    /// Entries that fit into no message: owner and version.
    pub(crate) too_large: Vec<(NodeId, u64)>,
}

/// The transfers from this node.
#[derive(Debug)]
pub(crate) struct Source {
    settings: Settings,
    own_id: NodeId,
    slots: Slots,
    hand_outs: HandOuts,
    /// The pinned states of each reader. They outlast its slot, because a few lost messages can cost
    /// a reader the slot.
    pins: BTreeMap<NodeId, Pins>,
    /// Replies of which not all messages have been created; one per reader.
    replies: VecDeque<Reply>,
}

impl Source {
    pub(crate) fn new(settings: Settings, own_id: NodeId) -> Source {
        Source {
            settings,
            own_id,
            slots: Slots::new(settings.interval),
            hand_outs: HandOuts::default(),
            pins: BTreeMap::new(),
            replies: VecDeque::new(),
        }
    }

    /// Number of replies of which more messages can be created now.
    pub(crate) fn unsent(&self) -> usize {
        self.replies.iter().filter(|reply| reply.is_ready(self.settings.link)).count()
    }

    /// Forgets the readers that no longer pull.
    pub(crate) fn expire(&mut self, now: Timestamp) {
        self.slots.expire(now);
        let patience = STALL.of(self.settings.interval);
        self.pins.retain(|reader, pins| {
            self.slots.is_held_by(reader) || now.since(pins.used_at) < patience
        });
        let since = now - stream_patience(LONGEST_CREDITED_TRIP);
        self.replies.retain(|reply| reply.heard_at > since);
    }

    /// Begins or continues a reply. Returns its last message if this node has nothing to send, or is
    /// busy.
    pub(crate) fn handle<'a>(
        &mut self,
        logs: impl Logs<'a>,
        request: Request,
        now: Timestamp,
    ) -> Option<(Target, Vec<u8>)> {
        self.expire(now);
        let mut reply = self.take_reply(&request)?;
        let reader = &request.reader;
        let had_slot = self.slots.is_held_by(reader);
        let wanted_count = request.logs.len();
        let cursors = request.logs.into_iter().filter(|(log, _)| {
            let first_reader = self.hand_outs.referral(reader, log.peer.version, now);
            had_slot
                || log.node_id != self.own_id
                || first_reader.is_none_or(|peer| logs.has_left(peer))
        });
        reply.set_logs(cursors.map(|(log, held)| Cursor::new(log, held)).collect());
        reply.has_more = request.wants_more || reply.logs.len() < wanted_count;
        let first = reply.logs.iter().find_map(|cursor| logs.still_to_send(&cursor.log));
        let (has_credit, is_closed) = match request.step {
            PullStep::Open { offers_credit } => (offers_credit, false),
            PullStep::Credit { closes, .. } => (!closes, closes || first.is_none()),
        };
        let is_stream = has_credit && self.settings.link.paces();
        if is_closed {
            self.slots.release(reader);
        }
        if first.is_none() {
            return Some(reply.end(logs));
        }
        if is_closed
            || !request.is_proven
            || !self.slots.admit(reader, request.round_trip, is_stream, now)
        {
            reply.has_more = true;
            return Some(reply.end(logs));
        }
        // Most replies end with their first train, and need no pin.
        if had_slot || self.pins.contains_key(reader) {
            let wanted = reply.logs.iter().filter_map(|cursor| logs.still_to_send(&cursor.log));
            self.pins.entry(reader.clone()).or_insert_with(|| Pins::new(now)).update(wanted, now);
        }
        reply.is_stream = is_stream;
        let max_window = if is_stream { self.available_credit() } else { self.settings.max_train };
        reply.window = request.window.bytes().min(max_window);
        (reply.target, reply.token, reply.heard_at) = (request.target, request.token, now);
        self.replies.push_back(reply);
        None
    }

    /// The stream that a credit continues, or the reply to a new pull, which replaces the last one.
    fn take_reply(&mut self, request: &Request) -> Option<Reply> {
        let Request { reader, target, token, nonce, step, is_proven, .. } = request;
        let known = self.replies.iter().position(|reply| *is_proven && reply.reader == *reader);
        let PullStep::Credit { parts, .. } = *step else {
            known.map(|index| self.replies.remove(index));
            return Some(Reply::new(reader.clone(), target.clone(), *token, *nonce));
        };
        let reply =
            self.replies.get_mut(known?).filter(|reply| reply.is_stream && reply.echo == *nonce)?;
        self.slots.record_sent(reader, reply.confirm(parts)?);
        self.replies.remove(known?)
    }

    /// The largest credit for one stream: a quarter of what the other streams leave free, so that
    /// all together stay within the transport's queues.
    fn available_credit(&self) -> usize {
        let others: usize =
            self.replies.iter().map(|reply| reply.window.max(reply.unconfirmed())).sum();
        (TOTAL_CREDIT.saturating_sub(others) / 4).max(LEAST_CREDIT).min(self.settings.max_credit())
    }

    /// Creates some messages of the reply whose turn it is.
    pub(crate) fn poll<'a>(&'a mut self, logs: impl Logs<'a>, now: Timestamp) -> Option<Outgoing> {
        let Source { settings, slots, hand_outs, pins, replies, .. } = self;
        let (link, pins) = (settings.link, &*pins);
        let mut reply = replies.remove(replies.iter().position(|reply| reply.is_ready(link))?)?;
        let (reader, target) = (reply.reader.clone(), reply.target.clone());
        let (mut messages, mut too_large) = (Vec::new(), Vec::new());
        let (mut len, mut is_over) = (0, false);
        while !is_over && len < BYTES_PER_STEP / 2 && reply.is_ready(link) {
            let sent = reply.next_message(logs, link, pins.get(&reader), &mut too_large, now);
            if let Some((version, is_complete)) = sent.own {
                hand_outs.record(&reader, version, is_complete, settings.interval, now);
            }
            (len, is_over) = (len + sent.len, sent.is_last);
            messages.push(sent.bytes);
        }
        if !reply.is_stream {
            slots.record_sent(&reader, len);
        }
        if !is_over {
            replies.push_back(reply);
        } else if !reply.has_more {
            slots.release(&reader);
        }
        Some(Outgoing { reader, target, messages, too_large })
    }
}
