//! Hands the last writes to a peer before a node stops without a leave (rule E2).
//!
//! A stop is a [departure](crate::departure) with its own mark. Ordinary exchanges *acknowledge* how
//! much of this node's log each peer has, so a node that has not written lately stops immediately.

use crate::departure::Departure;
use crate::digest::Layout;
use crate::log::Mark;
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
    /// if the node knows no peer, or if a live peer has had all its writes for 15 s. Otherwise it
    /// waits as in a [leave](Node::leave), for at most 15 s.
    ///
    /// A stop cannot be undone, and further calls have no effect. Peers no longer rely on this node
    /// to pass on their writes, but unlike after a leave, they will report it as failed.
    pub fn prepare_stop(&mut self, now: Timestamp) {
        self.advance(now);
        // An observer has nothing to hand over.
        if self.departure.is_none() && !self.own.is_observer() {
            self.depart(Mark::Stopped);
        }
    }

    /// Returns whether the wait that [`Node::prepare_stop`] or [`Node::leave`] has started is over.
    pub fn may_stop(&self) -> bool {
        self.departure.as_ref().is_none_or(|departure| departure.outcome().is_some())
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
            && member.contact.acknowledged < version
        {
            member.contact.acknowledged = version;
            member.contact.acknowledged_at = self.now;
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
    /// Returns whether the wait of [`Node::prepare_stop`] has timed out without any confirmation.
    pub fn has_given_up_last_writes(self) -> bool {
        let stop =
            self.node.departure.as_ref().filter(|departure| departure.mark() == Mark::Stopped);
        stop.and_then(Departure::outcome)
            .is_some_and(|outcome| outcome.confirmed == 0 && outcome.needed > 0)
    }
}
