//! Builds the digests for requests (rules P3 and P10 to P13).
//!
//! A *digest* summarises what this node holds for a range of members. Each member has a *cell* with
//! its compressed heartbeat. Log versions are hashed in buckets, and only *listed* explicitly where
//! they are likely to differ. A member's *place* is its index in the sorted member set, and its
//! *position* is its index in one digest.
//!
//! The range is first split into *drafts* that each fit in a message. The hashes are added
//! afterwards, because they are salted with that message's nonce.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::digest::{
    BUCKET, Cell, Digest, Heartbeats, LogState, MemberSet, Scope, Versions, cell_of,
};
use crate::id::NodeId;
use crate::members::Member;
use crate::message::Header;
use crate::node::View;
use crate::tuning::{Intervals, MAX_LEAVE_TIME};
use crate::wire::size;

/// How long after a change digests list a log's version explicitly (rule P11).
///
/// This lets the reply carry the missing entries. Afterwards, most nodes have the change, and the
/// shared hash is cheaper.
const VERSION_LISTED: Intervals = Intervals(3);

/// One member's contribution to a digest.
struct MemberDigest {
    cell: Cell,
    heartbeat: u64,
    version: u64,
    /// Set if its version is listed explicitly. The position is assigned when it is added.
    listed: Option<LogState>,
}

/// A digest of consecutive members that is under construction, and has no hashes yet.
pub(in crate::node) struct DigestDraft<'a> {
    /// The first node id of the range that the digest covers.
    pub(in crate::node) start: &'a str,
    /// The place of the first member.
    first: usize,
    heartbeats: Heartbeats,
    versions: Versions,
    /// The versions of all members, for the hashes.
    all_versions: Vec<u64>,
    /// Positions and heartbeats of the members that are not alive, for their hash.
    not_alive: Vec<(u32, u64)>,
    /// The encoded size of all cells, in bits.
    cell_bits: usize,
    /// The encoded size of the listed versions, in bytes.
    listed_len: usize,
}

