//! Packs a digest, and the logs that a peer is missing, into messages (rule P4).
//!
//! A reply of several messages is a *train*, and each message is a *part*. Encoding a large train
//! takes milliseconds, which would block the node. Only its first *slice* of parts is therefore
//! encoded immediately, and each further one when [`Node::poll_transmit`] has drained the queue.

use std::net::SocketAddr;

use crate::digest::Digest;
use crate::event::Notice;
use crate::message::{Content, Gossip, Header, Message, Part, SenderEntry, Window};
use crate::node::exchange::train::{Train, TrainBudget};
use crate::node::{Node, Target};
use crate::transfers::{LogToSend, OversizedEntry, PendingLog};
use crate::tuning::BYTES_PER_STEP;
use crate::wire::{EncodeOptions, size};

/// The maximum number of unfinished trains. Beyond it, or if the peer already has one, a train ends
/// after its first slice, and the peer requests the rest.
const MAX_PENDING_TRAINS: usize = 64;

/// The kind of message to send, with the number of bytes that this node accepts in return.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) enum Role {
    Request(Window),
    Reply(Option<Window>),
    /// A push, or a follow-up if the header echoes a token.
    Push,
}

impl Role {
    /// Returns the role of the messages after the first, which ask for nothing.
    fn of_rest(self) -> Role {
        match self {
            Role::Reply(_) => Role::Reply(None),
            Role::Request(_) | Role::Push => Role::Push,
        }
    }
}

/// The content to encode, which may take several messages.
pub(in crate::node) struct GossipPlan<'a> {
    pub(in crate::node) header: Header<'a>,
    pub(in crate::node) version: u8,
    pub(in crate::node) role: Role,
    /// The digest, which goes into the first message.
    pub(in crate::node) have: Option<Digest<'a>>,
    pub(in crate::node) logs: Vec<LogToSend<'a>>,
    /// Something that the peer lacks was left out of the digest or the logs.
    pub(in crate::node) is_truncated: bool,
    /// Maximum bytes of deltas.
    pub(in crate::node) budget: usize,
    /// The maximum size of all messages together, if the address is not validated (rule P6).
    pub(in crate::node) limit: Option<usize>,
    /// Index of the first message among the parts of a reply. Above 0, this continues a train.
    pub(in crate::node) next_part: usize,
}

impl<'a> GossipPlan<'a> {
    /// Creates a plan for up to `budget` bytes of these logs, without a digest.
    pub(in crate::node) fn new(
        role: Role,
        header: Header<'a>,
        version: u8,
        logs: Vec<LogToSend<'a>>,
        budget: usize,
    ) -> GossipPlan<'a> {
        GossipPlan {
            header,
            version,
            role,
            have: None,
            logs,
            is_truncated: false,
            budget,
            limit: None,
            next_part: 0,
        }
    }
}

/// The result of encoding one slice.
pub(in crate::node) struct Encoded {
    messages: Vec<Vec<u8>>,
    rest: Option<PendingTrain>,
    /// The owner and version of each entry that does not fit in any message.
    too_large: Vec<OversizedEntry>,
}

/// The part of a train that has not been encoded yet.
#[derive(Clone, Debug)]
pub(in crate::node) struct PendingTrain {
    role: Role,
    version: u8,
    /// The nonce of all its messages: a token for the peer's address.
    token: u64,
    /// The peer's address as seen by this node.
    remote: Option<SocketAddr>,
    echo: u64,
    logs: Vec<PendingLog>,
    /// Bytes of deltas that may still be sent.
    left: usize,
    /// Index of the next part.
    next_part: usize,
}

impl Node {
    /// Returns how many bytes of a requested window this node is willing to send.
    pub(in crate::node) fn granted(&self, window: Window) -> usize {
        window.bytes().min(self.config.limits.max_train_bytes)
    }

    /// Returns the room for deltas in the next slice. `bare` is the header after the first message.
    fn slice_budget(&self, plan: &GossipPlan<'_>, bare: &Header<'_>) -> TrainBudget {
        let GossipPlan { budget, limit, .. } = *plan;
        let overhead = size::message_overhead(bare);
        let digest_len = plan.have.as_ref().map_or(0, size::digest);
        let first_overhead = size::message_overhead(&plan.header) + digest_len;

        let slice = budget.min(BYTES_PER_STEP.max(self.link.preferred_message_len));
        let mut train_budget = TrainBudget::new(self.link, slice, first_overhead, overhead);
        if let Some(limit) = limit {
            // Send only one message, because the limit leaves no room for further headers.
            let rest = limit.saturating_sub(first_overhead);
            train_budget.total = rest.min(budget).min(train_budget.first_room);
            train_budget.first_part = train_budget.total;
        }
        train_budget
    }

    /// Returns whether an unfinished train can be queued for this peer.
    fn has_room_for_train(&self, peer: &str) -> bool {
        self.out.trains.len() < MAX_PENDING_TRAINS
            && self.out.trains.iter().all(|(other, ..)| **other != *peer)
    }

