//! Replies to pulls (rules T4 and T5).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::digest::Layout;
use crate::id::{Incarnation, NodeId};
use crate::log::{Cutter, LogCopy, LogToSend, PeerView, Planned, Room};
use crate::message::{Content, Gossip, Header, Message, Part};
use crate::node::exchange::send::{PendingLog, SLICE};
use crate::node::receive::Context;
use crate::node::replication::seats::{HandOuts, Seats};
use crate::node::{Node, View};
use crate::path::Target;
use crate::time::Timestamp;
use crate::wire::{Annex, EncodeOptions, Held, Piece, Version, size};

/// The rest of a state is pinned when it has at most so many entries.
const MAX_PINNED: usize = 1_024;

/// What a source remembers of its readers.
#[derive(Debug)]
pub(in crate::node) struct Readers {
    seats: Seats,
    hand_outs: HandOuts,
    /// By reader, while it has a seat.
    pins: BTreeMap<NodeId, Pin>,
    /// Replies of which not all messages have been created; one per reader.
    replies: VecDeque<Reply>,
}

/// The rest of a state, kept for one reader. Without it, a value that is replaced faster than the
/// link carries it would never arrive.
#[derive(Debug)]
struct Pin {
    owner: (NodeId, Incarnation),
    /// Only entries above this version are in `rest`.
    from: u64,
    rest: LogCopy,
    credential: Option<Vec<u8>>,
}

#[derive(Debug)]
struct Reply {
    reader: NodeId,
    target: Target,
    token: u64,
    echo: u64,
    logs: VecDeque<(PendingLog, Cutter)>,
    window: usize,
    /// Bytes of deltas so far.
    sent: usize,
    next_part: u32,
    /// This node has more than `logs`.
    has_more: bool,
    /// The version of this node's own log that is being sent, and whether that is complete.
    own: Option<(u64, bool)>,
    /// Entries that fit into no message.
    too_large: Vec<(NodeId, u64)>,
}

impl Readers {
    pub(in crate::node) fn new(interval: Duration) -> Readers {
        Readers {
            seats: Seats::new(interval),
            hand_outs: HandOuts::default(),
            pins: BTreeMap::new(),
            replies: VecDeque::new(),
        }
    }

    /// Number of replies of which more messages have to be created.
    pub(in crate::node) fn unsent(&self) -> usize {
        self.replies.len()
    }

    /// Forgets the readers that no longer pull.
    pub(in crate::node) fn expire(&mut self, now: Timestamp) {
        self.seats.expire(now);
        self.pins.retain(|reader, _| self.seats.is_seated(reader));
    }
}

impl Pin {
    fn new(log: &LogToSend<'_>) -> Option<Pin> {
        let from = log.peer.start(log.copy).to;
        Some(Pin {
            rest: log.copy.rest(from, MAX_PINNED)?,
            owner: (log.node_id.clone(), log.incarnation),
            from,
            credential: log.credential.map(<[u8]>::to_vec),
        })
    }

    /// Whether it completes what the reader has of this log.
    fn fits(&self, log: &LogToSend<'_>) -> bool {
        let start = log.peer.start(&self.rest);
        (&self.owner.0, self.owner.1) == (log.node_id, log.incarnation)
            && log.peer.is_behind(&self.rest)
            && start.to >= self.from
            && start.head <= self.rest.version()
    }
}

impl Reply {
    /// The next message, and whether it is the last.
    fn next_message(&mut self, view: View<'_>, pin: Option<&Pin>) -> (Vec<u8>, bool) {
        let header = view.header(self.token, self.echo);
        let overhead = size::message_overhead(&header);
        let usual = view.link.preferred_message_len.saturating_sub(overhead).min(self.window);
        let most = view.link.max_message_len.saturating_sub(overhead);
        let mut room = Room { left: usual.min(self.window.saturating_sub(self.sent)), usual, most };
        let (mut give, mut piece, mut last) = (Vec::new(), None::<Piece>, true);
        while let Some((pending, cutter)) = self.logs.front_mut() {
            let Some(mut log) = view.still_to_send(pending) else {
                self.logs.pop_front();
                continue;
            };
            if let Some(pin) = pin.filter(|pin| pin.fits(&log)) {
                self.has_more |= pin.rest.version() < log.copy.version();
                (log.copy, log.credential) = (&pin.rest, pin.credential.as_deref());
            }
            match cutter.plan(&mut log, room, view.now) {
                (Planned::Part { delta, len }, cut) => {
                    give.push(delta);
                    piece = cut;
                    self.sent += len;
                    // A piece ends its message.
                    room.left = if cut.is_some() { 0 } else { room.left - len };
                    pending.peer = log.peer;
                    let is_complete = !log.peer.is_behind(log.copy);
                    if pending.node_id == view.config.node_id {
                        self.own = Some((log.copy.version(), is_complete));
                    }
                    if !is_complete {
                        continue;
                    }
                }
                (Planned::TooSmall { needed, version }, _) if needed > most => {
                    self.too_large.push((pending.node_id.clone(), version));
                }
                (Planned::TooSmall { needed, .. }, _) if give.is_empty() => {
                    room.left = needed;
                    continue;
                }
                (Planned::TooSmall { needed, .. }, _) => {
                    last = self.sent + needed.max(usual / 4) > self.window;
                    break;
                }
                (Planned::Nothing, _) => {}
            }
            self.logs.pop_front();
        }
        self.has_more |= last && !self.logs.is_empty();
        let part = Part { index: self.next_part, last, more: last && self.has_more };
        self.next_part += 1;
        (encode(header, Gossip { part, give, ..Gossip::default() }, piece.map(Annex::Piece)), last)
    }
}

