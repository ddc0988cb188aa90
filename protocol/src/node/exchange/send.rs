//! Packs a digest, and the logs that a peer lacks, into messages.
//!
//! Planning and encoding a long reply takes milliseconds, during which the node could do nothing
//! else. So only the first slice is created at once, and the next when its messages have been
//! taken: see [`Node::poll_transmit`].

use std::net::SocketAddr;

use crate::digest::Digest;
use crate::event::Notice;
use crate::id::NodeId;
use crate::message::{Content, Gossip, Header, Message, Part, SenderEntry, Window};
use crate::node::{Node, Target};
use crate::transfers::{LogToSend, PendingLog, Train, TrainBudget};
use crate::tuning::BYTES_PER_STEP;
use crate::wire::{EncodeOptions, Version, size};

/// Maximum number of unfinished trains, of which a peer gets one at a time. Further ones end after
/// their first slice, and the peers ask again.
const MAX_PENDING_TRAINS: usize = 64;

/// The kind of the messages to send, and what this node accepts in return.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) enum Role {
    Request(Window),
    Reply(Option<Window>),
    /// A push, or a follow-up if the header echoes a token.
    Push,
}

impl Role {
    /// The role of the messages after the first, which ask for nothing.
    fn of_rest(self) -> Role {
        match self {
            Role::Reply(_) => Role::Reply(None),
            Role::Request(_) | Role::Push => Role::Push,
        }
    }
}

/// The content of a message, or of several.
pub(in crate::node) struct Outgoing<'a> {
    pub(in crate::node) header: Header<'a>,
    pub(in crate::node) version: Version,
    pub(in crate::node) role: Role,
    pub(in crate::node) have: Option<Digest<'a>>,
    pub(in crate::node) logs: Vec<LogToSend<'a>>,
    /// Long logs are only offered (rule T1).
    pub(in crate::node) offers: bool,
    /// Something that the peer lacks was left out of the digest or the logs.
    pub(in crate::node) is_cut: bool,
    /// Maximum bytes of deltas.
    pub(in crate::node) budget: usize,
    /// Maximum bytes of all messages together, for an unproved address.
    pub(in crate::node) limit: Option<usize>,
    /// Index of the first message among the parts of a reply. Above 0, this continues a long reply.
    pub(in crate::node) next_part: usize,
}

impl<'a> Outgoing<'a> {
    /// Messages with these logs, and without a digest.
    pub(in crate::node) fn new(
        role: Role,
        header: Header<'a>,
        version: Version,
        logs: Vec<LogToSend<'a>>,
        budget: usize,
    ) -> Outgoing<'a> {
        Outgoing {
            header,
            version,
            role,
            have: None,
            logs,
            offers: version >= Version::V2,
            is_cut: false,
            budget,
            limit: None,
            next_part: 0,
        }
    }
}

/// Encoded messages, the rest of a long reply, and entries that fit into no message.
pub(in crate::node) struct Encoded {
    messages: Vec<Vec<u8>>,
    rest: Option<PendingTrain>,
    too_large: Vec<(NodeId, u64)>,
}

/// The rest of a long reply, or of a long follow-up.
#[derive(Clone, Debug)]
pub(in crate::node) struct PendingTrain {
    role: Role,
    offers: bool,
    version: Version,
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
    /// How many of the requested bytes a peer gets.
    pub(in crate::node) fn granted(&self, window: Window) -> usize {
        window.bytes().min(self.config.limits.max_train_bytes)
    }

