//! Hands the last writes to a peer before a node stops without a leave (rule E2).
//!
//! Ordinary exchanges *acknowledge* how much of this node's log each peer has, so a node that has
//! not written lately can stop immediately. Any other asks witnesses, as in a [leave](crate::departure).

use crate::departure::{Departure, Goal};
use crate::digest::Layout;
use crate::message::GossipKind;
use crate::node::Node;
use crate::node::exchange::Purpose;
use crate::node::inspector::Inspector;
use crate::node::receive::Context;
use crate::time::Timestamp;

impl Node {
    /// Starts to hand the writes so far to a peer, because this node is about to stop.
    ///
    /// Keep driving the node until [`Node::may_stop`] returns `true`. That is immediately the case
    /// if a live peer is known to have them, or if there is none, and otherwise takes at most 15 s.
    ///
    /// Unlike [`Node::leave`], this announces nothing, so peers will report the node as failed.
    pub fn prepare_stop(&mut self, now: Timestamp) {
        self.advance(now);
        if self.leaving.is_none() && self.has_unacknowledged_writes() {
            let goal = Goal::Stop { version: self.own.log.version() };
            let interval = self.config.gossip_interval;
            self.leaving = Some(Departure::new(goal, &self.members, interval, self.now));
            self.continue_leave();
        }
    }

    /// Returns whether the wait that [`Node::prepare_stop`] has started is over.
    ///
    /// During a leave, that is once the leave has finished, or a peer has the entire log.
    pub fn may_stop(&self) -> bool {
        self.leaving.as_ref().is_none_or(|leave| {
            leave.outcome().is_some() || (leave.is_announced() && !self.has_unacknowledged_writes())
        })
    }

    /// Returns whether there are live peers, but none is known to have this node's entire log.
    fn has_unacknowledged_writes(&self) -> bool {
        let version = self.announced_version();
        let mut live = self.members.iter().filter(|(_, member)| member.is_live());
        self.members.live() > 0 && live.all(|(_, member)| member.contact.acknowledged < version)
    }

    /// Returns the version up to which peers can get this node's log. An observer sends none of it.
    pub(in crate::node) fn announced_version(&self) -> u64 {
        if self.own.is_observer() { 0 } else { self.own.log.version() }
    }

    /// Records how much of this node's log the sender of a validated message has.
    pub(in crate::node) fn record_acknowledgement(
        &mut self,
        context: &Context<'_>,
        layout: Option<&Layout>,
    ) {
        let sender = &context.header.sender;
        if let Some(version) = layout.and_then(|layout| self.acknowledged_by(context, layout))
            && let Some(member) = self.members.get_mut(&sender.node_id)
            && member.incarnation == sender.incarnation
        {
            member.contact.acknowledged = member.contact.acknowledged.max(version);
        }
    }

    /// Returns the version of this node's log that the digest of a request or reply shows.
    fn acknowledged_by(&self, context: &Context<'_>, layout: &Layout) -> Option<u64> {
        let Context { header, gossip, kind, .. } = *context;
        let position = layout.position(layout.set().place_of(&self.config.node_id)?)?;
        if layout.member(position)?.incarnation != self.own.identity.incarnation {
            return None;
        }

        let versions = &gossip.have.as_ref()?.versions;
        let listed = versions.listed.iter().find(|state| state.position == position);
        match (kind, listed) {
            (GossipKind::Request(_) | GossipKind::Reply(_), Some(listed)) => Some(listed.version),
            // A reply lists the logs of which its sender has less, unless it was truncated. The few
            // in a witness's reply always fit.
            (GossipKind::Reply(_), None) => {
                let request = self.exchanges.get(header.echo)?;
                let is_whole = gossip.part.last && !gossip.part.more;
                (is_whole || request.purpose == Purpose::Leave).then_some(request.own_version)
            }
            _ => None,
        }
    }

    /// Discards the acknowledgements, because this node's log has restarted.
    pub(in crate::node) fn forget_acknowledgements(&mut self) {
        for (_, member) in self.members.iter_mut() {
            member.contact.acknowledged = 0;
        }
    }
}

impl Inspector<'_> {
    /// Returns whether the wait of [`Node::prepare_stop`] has ended without any confirmation.
    pub fn has_given_up_last_writes(self) -> bool {
        let stop = self.node.leaving.as_ref().filter(|leave| !leave.is_announced());
        stop.and_then(Departure::outcome).is_some_and(|outcome| outcome.confirmed == 0)
    }
}
