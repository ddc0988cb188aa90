//! Removes members, and makes room for new ones (rules L6 to L8).

use crate::event::Notice;
use crate::id::NodeId;
use crate::log::ForgetRequests;
use crate::members::Member;
use crate::node::Node;
use crate::snapshot::NodeStatus;
use crate::tuning::Intervals;

/// A request to forget a member applies only when the member has been dead here for this long,
/// because a live one can look dead for a moment (rule L9).
const CERTAINLY_DEAD: Intervals = Intervals(10);

impl Node {
    /// Moves the members that are not alive towards their removal (rules L6, L7 and L9).
    ///
    /// A member is scheduled for deletion after half of the grace period, and removed after all of
    /// it, or on request. Both periods start when its last heartbeat was emitted, so that it
    /// disappears from all nodes at the same time.
    pub(in crate::node) fn advance_members(&mut self) {
        let grace = self.config.dead_node_grace_period();
        let requests = self.view().forget_requests();

        let mut stubs = Vec::new();
        let mut scheduled = Vec::new();
        let mut removed = Vec::new();
        for (node_id, member) in self.members.iter() {
            if member.is_live() {
                // A live stub stays a member. Otherwise its previous incarnation could return.
                if self.is_stub(member) {
                    stubs.push(node_id.clone());
                }
                continue;
            }

            let silence = self.now.since(member.vitals.last_heartbeat_at());
            if silence > grace
                || self.is_stub(member)
                || self.should_forget(node_id, member, &requests)
            {
                removed.push(node_id.clone());
            } else if silence > self.config.max_heartbeat_age() {
                scheduled.push(node_id.clone());
            }
        }

        for node_id in stubs {
            self.members.set_stub(&node_id, true);
        }
        for node_id in scheduled {
            let has_changed = self.members.set_status(&node_id, NodeStatus::ScheduledForDeletion);
            if has_changed {
                self.out.dirty.insert(node_id);
            }
        }
        for node_id in removed {
            self.remove_member(node_id);
        }

        let limit = self.config.limits.max_removed_nodes;
        self.out.counters.removed_forgotten += self.members.removed.trim(limit, self.now - grace);
    }

    /// Returns whether a member is a *stub*: its log never fully arrived, and is not arriving now.
    ///
    /// Its log cannot be forwarded, so digests must omit it, or the nodes' member sets would never
    /// converge (rule P10).
    fn is_stub(&self, member: &Member) -> bool {
        if !self.join.catch_up.has_joined() || member.has_state() {
            return false;
        }

        // Peers would keep sending a log that exceeds the limits if digests omitted it.
        let must_be_listed = member.incoming.exceeded_limit().is_some()
            && (member.is_live() || member.was_forwarded);
        let is_arriving =
            member.incoming.transfer().is_some_and(|transfer| !transfer.is_abandoned(self.now));
        !must_be_listed && !is_arriving
    }

    /// Returns whether a request to remove a member that is not alive applies now (rule L9).
    fn should_forget(&self, node_id: &str, member: &Member, requests: &ForgetRequests<'_>) -> bool {
        let heartbeat = member.vitals.heartbeat();
        let Some(requester) = requests.requested_by(node_id, member.incarnation, heartbeat) else {
            return false;
        };
        if *requester == self.config.node_id || member.has_left() {
            return true;
        }

        // A malicious member can make a live one look dead for a moment.
        self.liveness.overdue(member, self.now) > CERTAINLY_DEAD.of(self.config.gossip_interval)
    }

    /// Removes a member that is not alive, and reports if it died in the middle of a restart.
    fn remove_member(&mut self, node_id: NodeId) {
        tracing::debug!(node = ?node_id, "removed a member that is not alive");
        let was_restarting = self.published.restarting.get(&node_id).is_some();
        if was_restarting && !self.members.get(&node_id).is_some_and(Member::has_left) {
            self.out.notify(Notice::DiedWhileRestarting { node_id: node_id.clone() });
        }

        self.members.remove(&node_id, self.now);
        self.out.dirty.insert(node_id);
    }

    /// Returns whether there is room for a new member, after evicting another if that is necessary
    /// and allowed (rule L8).
    pub(in crate::node) fn make_room(&mut self, may_evict: bool) -> bool {
        if self.view().has_room() {
            return true;
        }
        if !may_evict {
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
