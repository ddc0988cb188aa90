//! Messages, as the state machine sees them. For their encoding, see [`wire`](crate::wire).
//!
//! All gossip uses one type, [`Gossip`]. It has a *digest* of what the sender holds, *deltas* with
//! the log entries that the recipient is missing, and the number of bytes that the sender accepts
//! in return. It serves three purposes:
//!
//! - In an *exchange*, two nodes reconcile their states with a request, a reply and a follow-up.
//! - A *push* forwards a new write along a spanning tree, in which each relay serves one *branch*.
//! - In a *transfer*, a *reader* pulls a large log from a *source*. If the reader keeps
//!   acknowledging the parts with *credit*, the reply is called a *stream*. These messages may have
//!   an *annex* with extra fields.
//!
//! # Kinds
//!
//! The kind of a message follows from its fields, and from what it [echoes](Header::echo): the
//! nonce of a request, or a *token* that validates the sender's address.
//!
//! | kind | says | on the wire |
//! | --- | --- | --- |
//! | request | "this is what I hold" | not a reply; `wants` is above 0, and 1 if it accepts no deltas |
//! | reply | "this is what you lack, and what I lack" | a reply that echoes a request |
//! | follow-up | "this is what you lacked": it ends an exchange | not a reply; `wants` is 0; it echoes a token |
//! | push | "this has just changed" | like a follow-up, but it echoes no token |
//! | direct push | "this has just changed; do not forward it" | a push or a stream offer with a `part.index` of 1, and an echo of 0 |
//! | list | "these logs have just changed" | a push without deltas |
//! | hand-back | "I reach nobody in my branch; serve it yourself" | a push with an empty list, and an offer of another node's log |
//! | stream offer | "parts follow, as if you had pulled this" | a push with `part.more`, an echo of 0, and an offer |
//! | pull | "send me these large logs" | a request with the annex *pull*; `part.last` unless credit follows |
//! | pull to a fetcher | "if you lack these logs, fetch them for me" | a pull with `part.more` |
//! | credit | "so many parts have arrived; go on" | a pull whose `part.index` is that number |
//! | receipt | "I need nothing more from this reply" | a credit with `part.last` that names no log; `part.more` allows a stream offer |
//! | part | the entries of a pulled log | a reply that echoes a pull; in a stream, `wants` is above 0 |
//! | busy | "I have more, but not now" | a part with the annex *busy* |
//! | ready | "pull again now" | a part other than the first, without deltas and annex |
//!
//! Some elements within a message also have a special meaning:
//!
//! | element | says | on the wire |
//! | --- | --- | --- |
//! | offer | "you can pull this log from me" | a delta with a head, but no range of entries |
//! | piece | a slice of a large value | the last delta of a part with the annex *piece* |
//! | announcement | "I do not keep up with pushes" | the annex *busy* in a request, or in the first message of its reply |
//! | doubt | "this member's port is closed to me" | in a request, a cell with the highest age |
//! | accusation | "this member is not alive" | in a request, [`Cell::NotAlive`](crate::digest::Cell::NotAlive) for a member that the recipient considers alive |

mod kind;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::id::Incarnation;
use crate::log::{Head, LogDelta};
use crate::wire::VersionRange;

pub(crate) use kind::{Echo, GossipKind, PullStep, Token, Window};

/// Header and content of a message.
///
/// A [`Packet`](crate::wire::Packet) adds the wire version, the compression flag and the annex.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message<'a> {
    /// Fields that every message has.
    pub header: Header<'a>,
    /// The content.
    pub content: Content<'a>,
}

/// The content of a message.
#[allow(clippy::large_enum_variant, reason = "nearly all messages are of the large one")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Content<'a> {
    /// Gossip between members.
    Gossip(Gossip<'a>),
    /// The sender of a request is not accepted.
    Rejected {
        /// The reason for the rejection.
        reason: Rejection,
    },
}

/// A gossip message between members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gossip<'a> {
    /// Whether this is a reply to the message whose nonce it echoes.
    pub is_reply: bool,
    /// Position among the messages of one reply.
    pub part: Part,
    /// The digest of the sender's state.
    pub have: Option<Digest<'a>>,
    /// The deltas that the recipient appears to be missing.
    pub give: Vec<LogDelta<'a>>,
    /// How many bytes of deltas the sender accepts in return.
    ///
    /// A message that is not a reply is a request if this is above 0, and a follow-up or a push
    /// otherwise. In a part of a stream, this is the largest credit that the source uses.
    pub wants: u64,
}