fn encode(header: Header<'_>, gossip: Gossip<'_>, annex: Option<Annex>) -> Vec<u8> {
    Message { header, content: Content::Gossip(Gossip { is_reply: true, ..gossip }) }
        .encode_annexed(annex.as_ref(), &EncodeOptions::in_version(Version::V2))
}

impl Node {
    /// Begins the reply to a pull, or says that this node is busy. If there is a `conflict` about
    /// this node's id, nothing of its own log is sent (rule C4).
    pub(in crate::node) fn serve(
        &mut self,
        context: &Context<'_>,
        layout: &Layout,
        held: &[Held],
        conflict: bool,
    ) {
        let Context { origin, header, gossip, .. } = *context;
        let (now, reader) = (self.now, NodeId::from(&*header.sender.node_id));
        self.readers.expire(now);
        let was_seated = self.readers.seats.is_seated(&reader);
        let (mut logs, mut is_referred) = (VecDeque::new(), false);
        for (state, held) in gossip.have.iter().flat_map(|have| &have.versions.listed).zip(held) {
            let Some(owner) = layout.member(state.position) else { continue };
            let (node_id, incarnation) = (owner.node_id.clone(), owner.incarnation);
            if node_id == self.config.node_id
                && (conflict
                    || !was_seated && self.readers.hand_outs.refers(&reader, state.version, now))
            {
                is_referred = true;
                continue;
            }
            let log = PendingLog { node_id, incarnation, peer: PeerView::from(state) };
            if self.view().still_to_send(&log).is_some() {
                logs.push_back((log, Cutter::new(held.clone())));
            }
        }
        let (token, target) = (self.own.tokens.issue(origin, now), self.view().reply_to(origin));
        let round_trip = self.exchanges.round_trip_to(self.round_trip_to(Some(&reader)));
        if logs.is_empty() || !context.proven || !self.readers.seats.admit(&reader, round_trip, now)
        {
            let more = is_referred || !logs.is_empty();
            let gossip = Gossip { part: Part { more, ..Part::default() }, ..Gossip::default() };
            let header = self.view().header(token, header.nonce);
            let bytes = encode(header, gossip, more.then_some(Annex::Busy));
            return self.transmit(Some(&reader), target, bytes);
        }
        if let Some((first, _)) = logs.front().filter(|_| was_seated) {
            self.pin(&reader, first);
        }
        self.readers.replies.retain(|reply| reply.reader != reader);
        self.readers.replies.push_back(Reply {
            reader,
            target,
            token,
            echo: header.nonce,
            logs,
            window: self.granted(gossip.wants),
            sent: 0,
            next_part: 0,
            has_more: is_referred,
            own: None,
            too_large: Vec::new(),
        });
        self.continue_serving();
    }

    fn pin(&mut self, reader: &NodeId, log: &PendingLog) {
        let known = self.readers.pins.remove(reader);
        let Some(log) = self.view().still_to_send(log) else { return };
        let pin = known.filter(|pin| pin.fits(&log)).or_else(|| Pin::new(&log));
        self.readers.pins.extend(pin.map(|pin| (reader.clone(), pin)));
    }

    /// Creates some messages of the reply whose turn it is.
    pub(in crate::node) fn continue_serving(&mut self) {
        let Some(mut reply) = self.readers.replies.pop_front() else { return };
        self.own.seal(&self.config);
        let (before, mut is_over) = (reply.sent, false);
        while !is_over && reply.sent - before < SLICE / 2 {
            let (bytes, last) =
                reply.next_message(self.view(), self.readers.pins.get(&reply.reader));
            self.transmit(Some(&reply.reader), reply.target.clone(), bytes);
            is_over = last;
        }
        self.report_too_large(std::mem::take(&mut reply.too_large));
        let Readers { seats, hand_outs, replies, .. } = &mut self.readers;
        seats.record_sent(&reply.reader, reply.sent - before);
        if let Some(own) = reply.own.take() {
            hand_outs.record(&reply.reader, own, self.config.gossip_interval, self.now);
        }
        if !is_over {
            replies.push_back(reply);
        } else if !reply.has_more {
            seats.release(&reply.reader);
        }
    }
}
