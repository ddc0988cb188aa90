//! Removes members, and makes room for new ones (rules L6 to L8).

use crate::event::Notice;
use crate::members::Member;
use crate::node::Node;
use crate::snapshot::NodeStatus;
use crate::tuning::CERTAINLY_DEAD;

impl Node {
    /// Schedules silent members for deletion after half of the grace period, and removes them after
    /// all of it (rules L6, L7), or on request (rule L9). Both times count from when the last
    /// heartbeat was emitted, so that a dead node disappears everywhere at the same time.
    pub(in crate::node) fn advance_members(&mut self) {
        let grace = self.config.dead_node_grace_period();
        let interval = self.config.gossip_interval;
        let requests = self.view().forget_requests();
        // A *stub* is a member whose log has never arrived whole, and is not arriving. No node can
        // pass it on, so it must leave the member set, or the sets of nodes would keep differing.
        let has_caught_up = self.has_caught_up();
        let is_stub = |member: &Member| {
            // Peers would go on to send a log that exceeds the limits if digests did not name it.
            let is_named = member.incoming.exceeded_limit().is_some()
                && (member.is_live() || member.is_passed_on);
            let is_arriving =
                member.incoming.transfer().is_some_and(|transfer| !transfer.is_abandoned(self.now));
            has_caught_up && !member.has_state() && !is_named && !is_arriving
        };
        let mut stubs = Vec::new();
        let mut scheduled = Vec::new();
        let mut removed = Vec::new();
        for (node_id, member) in self.members.iter() {
            if member.is_live() {
                // A live stub stays a member. Otherwise its previous incarnation could return.
                stubs.extend(is_stub(member).then(|| node_id.clone()));
                continue;
            }
            let silence = self.now.since(member.vitals.last_heartbeat_at());
            let incarnation = member.incarnation;
            let heartbeat = member.vitals.heartbeat();
            let is_requested = || {
                // A liar can make a live member look dead for a moment.
                let is_certain = || {
                    let overdue = self.liveness.overdue(member, self.now);
                    member.has_left() || overdue > CERTAINLY_DEAD.of(interval)
                };
                let by = requests.requested_by(node_id, incarnation, heartbeat);
                by.is_some_and(|by| *by == self.config.node_id || is_certain())
            };
            if silence > grace || is_stub(member) || is_requested() {
                removed.push(node_id.clone());
            } else if silence > self.config.max_heartbeat_age() {
                scheduled.push(node_id.clone());
            }
        }
        for node_id in stubs {
            self.members.set_stub(&node_id, true);
        }
        for node_id in scheduled {
            if self.members.set_status(&node_id, NodeStatus::ScheduledForDeletion) {
                self.out.dirty.insert(node_id);
            }
        }
        for node_id in removed {
            tracing::debug!(node = ?node_id, "removed a member that is not alive");
            if self.published.restarting.get(&node_id).is_some()
                && !self.members.get(&node_id).is_some_and(Member::has_left)
            {
                self.out.notify(Notice::DiedWhileRestarting { node_id: node_id.clone() });
            }
            self.members.remove(&node_id, self.now);
            self.out.dirty.insert(node_id);
        }
        let limit = self.config.limits.max_removed_nodes;
        self.out.counters.removed_forgotten += self.members.removed.trim(limit, self.now - grace);
    }

    /// Makes room for a new node, by removing another one if necessary (rule L8). Only a live node
    /// that introduces itself may replace another.
    pub(in crate::node) fn make_room(&mut self, is_hearsay: bool, is_live: bool) -> bool {
        if self.view().has_room() {
            return true;
        }
        if is_hearsay || !is_live {
            return false;
        }
        let Some(evicted) = self.members.next_to_evict() else {
            return false;
        };
        tracing::debug!(node = ?evicted, "removed a member to make room for a new one");
        self.members.remove(&evicted, self.now);
        self.out.dirty.insert(evicted);
        self.out.counters.nodes_evicted += 1;
        true
    }
}
