//! Removes a dead node from the whole cluster on request (rule L9).
//!
//! The calling node removes the dead one, and writes a request to its own log, which propagates
//! like any other write. The others comply if they also consider the node dead:
//!
//! ```text
//! forget c ──► a ── log of a: "forget c up to heartbeat 98" ──┬──► b: c is dead, so removes it
//!                                                             └──► d: c is alive, so keeps it
//! ```
//!
//! The request is kept for as long as any node may still list the dead one, so that a node that
//! missed it cannot reintroduce the member.

use std::time::Duration;

use crate::error::ForgetError;
use crate::log::{ForgetRequest, ForgetRequests, LogDelta};
use crate::node::{Node, View};
use crate::time::Timestamp;
use crate::tuning::{CERTAINLY_LATER, Intervals};

/// A request covers this many heartbeats beyond the last one known here, because other nodes may
/// have received a few more before the node died.
const HEARTBEAT_MARGIN: u64 = 16;

/// A request lives at least this long, so that it reaches every node even if the dead one's grace
/// period is nearly over.
const MIN_REQUEST_LIFETIME: Intervals = Intervals(10);

impl<'a> View<'a> {
    /// Returns the requests in all logs; nearly always none.
    ///
    /// They apply only to members that are not alive.
    pub(in crate::node) fn forget_requests(self) -> ForgetRequests<'a> {
        let asking = self.members.iter().filter(|(_, member)| member.asks_to_forget());
        let own = (&self.config.node_id, self.own.log.state().map());
        let others = asking.map(|(node_id, member)| (node_id, member.copy.map()));
        ForgetRequests::of([own].into_iter().chain(others))
    }

    /// Returns whether a delta brings back a dead node that was to be forgotten.
    pub(in crate::node) fn is_forgotten(self, delta: &LogDelta<'_>) -> bool {
        let requests = self.forget_requests();
        requests.requested_by(&delta.node_id, delta.incarnation, delta.heartbeat).is_some()
    }

    /// Returns whether a heartbeat of this age may have been emitted before its node was removed.
    ///
    /// A peer that has not detected a crash yet still relays such heartbeats, which look recent.
    pub(in crate::node) fn may_predate_removal(self, node_id: &str, age: Duration) -> bool {
        let margin = CERTAINLY_LATER.of(self.config.gossip_interval);
        let removed = self.members.removed.get(node_id);
        removed.is_some_and(|removed| self.now - age <= removed.removed_at + margin)
    }
}

impl Node {
    /// Removes a node that is dead or has left from the whole cluster, along with its state.
    ///
    /// Without this call, it is removed after the
    /// [`dead_node_grace_period`](crate::Config::dead_node_grace_period).
    ///
    /// This node removes it immediately. The others do so in their next round if it has left, or
    /// once it has been dead for ten gossip intervals. It rejoins as usual if it restarts or
    /// becomes reachable again.
    ///
    /// # Errors
    ///
    /// - [`ForgetError::Itself`], [`ForgetError::Unknown`] or [`ForgetError::Alive`] if `node_id`
    ///   is not a member that is dead or has left.
    /// - [`ForgetError::NotGossiping`] if this node is leaving, is a duplicate, or is waiting for a
    ///   credential.
    /// - [`ForgetError::TooMany`] or [`ForgetError::NoRoom`] if this node's state has no room for
    ///   the request.
    pub fn forget(&mut self, node_id: &str, now: Timestamp) -> Result<(), ForgetError> {
        if *node_id == *self.config.node_id {
            return Err(ForgetError::Itself);
        }
        if self.departure.is_some() || self.own.is_observer() {
            return Err(ForgetError::NotGossiping);
        }
        let Some(member) = self.members.get(node_id) else {
            return Err(ForgetError::Unknown { node_id: node_id.into() });
        };
        if member.is_live() {
            return Err(ForgetError::Alive { node_id: node_id.into() });
        }

        let heartbeat = member.vitals.heartbeat().saturating_add(HEARTBEAT_MARGIN);
        let request = ForgetRequest { incarnation: member.incarnation, heartbeat };
        let kept_until = member.vitals.last_heartbeat_at() + self.config.dead_node_grace_period();
        let ttl = kept_until.since(now).max(MIN_REQUEST_LIFETIME.of(self.config.gossip_interval));

        self.write(now, |own, now| own.request_to_forget(node_id, &request, ttl, now))?;
        self.advance_members();
        Ok(())
    }
}