    /// Packs the content for a peer into as many messages as needed.
    pub(in crate::node) fn encode(&self, peer: &str, outgoing: Outgoing<'_>) -> Encoded {
        let Outgoing { header, version, role, mut have, logs, is_cut, .. } = outgoing;
        let Outgoing { budget, limit, next_part, offers, .. } = outgoing;
        // The report about the recipient is sent only once. So is this node's place, because the
        // recipient forgets the member set after the first part.
        let sender = SenderEntry { place: None, ..header.sender.clone() };
        let bare = Header { sender, about_you: None, ..header.clone() };
        let overhead = size::message_overhead(&bare);
        let first = size::message_overhead(&header) + have.as_ref().map_or(0, size::digest);
        let min_slice = self.link.preferred_message_len;
        let slice = budget.min(BYTES_PER_STEP.max(min_slice));
        let mut train_budget =
            TrainBudget { offers, ..TrainBudget::new(self.link, slice, first, overhead) };
        if let Some(limit) = limit {
            // Only one message: the limit leaves no room for further headers.
            let rest = limit.saturating_sub(first);
            train_budget.total = rest.min(budget).min(train_budget.first_room);
            train_budget.first_part = train_budget.total;
        }
        let mut train = if next_part == 0 {
            Train::pack(logs, train_budget, self.rounds.rotation, self.now)
        } else {
            train_budget.first_part = budget;
            Train::pack_on(logs, train_budget, self.now)
        };
        if train.messages.is_empty() {
            // The first message has the digest, and a later one says that there is no more.
            train.messages.push(Vec::new());
        }
        let count = train.messages.len();
        let left = if limit.is_none() { budget.saturating_sub(train.spent) } else { 0 };
        // A smaller slice would consist mostly of headers. If nothing was sent, the next entry
        // exceeds what is left.
        let continues = train.more
            && train.spent > 0
            && left >= min_slice
            && self.out.trains.len() < MAX_PENDING_TRAINS
            && self.out.trains.iter().all(|(other, ..)| **other != *peer);
        let rest = continues.then(|| PendingTrain {
            role: role.of_rest(),
            offers,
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
        let more = train.more || is_cut || matches!(role, Role::Reply(_)) && !self.vouches();
        let mut full = Some(header);
        let encode = |(index, give): (usize, Vec<_>)| {
            let last = !continues && index + 1 == count;
            let part = part(next_part + index, last, more);
            let gossip = match if index == 0 { role } else { role.of_rest() } {
                Role::Request(window) => Gossip::request(have.take(), give, window),
                Role::Reply(window) => Gossip::reply(have.take(), give, window),
                Role::Push => Gossip::push(have.take(), give),
            };
            let gossip = Gossip { part, ..gossip };
            let header = full.take().unwrap_or_else(|| bare.clone());
            Message { header, content: Content::Gossip(gossip) }
                .encode_with(&EncodeOptions::in_version(version))
        };
        let messages = train.messages.into_iter().enumerate().map(encode).collect();
        Encoded { messages, rest, too_large: train.too_large }
    }

    pub(in crate::node) fn send(&mut self, peer: &str, target: &Target, encoded: Encoded) {
        for bytes in encoded.messages {
            self.transmit(Some(peer), target.clone(), bytes);
        }
        // At the end of the queue, so that all peers get their share.
        self.out.trains.extend(encoded.rest.map(|rest| (peer.into(), target.clone(), rest)));
        self.report_too_large(encoded.too_large);
    }

    /// Counts entries that fit into no message, given by owner and version.
    pub(in crate::node) fn report_too_large(&mut self, entries: Vec<(NodeId, u64)>) {
        for (node_id, version) in entries {
            self.out.counters.entries_too_large += 1;
            if self.out.counters.entries_too_large == 1 {
                let id = self.members.public_id(&node_id);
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
        let outgoing = Outgoing {
            offers: reply.offers,
            next_part: reply.next_part,
            ..Outgoing::new(reply.role, header, reply.version, logs, reply.left)
        };
        let encoded = self.encode(&peer, outgoing);
        self.send(&peer, &target, encoded);
    }
}

fn part(index: usize, last: bool, more: bool) -> Part {
    Part { index: u32::try_from(index).unwrap_or(u32::MAX), last, more: more && last }
}