impl<'a> DigestDraft<'a> {
    /// Creates an empty draft that starts at the first of `places`, with capacity for all of them.
    fn new(start: &'a str, places: Range<usize>) -> DigestDraft<'a> {
        let cells = Vec::with_capacity(places.len());
        DigestDraft {
            start,
            first: places.start,
            heartbeats: Heartbeats { cells, ..Heartbeats::default() },
            versions: Versions::default(),
            all_versions: Vec::with_capacity(places.len()),
            not_alive: Vec::new(),
            cell_bits: 0,
            listed_len: 0,
        }
    }

    /// Returns the number of members.
    fn count(&self) -> usize {
        self.heartbeats.cells.len()
    }

    /// Returns the places of the members.
    pub(in crate::node) fn places(&self) -> Range<usize> {
        self.first..self.first + self.count()
    }

    /// Returns the encoded size in bytes that the draft would have with this member.
    fn len_with(&self, member: &MemberDigest, by_hashes: bool) -> usize {
        let cell_bits = self.cell_bits + size::cell(&member.cell);
        let listed = member.listed.as_ref().map_or(0, size::log_state);
        size::members(self.count() + 1, cell_bits, by_hashes) + self.listed_len + listed
    }

    fn add(&mut self, member: MemberDigest) {
        let position = u32::try_from(self.count()).unwrap_or(u32::MAX);
        self.cell_bits += size::cell(&member.cell);
        self.heartbeats.cells.push(member.cell);
        self.all_versions.push(member.version);

        if let Some(listed) = member.listed {
            self.listed_len += size::log_state(&listed);
            self.versions.listed.push(LogState { position, ..listed });
        }
        if matches!(member.cell, Cell::NotAlive) {
            self.not_alive.push((position, member.heartbeat));
        }
    }
}

impl View<'_> {
    /// Splits the members from `start` to `end` into drafts that fit in requests with this header.
    ///
    /// `peer` is the recipient. With `by_hashes`, each member also needs room for a hash of its id.
    pub(in crate::node) fn draft_digests<'s>(
        self,
        set: &'s Arc<MemberSet>,
        start: &'s str,
        end: Option<&str>,
        peer: Option<&str>,
        header: &Header<'_>,
        by_hashes: bool,
    ) -> Vec<DigestDraft<'s>> {
        // The last node id of a range is not known yet, so reserve the maximum.
        let end_len = if by_hashes { NodeId::MAX_LEN } else { 0 };
        let room = |start: &str| {
            let overhead =
                size::message_overhead(header) + size::digest_overhead(start.len(), end_len);
            self.link.preferred_message_len.saturating_sub(overhead)
        };

        let places = set.range(start, end);
        let peer = peer.and_then(|peer| set.place_of(peer));
        let mut drafts = Vec::new();
        let mut draft = DigestDraft::new(start, places.clone());
        let mut draft_room = room(start);
        for place in places.clone() {
            let Some(set_member) = set.get(place) else { break };
            let member = match self.members.at(set, place) {
                Some(member) => self.member_digest(member, peer == Some(place)),
                None => self.own_digest(),
            };

            let is_full = draft.count() > 0 && draft.len_with(&member, by_hashes) > draft_room;
            if is_full {
                drafts.push(draft);
                draft = DigestDraft::new(&set_member.node_id, place..places.end);
                draft_room = room(&set_member.node_id);
            }
            draft.add(member);
        }
        drafts.push(draft);
        drafts
    }

    /// Summarises a member. Its version is listed if its log has changed recently, is being
    /// transferred, or belongs to the recipient (`is_peer`).
    fn member_digest(self, member: &Member, is_peer: bool) -> MemberDigest {
        // List a leave for longer. Without the version, a peer that has missed the leave would read
        // the cell as a report that the member has crashed (rule R2).
        let for_leave = if member.has_left() { MAX_LEAVE_TIME } else { Duration::ZERO };
        let since = self.now - VERSION_LISTED.of(self.config.gossip_interval).max(for_leave);
        let lists_log =
            member.changed_at >= since || is_peer || member.incoming.transfer().is_some();

        let cell = self.cell_of(member);
        MemberDigest {
            cell: member.check.as_ref().map_or(cell, |check| check.cell(cell)),
            heartbeat: member.vitals.heartbeat(),
            version: member.version(),
            listed: lists_log.then(|| member.log_state(0)),
        }
    }

    /// Summarises this node. Its version is never listed, because it is in the header.
    fn own_digest(self) -> MemberDigest {
        let heartbeat = self.own.identity.heartbeat;
        let age = self.own.identity.age(self.now);
        let cell = cell_of(heartbeat, age, self.config.gossip_interval);
        MemberDigest { cell, heartbeat, version: self.own.log.version(), listed: None }
    }

    /// Identifies the members of a digest, either by a hash of each or by their places in the set.
    pub(in crate::node) fn digest_scope<'s>(
        self,
        set: &MemberSet,
        places: Range<usize>,
        by_hashes: bool,
        nonce: u64,
        start: &'s str,
        end: Option<&'s str>,
    ) -> Scope<'s> {
        let hash = self.members.hash();
        if by_hashes {
            let hashes =
                set.slice(places).iter().map(|member| hash.short(member.hash, nonce)).collect();
            return Scope::Range {
                start: Cow::Borrowed(start),
                end: end.map(Cow::Borrowed),
                hashes,
            };
        }

        let to_u32 = |index: usize| u32::try_from(index).unwrap_or(u32::MAX);
        let first = to_u32(places.start);
        let count = to_u32(places.len());
        Scope::Set { fingerprint: hash.fingerprint(set.hash(), nonce), first, count }
    }

    /// Completes a draft by adding the hashes, which are salted with `nonce`.
    pub(in crate::node) fn finish_digest<'s>(
        self,
        draft: DigestDraft<'_>,
        scope: Scope<'s>,
        nonce: u64,
    ) -> Digest<'s> {
        let hash = self.members.hash();
        let bucket = |versions: &[u64]| {
            let mut bucket = hash.versions(nonce);
            for version in versions {
                bucket.add(*version);
            }
            bucket.finish()
        };

        let DigestDraft { mut heartbeats, mut versions, all_versions, not_alive, .. } = draft;
        versions.hashes = all_versions.chunks(BUCKET).map(bucket).collect();
        if !not_alive.is_empty() {
            let mut hash = hash.heartbeats(nonce);
            for (position, heartbeat) in not_alive {
                hash.add(position, heartbeat);
            }
            heartbeats.not_alive = hash.finish();
        }
        Digest { scope, heartbeats, versions }
    }
}
