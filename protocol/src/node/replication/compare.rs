//! Compares what the sender of a digest holds of logs with what this node holds.

use std::ops::Range;
use std::sync::Arc;

use crate::digest::{BUCKET, Digest, Layout, LogState, MemberSet, Scope};
use crate::log::Progress;
use crate::message::Header;
use crate::node::View;
use crate::transfers::{LogToSend, PeerView};

/// Compares what a peer holds of logs with what this node holds.
pub(in crate::node) struct LogComparison<'a> {
    view: View<'a>,
    /// The members of the peer's digest.
    layout: &'a Layout,
    /// This node's place in the member set.
    own_place: Option<usize>,
    /// Whether there is room for members that this node does not know.
    has_room: bool,
    /// There is a conflict about this node's id, so nothing of its own log is sent (rule C4).
    conflict: bool,
    /// Logs of which the peer lacks something.
    pub(in crate::node) to_send: Vec<LogToSend<'a>>,
    /// What this node holds of logs of which the peer has more, or may have. Ascending by position.
    pub(in crate::node) ours: Vec<LogState>,
}

impl<'a> LogComparison<'a> {
    fn add(&mut self, theirs: &LogState) {
        let (view, layout) = (self.view, self.layout);
        let peer = PeerView::from(theirs);
        let Some(place) = layout.place(theirs.position) else {
            if theirs.version > 0 {
                self.request_unknown(theirs.position);
            }
            return;
        };
        if Some(place) == self.own_place {
            self.add_own(peer);
        } else if let (Some(owner), Some(member)) =
            (layout.set().get(place), view.members.at(layout.set(), place))
        {
            // A peer that pulls this log elsewhere learns of another source (rule T2).
            let is_source =
                peer.progress == Some(Progress::ELSEWHERE) && theirs.version < member.version();
            if theirs.version > member.version() || is_source {
                self.ours.push(member.log_state(theirs.position));
            }
            self.to_send.extend(view.to_send(&owner.node_id, member, peer, theirs.version == 0));
        }
    }

    /// Requests the log of a member that this node does not know. The list is bounded, because a
    /// short compressed message can name millions of members.
    fn request_unknown(&mut self, position: u32) {
        if self.has_room && self.ours.len() < self.view.config.limits.max_nodes {
            self.ours.push(LogState { position, version: 0, progress: None });
        }
    }

    fn add_own(&mut self, peer: PeerView) {
        if !self.conflict {
            self.to_send.extend(self.view.own_to_send(peer));
        }
    }
}

