//! Compares the log versions in a peer's digest with this node's, to find what each side is missing
//! (rules P10 and P11).
//!
//! To save space, a digest contains no node ids. It refers to each member by a *position*, which a
//! [`Layout`] maps to a *place*: the member's index in this node's sorted member set. A position
//! without a place belongs to a node that is unknown here.
//!
//! Only some versions are *listed* explicitly. The others are covered by one hash for each *bucket*
//! of [`BUCKET`] consecutive positions.
//!
//! A *log* is one node's key-value pairs, and its *version* grows with each write. A *digest*
//! summarises the versions that its sender has. This node requests a log by reporting its own,
//! lower version of it. The numbered rules are in `docs/internals/algorithm.md`.

use std::ops::Range;
use std::sync::Arc;

use crate::digest::{BUCKET, Digest, Layout, LogState, MemberSet, Scope};
use crate::log::Progress;
use crate::message::Header;
use crate::node::View;
use crate::transfers::{LogToSend, PeerView};

/// The differences between a peer's logs and this node's.
pub(in crate::node) struct LogComparison<'a> {
    view: View<'a>,
    /// The members of the peer's digest.
    layout: &'a Layout,
    /// This node's place in the member set.
    own_place: Option<usize>,
    /// Whether there is room for new members.
    has_room: bool,
    /// Whether another process may be using this node's id. If so, nothing of this node's own log
    /// is sent (rule C4).
    conflict: bool,
    /// The logs in which the peer is behind.
    pub(in crate::node) to_send: Vec<LogToSend<'a>>,
    /// This node's versions to report to the peer, mainly of logs in which the peer is or may be
    /// ahead. They are sorted by position, without duplicates.
    pub(in crate::node) ours: Vec<LogState>,
}

impl<'a> LogComparison<'a> {
    /// Compares the versions that a digest lists or covers with hashes, except for the sender's
    /// own.
    fn add_versions(&mut self, digest: &Digest<'_>, header: &Header<'_>) {
        let LogComparison { view, layout, own_place, .. } = *self;
        let mut listed = digest.versions.listed.iter().peekable();

        for (index, their_hash) in digest.versions.hashes.iter().enumerate() {
            let first = index * BUCKET;
            let bucket = first..layout.len().min(first + BUCKET);

            // Compute the hash that the peer would have sent if all its unlisted versions matched
            // this node's.
            let mut expected_hash = view.members.hash().versions(header.nonce);
            let mut unlisted_bits = 0;
            for position in positions(bucket.clone()) {
                let state = listed.next_if(|state| state.position == position);
                if layout.is_sender(position) {
                    expected_hash.add(header.sender.version);
                    continue;
                }

                let place = layout.place(position);
                let member = place.and_then(|place| view.members.at(layout.set(), place));
                expected_hash.add(match (state, member) {
                    (Some(state), _) => state.version,
                    (None, Some(member)) => member.version(),
                    (None, None) if place.is_some() && place == own_place => view.own.log.version(),
                    (None, None) => 0,
                });

                match state {
                    Some(state) => self.add_listed(state),
                    None if member.is_some() => unlisted_bits |= bucket_bit(position),
                    None if place.is_none() => self.request_unknown(position),
                    None => {}
                }
            }

            // Only the peer can tell which of the unlisted versions differ, so report them all.
            if expected_hash.finish() != *their_hash {
                let is_unlisted = |position: &u32| unlisted_bits & bucket_bit(*position) != 0;
                for position in positions(bucket).filter(is_unlisted) {
                    self.report_version(position);
                }
            }
        }

        // The remaining listed versions are not covered by any hash.
        for state in listed {
            if !layout.is_sender(state.position) {
                self.add_listed(state);
            }
        }
    }

    /// Reports this node's version of the member at a position.
    fn report_version(&mut self, position: u32) {
        let place = self.layout.place(position);
        let member = place.and_then(|place| self.view.members.at(self.layout.set(), place));
        self.ours.extend(member.map(|member| member.log_state(position)));
    }

    /// Sends the entire logs of the members that the peer's digest shows to be unknown to it.
    fn add_unknown_to_peer(&mut self) {
        let LogComparison { view, layout, .. } = *self;

        for &place in &layout.missing {
            if Some(place) == self.own_place {
                self.add_own(PeerView::default());
            } else if let Some(owner) = layout.set().get(place)
                && let Some(member) = view.members.at(layout.set(), place)
            {
                let is_urgent = true;
                let log = view.to_send(&owner.node_id, member, PeerView::default(), is_urgent);
                self.to_send.extend(log);
            }
        }
    }

    /// Compares one version that the peer has listed explicitly.
    fn add_listed(&mut self, theirs: &LogState) {
        let LogComparison { view, layout, .. } = *self;
        let peer = PeerView::from(theirs);
        let Some(place) = layout.place(theirs.position) else {
            if theirs.version > 0 {
                self.request_unknown(theirs.position);
            }
            return;
        };

        if Some(place) == self.own_place {
            self.add_own(peer);
        } else if let Some(owner) = layout.set().get(place)
            && let Some(member) = view.members.at(layout.set(), place)
        {
            // If the peer is pulling this log from another node, tell it that this one could be a
            // source too (rule T2).
            let is_source =
                peer.progress == Some(Progress::ELSEWHERE) && theirs.version < member.version();
            if theirs.version > member.version() || is_source {
                self.ours.push(member.log_state(theirs.position));
            }

            let is_urgent = theirs.version == 0;
            self.to_send.extend(view.to_send(&owner.node_id, member, peer, is_urgent));
        }
    }