    /// Encodes one slice of a plan for a peer. Pass the result to [`Node::send`].
    pub(in crate::node) fn encode(&self, peer: &str, plan: GossipPlan<'_>) -> Encoded {
        // Only the first message carries the report about the recipient. The same goes for this
        // node's place, because the recipient drops the request's member set after that message.
        let sender = SenderEntry { place: None, ..plan.header.sender.clone() };
        let bare = Header { sender, about_you: None, ..plan.header.clone() };
        let mut train_budget = self.slice_budget(&plan, &bare);
        let GossipPlan { header, version, role, mut have, logs, is_truncated, .. } = plan;
        let GossipPlan { budget, limit, next_part, .. } = plan;

        let mut train = if next_part == 0 {
            Train::pack(logs, train_budget, self.rounds.rotation, self.now)
        } else {
            train_budget.first_part = budget;
            Train::resume(logs, train_budget, self.now)
        };
        if train.messages.is_empty() {
            // Even without deltas, a message has to carry the digest or end the train.
            train.messages.push(Vec::new());
        }
        let count = train.messages.len();

        let left = if limit.is_none() { budget.saturating_sub(train.spent) } else { 0 };
        // A smaller slice would consist mostly of headers. If nothing was sent, the next entry
        // exceeds what is left.
        let is_worth_continuing = train.spent > 0 && left >= self.link.preferred_message_len;
        let continues = train.more && is_worth_continuing && self.has_room_for_train(peer);
        let rest = continues.then(|| PendingTrain {
            role: role.of_rest(),
            version,
            token: header.nonce,
            remote: header.your_addr,
            echo: header.echo,
            logs: train.rest.drain(..).map(PendingLog::from).collect(),
            left,
            next_part: next_part + count,
        });

        // A node that is not synced cannot tell whether the requester lacks anything, so it always
        // says that there is more (rule P14).
        let more = train.more
            || is_truncated
            || (matches!(role, Role::Reply(_)) && !self.join.vouches(self.join_inputs()));

        let mut first_header = Some(header);

        let encode = |(index, give): (usize, Vec<_>)| {
            let last = !continues && index + 1 == count;
            let part = part(next_part + index, last, more);
            let role = if index == 0 { role } else { role.of_rest() };
            let gossip = match role {
                Role::Request(window) => Gossip::request(have.take(), give, window),
                Role::Reply(window) => Gossip::reply(have.take(), give, window),
                Role::Push => Gossip::push(have.take(), give),
            };
            let gossip = Gossip { part, ..gossip };

            let header = first_header.take().unwrap_or_else(|| bare.clone());
            let annex = gossip.announcement(self.keeps_up());
            Message { header, content: Content::Gossip(gossip) }
                .encode_with_annex(annex, &EncodeOptions::in_version(version))
        };
        let messages = train.messages.into_iter().enumerate().map(encode).collect();
        Encoded { messages, rest, too_large: train.too_large }
    }

    /// Queues the encoded messages, and any rest of their train.
    pub(in crate::node) fn send(&mut self, peer: &str, target: &Target, encoded: Encoded) {
        for bytes in encoded.messages {
            self.transmit(Some(peer), target.clone(), bytes);
        }
        if let Some(rest) = encoded.rest {
            // Trains are served round-robin, so that all peers get their share.
            self.out.trains.push_back((peer.into(), target.clone(), rest));
        }
        self.report_too_large(encoded.too_large);
    }

    /// Counts entries that do not fit in any message, and reports the first one ever.
    pub(in crate::node) fn report_too_large(&mut self, entries: Vec<OversizedEntry>) {
        for OversizedEntry { owner, version } in entries {
            self.out.counters.entries_too_large += 1;
            if self.out.counters.entries_too_large == 1 {
                let id = self.members.public_id(&owner);
                self.out.notify(Notice::EntryTooLarge { id, version });
            }
        }
    }

    /// Sends the next slice of the reply whose turn it is.
    pub(in crate::node) fn continue_reply(&mut self) {
        let Some((peer, target, reply)) = self.out.trains.pop_front() else { return };

        let view = self.view();
        let header = Header { your_addr: reply.remote, ..view.header(reply.token, reply.echo) };
        let logs = reply.logs.iter().filter_map(|log| view.still_to_send(log)).collect();
        let plan = GossipPlan {
            next_part: reply.next_part,
            ..GossipPlan::new(reply.role, header, reply.version, logs, reply.left)
        };

        let encoded = self.encode(&peer, plan);
        self.send(&peer, &target, encoded);
    }
}

/// Describes a message's place in its train. Only the `last` part indicates that there is `more`.
fn part(index: usize, last: bool, more: bool) -> Part {
    Part { index: u32::try_from(index).unwrap_or(u32::MAX), last, more: more && last }
}
