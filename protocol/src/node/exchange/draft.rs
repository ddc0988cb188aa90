//! Drafts of the digests in requests: cuts a range of members so that each digest fits into a
//! message, and then adds the hashes.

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
use crate::tuning::{LONGEST_LEAVE, VERSION_LISTED};
use crate::wire::size;

/// What a digest says about one member.
struct MemberDigest {
    cell: Cell,
    heartbeat: u64,
    version: u64,
    listed: Option<LogState>,
}

/// A digest about consecutive members, to which one member is added at a time.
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
    /// Length of all cells, in bits.
    cell_bits: usize,
    listed_len: usize,
}

impl<'a> DigestDraft<'a> {
    /// An empty draft that begins with the first of these places, and has memory for all.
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

    /// Number of members.
    fn count(&self) -> usize {
        self.heartbeats.cells.len()
    }

    /// The places of the members.
    pub(in crate::node) fn places(&self) -> Range<usize> {
        self.first..self.first + self.count()
    }

    /// Length in bytes if this member is added.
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
    /// Cuts a range of members into digests that fit into requests with this header.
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
            if draft.count() > 0 && draft.len_with(&member, by_hashes) > draft_room {
                drafts.push(std::mem::replace(
                    &mut draft,
                    DigestDraft::new(&set_member.node_id, place..places.end),
                ));
                draft_room = room(&set_member.node_id);
            }
            draft.add(member);
        }
        drafts.push(draft);
        drafts
    }

    fn member_digest(self, member: &Member, is_peer: bool) -> MemberDigest {
        // Without the version, a peer that lacks a leave would take the cell for an accusation.
        let for_leave = if member.has_left() { LONGEST_LEAVE } else { Duration::ZERO };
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

    /// This node itself. The version of its log is never listed, because the header has it.
    fn own_digest(self) -> MemberDigest {
        let heartbeat = self.own.identity.heartbeat;
        let age = self.own.identity.age(self.now);
        let cell = cell_of(heartbeat, age, self.config.gossip_interval);
        MemberDigest { cell, heartbeat, version: self.own.log.version(), listed: None }
    }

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
        let (first, count) = (to_u32(places.start), to_u32(places.len()));
        Scope::Set { fingerprint: hash.fingerprint(set.hash(), nonce), first, count }
    }

    /// Adds the hashes to a draft.
    pub(in crate::node) fn finish_digest<'s>(
        self,
        draft: DigestDraft<'_>,
        scope: Scope<'s>,
        nonce: u64,
    ) -> Digest<'s> {
        let hash = self.members.hash();
        let bucket = |versions: &[u64]| {
            let mut bucket = hash.versions(nonce);
            versions.iter().for_each(|version| bucket.add(*version));
            bucket.finish()
        };
        let DigestDraft { mut heartbeats, mut versions, all_versions, not_alive, .. } = draft;
        versions.hashes = all_versions.chunks(BUCKET).map(bucket).collect();
        if !not_alive.is_empty() {
            let mut hash = hash.heartbeats(nonce);
            not_alive.iter().for_each(|(position, heartbeat)| hash.add(*position, *heartbeat));
            heartbeats.not_alive = hash.finish();
        }
        Digest { scope, heartbeats, versions }
    }
}
