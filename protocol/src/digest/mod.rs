//! Digests: compact summaries of the heartbeats and log versions that a node holds.
//!
//! Two nodes compare digests to find out what each is missing (docs/internals/algorithm.md, rules
//! P10 to P13).
//!
//! A digest starts with a [`Scope`], which identifies the members that it covers. If both nodes
//! have the same *member set*, the list of all members sorted by id, the scope is a range of that
//! list. Otherwise it has a [short hash](short_hash) for each member. Everything after the scope
//! refers to members by their *position* in it.
//!
//! Each member's heartbeat is abbreviated to a [`Cell`]. The log versions of 32 members share one
//! hash, and recently changed ones are also listed individually.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::Incarnation;
use crate::log::Progress;

mod cell;
mod hash;
mod layout;
mod set;

pub(crate) use cell::{Reading, apparent_difference, cell_age, cell_of, is_later, read};
pub(crate) use hash::{FullHash, HeartbeatHash, MemberHasher, fixed_hash, mix};
pub(crate) use layout::Layout;
pub(crate) use set::{MemberSet, SetMember};

/// How many members share one hash of their log versions.
///
/// Larger buckets would shorten every digest, but a reply lists all versions of a bucket whose hash
/// differs (rule P11).
pub const BUCKET: usize = 32;

/// The highest age code in a [`Cell`]: 32 intervals or more.
pub const MAX_CELL_AGE: u8 = 29;

/// The modulus of the heartbeat in a [`Cell`].
///
/// A modulus of 4 would keep dead nodes alive on links with jitter.
pub const HEARTBEAT_WRAP: u8 = 8;

/// Returns the short hash of a member in a message with this nonce.
///
/// This is for tools and tests that use the protocol without a [`Node`](crate::Node).
pub fn short_hash(
    cluster_id_hash: u64,
    nonce: u64,
    node_id: &str,
    incarnation: &Incarnation,
) -> u32 {
    let hash = MemberHasher::new(cluster_id_hash, u64::MAX);
    hash.short(hash.member(node_id, incarnation), nonce)
}

/// A summary of the heartbeats and log versions that a node has for some or all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest<'a> {
    /// The members. Everything else refers to them by position, from 0.
    pub scope: Scope<'a>,
    /// Their heartbeats.
    pub heartbeats: Heartbeats,
    /// The versions of their logs.
    pub versions: Versions,
}

impl Digest<'_> {
    /// Creates a digest of selected logs. `hashes` identify their owners, and are mixed with
    /// `nonce`.
    pub(crate) fn of_logs(nonce: u64, hashes: Vec<u32>, listed: Vec<LogState>) -> Self {
        let versions = Versions { hashes: Vec::new(), listed };
        Digest { scope: Scope::Hashes { nonce, hashes }, versions, ..Digest::default() }
    }
}

/// The members that a digest is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope<'a> {
    /// Consecutive members of the member set with this fingerprint.
    Set {
        /// Hash of the message's nonce, and of all ids and incarnations in the set, in order.
        fingerprint: u64,
        /// The index of the first of these members in the set.
        first: u32,
        /// Number of members.
        count: u32,
    },
    /// All members in a range of node ids, by their short hashes.
    Range {
        /// First node id of the range; empty for the first of all.
        start: Cow<'a, str>,
        /// First node id after the range; `None` if the range has no end.
        end: Option<Cow<'a, str>>,
        /// The hashes, mixed with the message's nonce, in the order of the node ids.
        hashes: Vec<u32>,
    },
    /// Any members, by their short hashes.
    Hashes {
        /// The nonce that the hashes are mixed with.
        ///
        /// It may be that of an earlier message: a reply repeats hashes that it cannot resolve.
        nonce: u64,
        /// The hashes, in any order.
        hashes: Vec<u32>,
    },
    /// In a reply: the members of the request.
    AsRequested {
        /// Number of members.
        count: u32,
        /// Whether the responder has the same member set.
        same_set: bool,
    },
    /// The responder does not have the member set of the request. The digest says nothing else.
    UnknownSet,
}

impl Default for Scope<'_> {
    fn default() -> Self {
        Scope::Hashes { nonce: 0, hashes: Vec::new() }
    }
}

impl Scope<'_> {
    /// Returns the number of members.
    pub fn count(&self) -> usize {
        match self {
            Scope::Set { count, .. } | Scope::AsRequested { count, .. } => {
                usize::try_from(*count).unwrap_or(usize::MAX)
            }
            Scope::Range { hashes, .. } | Scope::Hashes { hashes, .. } => hashes.len(),
            Scope::UnknownSet => 0,
        }
    }

    /// Returns whether the digest has a cell for each member, and a version hash for each bucket.
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self, Scope::Set { .. } | Scope::Range { .. })
    }
}

/// The heartbeats in a digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeats {
    /// One for each member, in a [`Scope::Set`] or [`Scope::Range`].
    pub cells: Vec<Cell>,
    /// Hash of the heartbeats of all members with [`Cell::NotAlive`]; 0 if there are none.
    pub not_alive: u32,
    /// In a reply: members for which the responder has a later heartbeat. Ascending by position.
    pub newer: Vec<(u32, Cell)>,
    /// In a reply: full heartbeats of members that one of the two nodes does not consider alive.
    ///
    /// Ascending by position.
    pub listed: Vec<Heartbeat>,
}

/// The heartbeat of a member, usually in seven bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cell {
    /// The sender considers the member alive.
    Live {
        /// The latest heartbeat modulo [`HEARTBEAT_WRAP`].
        heartbeat: u8,
        /// A code for the heartbeat's age, up to [`MAX_CELL_AGE`].
        ///
        /// Up to 22, the range of code `n` begins at `n` half intervals. Each higher code begins
        /// three intervals after the previous one.
        age: u8,
    },
    /// The sender considers the member dead, or it has left.
    NotAlive,
}

/// A member's full heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Position of the member.
    pub position: u32,
    /// The latest heartbeat that the sender has.
    pub heartbeat: u64,
    /// Time since the owner emitted it; `None` if unknown.
    pub age: Option<Duration>,
}

/// The log versions in a digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// One hash for each [`BUCKET`] of members, in a [`Scope::Set`] or [`Scope::Range`].
    pub hashes: Vec<u16>,
    /// Individually listed versions, in ascending order of position.
    pub listed: Vec<LogState>,
}

/// The sender's version of one member's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogState {
    /// Position of the member.
    pub position: u32,
    /// The version of the sender's copy of the log, or 0 if it has none.
    pub version: u64,
    /// How much of a later state the sender has received, if one is arriving.
    ///
    /// Boxed because it is rare, and would otherwise enlarge every element of a long list.
    pub progress: Option<Box<Progress>>,
}