/// Position among messages that belong together. Each can be applied alone, in any order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The index of this part, starting at 0. In a push, 1 asks the recipient not to forward it.
    pub index: u32,
    /// Whether this is the last part.
    pub last: bool,
    /// A flag whose meaning depends on the [kind of message](self#kinds).
    ///
    /// | in | meaning |
    /// | --- | --- |
    /// | the last part of a reply to a request | the sender has more than these messages carry, or cannot vouch for the cluster's state yet (rule P14) |
    /// | the last part of a follow-up or of a leave | the sender has more than these messages carry |
    /// | the last part of a reply to a pull, including *busy* | the source has more, so the reader should pull again |
    /// | the first message of a pull | the recipient should fetch the logs that it lacks (rule T2) |
    /// | a receipt | the source may open the next stream itself (rule T8) |
    /// | a push whose first delta is an offer | a stream of that log follows (rule T8) |
    pub more: bool,
}

impl Default for Part {
    /// Returns the position of a message that is not part of a sequence.
    fn default() -> Part {
        Part { index: 0, last: true, more: false }
    }
}

/// Fields that every message has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header<'a> {
    /// Hash of the cluster id, see [`cluster_id_hash`](crate::wire::cluster_id_hash).
    pub cluster_id_hash: u64,
    /// A random number in a request, or a token in a reply or follow-up.
    ///
    /// The recipient proves its address by echoing the token.
    pub nonce: u64,
    /// In a reply, the nonce of the request. Otherwise the last token that the peer sent, or 0.
    pub echo: u64,
    /// The wire versions that the sender reads.
    pub versions: VersionRange,
    /// The sender's gossip interval, 1 ms to 1 h. On the wire, ages are in tenths of it.
    pub gossip_interval: Duration,
    /// The sender itself.
    pub sender: SenderEntry<'a>,
    /// Whether the sender only observes the cluster, without announcing itself.
    ///
    /// Either another process has its node id (rule C3), or it has no credential yet (rule A1).
    pub observer: bool,
    /// The recipient's address as seen by the sender.
    pub your_addr: Option<SocketAddr>,
    /// The sender's record of the recipient, if newer than the recipient's own claim (rule L4).
    pub about_you: Option<SelfReport<'a>>,
}

/// The sender of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderEntry<'a> {
    /// Its node id. Empty if there is a `place`.
    pub node_id: Cow<'a, str>,
    /// Its incarnation. Zeros if there is a `place`.
    pub incarnation: Incarnation,
    /// The sender's position in the member set, if the digest refers to one.
    ///
    /// A request identifies the set by its fingerprint, and a reply uses the set of the request.
    pub place: Option<u32>,
    /// The sender's heartbeat, which increases by one in each of its rounds.
    pub heartbeat: u64,
    /// Time since the sender last raised its heartbeat.
    pub age: Duration,
    /// Version of its log.
    pub version: u64,
}

/// A peer's record of the recipient's own node id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelfReport<'a> {
    /// The highest incarnation that the peer has seen.
    pub incarnation: Incarnation,
    /// Its latest heartbeat.
    pub heartbeat: u64,
    /// The age of the heartbeat, or `None` if it is unknown because the node has been removed.
    pub age: Option<Duration>,
    /// The version of its log.
    pub version: u64,
    /// Proves the report, if members have credentials.
    pub proof: Option<Proof<'a>>,
}

/// Proves that an incarnation exists: its credential, and a head that it has signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof<'a> {
    /// The credential.
    #[serde(with = "crate::wire::bytes_as_hex")]
    pub credential: Cow<'a, [u8]>,
    /// The head.
    pub head: Cow<'a, Head>,
}

/// The reason why a node was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Rejection {
    /// Its generation is more than a day ahead of the responder's wall clock.
    ///
    /// No later start could supersede it.
    GenerationFromTheFuture,
    /// The responder has reached its limit of nodes.
    TooManyNodes,
}
