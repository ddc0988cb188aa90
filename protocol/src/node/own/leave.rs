//! Leaving: announced to a few peers, which confirm it.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::seq::IteratorRandom;

use crate::digest::{Digest, Layout, LogState, Scope, Versions};
use crate::id::NodeId;
use crate::log::{KEY_STATUS, STATUS_LEFT};
use crate::members::Member;
use crate::message::Header;
use crate::node::exchange::send::Outgoing;
use crate::node::exchange::{Pending, Purpose, RequestOptions};
use crate::node::timers::Timer;
use crate::node::{Node, Target};
use crate::time::Timestamp;
use crate::transfers::PeerView;
use crate::tuning::{LEAVE, LONGEST_LEAVE, stream_patience};

use rand::{RngExt, SeedableRng};

/// How many confirmations are enough.
const ENOUGH: usize = 3;
/// How many peers to notify at once.
const NOTIFIED_AT_ONCE: usize = 6;

/// A leave under way.
#[derive(Clone, Debug)]
pub(in crate::node) struct Leaving {
    confirmed: BTreeSet<NodeId>,
    needed: usize,
    began_at: Timestamp,
    ends: Timestamp,
    /// A peer has fetched parts of the log since.
    is_fetched: bool,
}

/// The result of a leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct LeaveOutcome {
    /// Peers that have confirmed the leave.
    pub confirmed: usize,
    /// How many confirmations were needed: 3, or the number of reachable live peers if that is
    /// lower. With fewer, other nodes may see a failure instead.
    pub needed: usize,
}

impl Node {
    /// Announces that this node leaves. Keep driving it until [`Node::leave_outcome`] returns a
    /// result. That takes at most two intervals, or up to 15 s while peers are still fetching this
    /// node's last writes. For as long as you drive it, it still sees the others. Final for this
    /// incarnation.
    pub fn leave(&mut self, now: Timestamp) {
        self.advance(now);
        if self.leaving.is_some() {
            return;
        }
        let needed = self.witnesses().take(ENOUGH).count();
        let (began_at, ends) = (self.now, self.now + LEAVE.of(self.config.gossip_interval));
        let confirmed = BTreeSet::new();
        self.leaving = Some(Leaving { confirmed, needed, began_at, ends, is_fetched: false });
        self.announce_leave();
    }

    /// The peers that can confirm a leave.
    fn witnesses(&self) -> impl Iterator<Item = &NodeId> {
        let may_answer = |member: &Member| self.partners.may_answer(member);
        let live = self.view().live_within_reach();
        live.filter(move |peer| self.members.get(peer).is_some_and(may_answer))
    }

    /// The result of the leave; `None` while it is in progress.
    pub fn leave_outcome(&self) -> Option<LeaveOutcome> {
        let leaving = self.leaving.as_ref()?;
        let confirmed = leaving.confirmed.len();
        let over = confirmed >= leaving.needed || self.now >= leaving.ends;
        over.then_some(LeaveOutcome { confirmed, needed: leaving.needed })
    }

    /// A peer is fetching this node's log. Nobody can confirm a leave before it has all of it.
    pub(in crate::node) fn prolong_leave(&mut self, round_trip: Duration) {
        let patience = stream_patience(round_trip) + LEAVE.of(self.config.gossip_interval);
        if let Some(leaving) = self.leaving.as_mut().filter(|leaving| self.now < leaving.ends) {
            let ends = (self.now + patience).min(leaving.began_at + LONGEST_LEAVE);
            (leaving.ends, leaving.is_fetched) = (leaving.ends.max(ends), true);
        }
    }

    /// A node that leaves must not be marked dead while its last writes are on their way.
    pub(in crate::node) fn emits_heartbeats(&self) -> bool {
        self.leaving.as_ref().is_none_or(|it| it.is_fetched && self.leave_outcome().is_none())
    }

    /// Writes the status under the current incarnation, and notifies the first peers.
    pub(in crate::node) fn announce_leave(&mut self) {
        self.own.log.set_reserved(KEY_STATUS, STATUS_LEFT, self.now);
        if let Some(leaving) = &mut self.leaving {
            leaving.confirmed.clear();
        }
        self.out.dirty.insert(self.config.node_id.clone());
        self.repeat_leave();
    }

    /// Notifies peers that have not confirmed, until enough have.
    pub(in crate::node) fn repeat_leave(&mut self) {
        let mut rng = self.rng.fork();
        let Some(leaving) = &self.leaving else { return };
        if self.leave_outcome().is_some() {
            return;
        }
        let confirmed = &leaving.confirmed;
        let unconfirmed = self.witnesses().filter(|node_id| !confirmed.contains(*node_id)).cloned();
        let peers = unconfirmed.sample(&mut rng, NOTIFIED_AT_ONCE);
        self.own.seal(&self.config);
        for peer in peers {
            if let Some(target) = self.view().target(&peer) {
                self.tell_leave(target);
            }
        }
        let again = self.now + self.config.gossip_interval / 2;
        self.timers.set(Timer::Leave, again);
    }

    /// Sends the end of this node's log to a peer that probably has the rest, and asks what it has
    /// afterwards.
    fn tell_leave(&mut self, target: Target) {
        let set = self.member_set();
        let nonce = self.rng.random();
        let token = self.view().token_of(&target);
        let (version, one_message) = (self.own.log.version(), self.link.preferred_message_len);
        let options = self.request_options(target.node_id.as_deref(), token);
        let options = RequestOptions { by_hashes: true, window: 0, ..options };
        let hash = self.members.hash();
        let me = hash.member(&self.config.node_id, &self.own.identity.incarnation);
        let state = LogState { position: 0, version, progress: None };
        let have = Digest {
            scope: Scope::Hashes { nonce, hashes: vec![hash.short(me, nonce)] },
            versions: Versions { hashes: Vec::new(), listed: vec![state] },
            ..Digest::default()
        };
        let place = set.place_of(&self.config.node_id).and_then(|it| u32::try_from(it).ok());
        let header = self.view().header(nonce, token);
        let own = self.view().own_to_send(PeerView::at(version.saturating_sub(1)));
        let push = Outgoing::push(header, options.version, own.into_iter().collect(), one_message);
        let outgoing = Outgoing { have: Some(have), wants: 1, ..push };
        let peer = target.node_id.as_deref().unwrap_or_default();
        let encoded = self.encode(peer, outgoing);
        let range = (String::new(), None);
        let layout = Layout::list(set, vec![place]);
        let pending =
            Pending::new(target.clone(), Purpose::Leave, options, range, layout, self.now);
        self.exchanges.open(nonce, pending);
        self.watch_exchange(nonce);
        self.send(peer, &target, encoded);
    }

    /// A peer has replied while this node leaves. If it lacks nothing of the log, it has confirmed.
    pub(in crate::node) fn confirm_leave(&mut self, header: &Header<'_>, theirs: &Digest<'_>) {
        let Some(pending) = self.exchanges.get(header.echo) else { return };
        if pending.purpose == Purpose::Leave
            && theirs.versions.listed.is_empty()
            && let Some(leaving) = &mut self.leaving
        {
            leaving.confirmed.insert(NodeId::from(&*header.sender.node_id));
        }
    }
}