impl<'a> View<'a> {
    /// The members that a digest is about; `None` if it refers to a member set that this node does
    /// not have (rule P10).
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
            Scope::Set { fingerprint, first, count } => {
                let first = usize::try_from(*first).ok()?;
                let end = first.checked_add(usize::try_from(*count).ok()?)?;
                if *fingerprint != hash.fingerprint(set.hash(), header.nonce) || end > set.len() {
                    return None;
                }
                let sender = set.place_of(&sender.node_id);
                Some(Layout::run(set, first..end, sender))
            }
            Scope::Range { start, end, hashes } => {
                let range = set.range(start, end.as_deref());
                Some(Layout::find(set, range, hashes, hash, header.nonce, sender_hash()))
            }
            Scope::Hashes { nonce, hashes } => {
                let all = 0..set.len();
                let mut layout = Layout::find(set, all, hashes, hash, *nonce, sender_hash());
                // The digest does not claim to be complete.
                layout.missing.clear();
                Some(layout)
            }
            Scope::AsRequested { .. } | Scope::UnknownSet => None,
        }
    }

    /// Compares what the sender of a digest holds with what this node holds. If there is a
    /// `conflict` about this node's id, nothing of its own log is sent.
    pub(in crate::node) fn compare_logs(
        self,
        layout: &'a Layout,
        digest: &Digest<'_>,
        header: &Header<'_>,
        conflict: bool,
    ) -> LogComparison<'a> {
        let own_place = layout.set().place_of(&self.config.node_id);
        let has_room = self.has_room();
        let (to_send, ours) = (Vec::new(), Vec::new());
        let mut comparison =
            LogComparison { view: self, layout, own_place, has_room, conflict, to_send, ours };
        let mut listed = digest.versions.listed.iter().peekable();
        // Members whose versions are covered by hashes.
        for (bucket, hash) in digest.versions.hashes.iter().enumerate() {
            let first = bucket * BUCKET;
            let end = layout.len().min(first + BUCKET);
            let mut theirs = self.members.hash().versions(header.nonce);
            // The members to list if the hashes differ, as one bit for each position in the bucket.
            let mut unlisted = 0_u32;
            for position in positions(first..end) {
                let state = listed.next_if(|state| state.position == position);
                if layout.is_sender(position) {
                    theirs.add(header.sender.version);
                    continue;
                }
                let place = layout.place(position);
                let member = place.and_then(|place| self.members.at(layout.set(), place));
                theirs.add(match (state, member) {
                    (Some(state), _) => state.version,
                    (None, Some(member)) => member.version(),
                    (None, None) if place.is_some() && place == own_place => self.own.log.version(),
                    (None, None) => 0,
                });
                match state {
                    Some(state) => comparison.add(state),
                    None if member.is_some() => unlisted |= 1 << (position % u32::BITS),
                    None if place.is_none() => comparison.request_unknown(position),
                    None => {}
                }
            }
            if theirs.finish() != *hash {
                // Some of these differ. The sender will see which.
                let is_unlisted = |position: &u32| unlisted >> (position % u32::BITS) & 1 == 1;
                for position in positions(first..end).filter(is_unlisted) {
                    let place = layout.place(position);
                    let member = place.and_then(|place| self.members.at(layout.set(), place));
                    comparison.ours.extend(member.map(|member| member.log_state(position)));
                }
            }
        }
        for state in listed {
            if !layout.is_sender(state.position) {
                comparison.add(state);
            }
        }
        if let Some(position) = layout.sender() {
            comparison.ours.extend(self.missing_of_sender(position, header));
        }
        for place in &layout.missing {
            if Some(*place) == own_place {
                comparison.add_own(PeerView::default());
            } else if let (Some(owner), Some(member)) =
                (layout.set().get(*place), self.members.at(layout.set(), *place))
            {
                comparison.to_send.extend(self.to_send(
                    &owner.node_id,
                    member,
                    PeerView::default(),
                    true,
                ));
            }
        }
        // After a restart, this node has the log of the sender's earlier incarnation.
        comparison.to_send.retain(|log| **log.node_id != *header.sender.node_id);
        comparison.ours.sort_unstable_by_key(|state| state.position);
        comparison.ours.dedup_by_key(|state| state.position);
        comparison
    }

    /// What this node holds of the sender's log, if the sender has written more.
    fn missing_of_sender(self, position: u32, header: &Header<'_>) -> Option<LogState> {
        let sender = &header.sender;
        if header.observer {
            return None;
        }
        let member = self.members.get(&sender.node_id);
        let Some(member) = member.filter(|member| member.incarnation == sender.incarnation) else {
            return Some(LogState { position, version: 0, progress: None });
        };
        (sender.version > member.version()).then(|| member.log_state(position))
    }

    /// This node's place in the member set of a request, if the requester knows it by that.
    pub(in crate::node) fn own_place(
        self,
        digest: &Digest<'_>,
        set: &Arc<MemberSet>,
    ) -> Option<u32> {
        // Hashes may refer to a part of another set.
        let is_set = matches!(digest.scope, Scope::Set { .. });
        let place = set.place_of(&self.config.node_id).filter(|_| is_set)?;
        let is_same = set
            .get(place)
            .is_some_and(|member| member.incarnation == self.own.identity.incarnation);
        u32::try_from(place).ok().filter(|_| is_same && !self.own.is_observer())
    }
}

fn positions(range: Range<usize>) -> impl Iterator<Item = u32> {
    range.map(|position| u32::try_from(position).unwrap_or(u32::MAX))
}