    /// Requests the log of an unknown node, by reporting version 0 for it.
    ///
    /// The number of such requests is bounded, because a small compressed message can list millions
    /// of nodes.
    fn request_unknown(&mut self, position: u32) {
        if self.has_room && self.ours.len() < self.view.config.limits.max_nodes {
            self.ours.push(LogState { position, version: 0, progress: None });
        }
    }

    /// Sends this node's own log if the peer is behind.
    fn add_own(&mut self, peer: PeerView) {
        if !self.conflict {
            self.to_send.extend(self.view.own_to_send(peer));
        }
    }
}

impl<'a> View<'a> {
    /// Maps the positions in a digest to this node's members.
    ///
    /// Returns `None` if the digest refers to a member set that this node does not have (rule P10).
    pub(in crate::node) fn layout_of(
        self,
        set: Arc<MemberSet>,
        header: &Header<'_>,
        digest: &Digest<'_>,
    ) -> Option<Layout> {
        let hash = self.members.hash();
        let sender = &header.sender;
        let sender_hash = || hash.member(&sender.node_id, &sender.incarnation);

        match &digest.scope {
            // Consecutive members of a set that both nodes must have, as the fingerprint checks.
            Scope::Set { fingerprint, first, count } => {
                let first = usize::try_from(*first).ok()?;
                let end = first.checked_add(usize::try_from(*count).ok()?)?;
                if *fingerprint != hash.fingerprint(set.hash(), header.nonce) || end > set.len() {
                    return None;
                }
                let sender = set.place_of(&sender.node_id);
                Some(Layout::run(set, first..end, sender))
            }
            // All of the peer's members in a range of node ids, each identified by a hash.
            Scope::Range { start, end, hashes } => {
                let range = set.range(start, end.as_deref());
                Some(Layout::from_hashes(set, range, hashes, hash, header.nonce, sender_hash()))
            }
            Scope::Hashes { nonce, hashes } => {
                let all = 0..set.len();
                let mut layout = Layout::from_hashes(set, all, hashes, hash, *nonce, sender_hash());
                // Such a digest covers only some members, so the others may still be known to the
                // peer.
                layout.missing.clear();
                Some(layout)
            }
            Scope::AsRequested { .. } | Scope::UnknownSet => None,
        }
    }

    /// Compares the log versions in a peer's digest with this node's.
    ///
    /// If there is a `conflict` about this node's id, nothing of its own log is sent.
    pub(in crate::node) fn compare_logs(
        self,
        layout: &'a Layout,
        digest: &Digest<'_>,
        header: &Header<'_>,
        conflict: bool,
    ) -> LogComparison<'a> {
        let mut comparison = LogComparison {
            view: self,
            layout,
            own_place: layout.set().place_of(&self.config.node_id),
            has_room: self.has_room(),
            conflict,
            to_send: Vec::new(),
            ours: Vec::new(),
        };

        comparison.add_versions(digest, header);
        if let Some(position) = layout.sender() {
            comparison.ours.extend(self.missing_of_sender(position, header));
        }
        comparison.add_unknown_to_peer();

        // If the sender has restarted, do not send it the log of its own earlier incarnation.
        comparison.to_send.retain(|log| **log.node_id != *header.sender.node_id);
        comparison.ours.sort_unstable_by_key(|state| state.position);
        comparison.ours.dedup_by_key(|state| state.position);
        comparison
    }

    /// Returns this node's version of the sender's own log, if the sender has written more.
    fn missing_of_sender(self, position: u32, header: &Header<'_>) -> Option<LogState> {
        let sender = &header.sender;
        // An observer reads the cluster's state, but publishes no log.
        if header.observer {
            return None;
        }

        let member = self.members.get(&sender.node_id);
        let Some(member) = member.filter(|member| member.incarnation == sender.incarnation) else {
            return Some(LogState { position, version: 0, progress: None });
        };
        (sender.version > member.version()).then(|| member.log_state(position))
    }

    /// Returns this node's place in the member set, if a reply to the digest can use that instead
    /// of its id.
    pub(in crate::node) fn own_place(
        self,
        digest: &Digest<'_>,
        set: &Arc<MemberSet>,
    ) -> Option<u32> {
        // Other scopes may refer to a part of a different set.
        let is_same_set = matches!(digest.scope, Scope::Set { .. });
        if !is_same_set || self.own.is_observer() {
            return None;
        }

        let place = set.place_of(&self.config.node_id)?;
        if set.get(place)?.incarnation != self.own.identity.incarnation {
            return None;
        }
        u32::try_from(place).ok()
    }
}

/// Returns the bit that represents a position in a bit set for its bucket.
fn bucket_bit(position: u32) -> u32 {
    1 << (position % u32::BITS)
}

fn positions(range: Range<usize>) -> impl Iterator<Item = u32> {
    range.map(|position| u32::try_from(position).unwrap_or(u32::MAX))
}
