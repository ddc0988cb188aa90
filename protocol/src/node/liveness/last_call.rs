//! Marks members dead, after it has asked them itself (rules D5, D7 and D10).
//!
//! Hearsay can only prolong life. That it has dried up says little: the peers that brought it may
//! have died, or lie.

use std::time::Duration;

use rand::seq::SliceRandom;

use crate::digest::mix;
use crate::event::Notice;
use crate::failure::{Standing, extra_time};
use crate::id::NodeId;
use crate::members::Member;
use crate::node::Node;
use crate::node::exchange::Purpose;
use crate::node::timers::Timer;
use crate::path::Target;
use crate::snapshot::NodeStatus;
use crate::time::Timestamp;
use crate::tuning::{REPRIEVE, last_call_grace, last_call_lead};

/// Last calls per round. Each may need a handshake.
pub(in crate::node) const MAX_LAST_CALLS: usize = 16;

/// In a larger cluster, about so many nodes call a silent member, and the others hear the result.
const MAX_CALLERS: usize = 128;

enum Verdict {
    Call(Target),
    DeadAfter(Timestamp),
}

impl Node {
    /// Handles the members that have been silent for too long.
    pub(in crate::node) fn declare_dead(&mut self) {
        let mut next = self.share_silence();
        let mut overdue = Vec::new();
        let lead = self.last_call_lead();
        for (node_id, member) in self.members.iter().filter(|(_, member)| member.is_live()) {
            let due = member.vitals.deadline(self.now, &self.health, &self.detector);
            if due - lead < self.now {
                overdue.push((node_id.clone(), due));
            } else {
                next = next.min(due - lead);
            }
        }
        overdue.shuffle(&mut self.rng);
        let mut dead = 0;
        for (node_id, due) in &overdue {
            let Some(member) = self.members.get(node_id) else { continue };
            match self.judge((node_id, member), *due, overdue.len()) {
                Verdict::Call(target) => {
                    self.rounds.last_calls -= 1;
                    if let Some(member) = self.members.get_mut(node_id) {
                        member.contact.reach.called_at = self.now;
                    }
                    self.gossip_with(target, Purpose::Round);
                    next = self.now;
                }
                Verdict::DeadAfter(end) if end >= self.now => next = next.min(end),
                Verdict::DeadAfter(_) => {
                    self.members.set_status(node_id, NodeStatus::Dead);
                    self.out.dirty.insert(node_id.clone());
                    dead += 1;
                }
            }
        }
        // A member is dead only after its time has passed.
        self.timers.set(Timer::Liveness, next + Duration::from_micros(1));
        if dead == 0 {
            return;
        }
        let live = self.members.live();
        if let Some(failed) = self.health.died(dead, live, self.now) {
            self.out.notify(Notice::MassFailure { failed, live });
        }
        if live == 0 {
            self.timers.lower(Timer::Join, self.now);
        }
    }

    /// Gives each suspect its extra time (rule D7). Returns when to count the late members again.
    fn share_silence(&mut self) -> Timestamp {
        let (now, health, detector) = (self.now, &self.health, &self.detector);
        let standing = |member: &Member| member.vitals.standing(now, health, detector);
        let is_late = |(_, it): &(_, &Member)| it.is_live() && standing(it) >= Standing::Late;
        let (late, live) = (self.members.iter().filter(is_late).count(), self.members.live());
        let extra = extra_time(self.config.shared_silence_grace_period(), late, live);
        let (mut next, mut is_near) = (Timestamp::MAX, false);
        for (_, member) in self.members.iter_mut().filter(|(_, member)| member.is_live()) {
            let is_suspect = standing(member) == Standing::Suspect;
            let extra = if is_suspect { extra } else { Duration::ZERO };
            member.vitals.extend(extra, now, health, detector);
            is_near |= member.vitals.deadline(now, health, detector) - member.vitals.extra()
                < now + self.config.gossip_interval / 4;
            if !extra.is_zero() {
                next = now + self.config.gossip_interval / 4;
            }
        }
        if is_near && self.health.turns_deaf(now, live) {
            self.out.notify(Notice::Deaf);
        }
        next
    }

    /// What to do about a member whose heartbeat was `due`, as one of so many `overdue` ones.
    fn judge(
        &self,
        (node_id, member): (&NodeId, &Member),
        due: Timestamp,
        overdue: usize,
    ) -> Verdict {
        let (interval, reach) = (self.config.gossip_interval, &member.contact.reach);
        let reprieved = due + member.vitals.timeout(&self.detector).mul_f32(REPRIEVE);
        let lead = self.last_call_lead();
        let lot = mix(self.own.identity.incarnation.boot ^ member.incarnation.boot);
        let is_caller = lot % self.members.live() as u64 <= (MAX_CALLERS * overdue) as u64;
        let was_asked = reach.asked_at() > due - lead - interval;
        if is_caller
            && !was_asked
            && self.now <= reprieved
            && let Some(target) = self.view().target(node_id)
        {
            return match self.rounds.last_calls {
                0 => Verdict::DeadAfter(reprieved.min(self.timers.due(Timer::Round)).max(self.now)),
                _ => Verdict::Call(target),
            };
        }
        // Where many members cannot be reached, the silence of one proves nothing.
        let detour = member.vitals.detour(&self.detector);
        if !reach.is_connected(self.now)
            && (self.rounds.census.is_restricted || !detour.is_zero() && !reach.was_heard())
        {
            let end = reprieved + detour.saturating_mul(2) - member.vitals.extra();
            return Verdict::DeadAfter(end.max(due));
        }
        if was_asked && reach.misses(self.now) > 0 && reach.called_at < due - lead {
            return Verdict::DeadAfter(due);
        }
        let called_at = if was_asked {
            reach.asked_at().min(due - lead).max(reach.called_at)
        } else {
            due - lead
        };
        Verdict::DeadAfter((called_at + lead + last_call_grace(interval)).clamp(due, reprieved))
    }

    fn last_call_lead(&self) -> Duration {
        last_call_lead(
            self.config.gossip_interval.mul_f32(self.detector.patience().min(1.0)),
            self.exchanges.round_trip_to(None),
        )
    }
}
