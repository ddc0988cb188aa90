//! The reply to one pull: a train that ends with its window, or a stream that waits for credit
//! (rules T4 and T7).

use std::collections::{BTreeMap, VecDeque};

use crate::id::{Incarnation, NodeId};
use crate::limits::LinkLimits;
use crate::log::LogDelta;
use crate::message::{Content, Gossip, Header, Message, Part, Window};
use crate::path::Target;
use crate::time::Timestamp;
use crate::transfers::pieces::{Cutter, Room};
use crate::transfers::source::Outgoing;
use crate::transfers::source::pins::Pins;
use crate::transfers::{LogToSend, Logs, PendingLog, Planned};
use crate::wire::{Annex, EncodeOptions, Held, Piece, Version, size};

/// A stream's credit suffices for at least this many parts, so that it never waits for a single one.
const PARTS_PER_CREDIT: usize = 4;

/// How far a reply has come with one log.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    pub(super) log: PendingLog,
    cutter: Cutter,
    /// Once the reader has confirmed this many parts, it has all that was sent of this log.
    parts: u32,
}

impl Cursor {
    pub(super) fn new(log: PendingLog, held: Held) -> Cursor {
        Cursor { log, cutter: Cutter::new(held), parts: 0 }
    }

    fn owner(&self) -> (NodeId, Incarnation) {
        (self.log.node_id.clone(), self.log.incarnation)
    }
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) reader: NodeId,
    pub(super) target: Target,
    pub(super) token: u64,
    /// The nonce of the pull.
    pub(super) echo: u64,
    /// When the pull, or its last credit, arrived.
    pub(super) heard_at: Timestamp,
    /// Bytes of deltas that may be on their way.
    pub(super) window: usize,
    /// The reader renews the window.
    pub(super) is_stream: bool,
    /// This node has more than the logs of this reply.
    pub(super) has_more: bool,
    pub(super) logs: Vec<Cursor>,
    /// The number of logs at the front that have been sent completely.
    done: usize,
    /// Bytes of deltas of each part that the reader has not confirmed, and their sum.
    in_flight: VecDeque<usize>,
    unconfirmed: usize,
    next_part: u32,
}

/// A message of a reply.
pub(super) struct Sent {
    pub(super) bytes: Vec<u8>,
    /// Bytes of its deltas.
    pub(super) len: usize,
    pub(super) is_last: bool,
    /// If it has a part of this node's own log: the version of that state, and whether the part
    /// completes it.
    pub(super) own: Option<(u64, bool)>,
}

impl Reply {
    /// An empty train, which the caller fills in.
    pub(super) fn new(reader: NodeId, target: Target, token: u64, echo: u64) -> Reply {
        Reply {
            reader,
            target,
            token,
            echo,
            heard_at: Timestamp::MIN,
            window: 0,
            is_stream: false,
            has_more: false,
            logs: Vec::new(),
            done: 0,
            in_flight: VecDeque::new(),
            unconfirmed: 0,
            next_part: 0,
        }
    }

    /// The logs of which this node has more than the reader.
    pub(super) fn to_send<'a>(
        &self,
        logs: impl Logs<'a>,
    ) -> impl Iterator<Item = LogToSend<'a>> + Clone {
        self.logs.iter().filter_map(move |cursor| logs.still_to_send(&cursor.log))
    }

    /// Bytes of deltas that may still be in a queue.
    pub(super) fn unconfirmed(&self) -> usize {
        self.unconfirmed
    }

    /// The number of parts that the reader has confirmed.
    fn confirmed(&self) -> u32 {
        self.next_part.wrapping_sub(self.in_flight.len() as u32)
    }

    /// Records that the first `parts` parts have arrived. Returns the newly confirmed bytes, or
    /// `None` if a later credit has overtaken this one.
    pub(super) fn confirm(&mut self, parts: u32) -> Option<usize> {
        let count = (parts.checked_sub(self.confirmed())? as usize).min(self.in_flight.len());
        let bytes = self.in_flight.drain(..count).sum();
        debug_assert!(bytes <= self.unconfirmed, "bytes confirmed twice");
        self.unconfirmed -= bytes;
        Some(bytes)
    }

    /// Continues with these logs. What the reader says of one is out of date while parts of it are
    /// on their way.
    pub(super) fn set_logs(&mut self, mut logs: Vec<Cursor>) {
        let confirmed = self.confirmed();
        let under_way = self.logs.drain(..).filter(|cursor| cursor.parts > confirmed);
        let mut under_way: BTreeMap<_, _> =
            under_way.map(|cursor| (cursor.owner(), cursor)).collect();
        for new in &mut logs {
            if let Some(cursor) = under_way.remove(&new.owner()) {
                *new = cursor;
            }
        }
        (self.logs, self.done) = (logs, 0);
    }

    /// Bytes of deltas in a message, unless the transport has less room.
    fn part_len(&self) -> usize {
        if self.is_stream { self.window / PARTS_PER_CREDIT } else { self.window }
    }

    /// Whether the window has room for another message.
    pub(super) fn is_ready(&self, link: LinkLimits) -> bool {
        let next = self.part_len().min(link.preferred_message_len);
        !self.is_stream || self.unconfirmed == 0 || self.unconfirmed + next <= self.window
    }

    /// Creates the next message. Entries that fit into none are added to `too_large`.
    pub(super) fn next_message<'a>(
        &mut self,
        logs: impl Logs<'a>,
        link: LinkLimits,
        pins: Option<&'a Pins>,
        too_large: &mut Vec<(NodeId, u64)>,
        now: Timestamp,
    ) -> Sent {
        let header = logs.header(self.token, self.echo);
        let overhead = size::message_overhead(&header);
        let usual = link.preferred_message_len.saturating_sub(overhead).min(self.part_len());
        let max = link.max_message_len.saturating_sub(overhead);
        let left = usual.min(self.window.saturating_sub(self.unconfirmed));
        let mut room = Room { left, usual, max };
        let (mut give, mut piece, mut is_last) = (Vec::new(), None::<Piece>, true);
        let (mut len, mut own) = (0, None);
        while let Some(cursor) = self.logs.get_mut(self.done) {
            let Some(mut log) = logs.still_to_send(&cursor.log) else {
                self.done += 1;
                continue;
            };
            let latest = log.copy.version();
            if let Some(pin) = pins.and_then(|pins| pins.of(&log)) {
                (log.copy, log.credential) = (&pin.state, pin.credential.as_deref());
            }
            match cursor.cutter.plan(&mut log, room, now) {
                (Planned::Delta { delta, len: delta_len }, cut) => {
                    give.push(delta);
                    (piece, len) = (cut, len + delta_len);
                    // A piece ends its message.
                    room.left = if cut.is_some() { 0 } else { room.left - delta_len };
                    (cursor.log.peer, cursor.parts) = (log.peer, self.next_part.wrapping_add(1));
                    let is_complete = !log.peer.is_behind(log.copy);
                    if **log.node_id == *header.sender.node_id {
                        own = Some((log.copy.version(), is_complete));
                    }
                    self.has_more |= log.copy.version() < latest;
                    if !is_complete {
                        continue;
                    }
                }
                (Planned::TooSmall { needed, version }, _) if needed > max => {
                    too_large.push((cursor.log.node_id.clone(), version));
                }
                (Planned::TooSmall { needed, .. }, _) if give.is_empty() => {
                    room.left = needed;
                    continue;
                }
                (Planned::TooSmall { needed, .. }, _) => {
                    let wanted = self.unconfirmed + len + needed.max(usual / 4);
                    is_last = !self.is_stream && wanted > self.window;
                    break;
                }
                (Planned::Nothing, _) => {}
            }
            self.done += 1;
        }
        self.has_more |= is_last && self.done < self.logs.len();
        self.in_flight.push_back(len);
        self.unconfirmed += len;
        let bytes = self.encode(header, give, is_last, piece.map(Annex::Piece));
        Sent { bytes, len, is_last, own }
    }

    /// The last message, without deltas. If this node has more, it says that it is busy.
    pub(super) fn end<'a>(&mut self, logs: impl Logs<'a>) -> Outgoing {
        let header = logs.header(self.token, self.echo);
        let bytes = self.encode(header, Vec::new(), true, self.has_more.then_some(Annex::Busy));
        Outgoing {
            reader: self.reader.clone(),
            target: self.target.clone(),
            messages: vec![bytes],
            too_large: Vec::new(),
        }
    }

    /// The message after "busy" that invites the next pull.
    pub(super) fn ready<'a>(mut self, logs: impl Logs<'a>) -> Outgoing {
        self.has_more = false;
        self.end(logs)
    }

    fn encode(
        &mut self,
        header: Header<'_>,
        give: Vec<LogDelta<'_>>,
        last: bool,
        annex: Option<Annex>,
    ) -> Vec<u8> {
        let part = Part { index: self.next_part, last, more: last && self.has_more };
        self.next_part = self.next_part.wrapping_add(1);
        let gossip = Gossip::part(part, give, self.is_stream.then(|| Window::new(self.window)));
        Message { header, content: Content::Gossip(gossip) }
            .encode_with_annex(annex.as_ref(), &EncodeOptions::in_version(Version::V2))
    }
}
