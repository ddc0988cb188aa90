//! Recovers from a wall clock that was far ahead at the start (rule L3).
//!
//! The default generation is the time of the start, and peers reject one that lies in their future.
//! Once the clock is corrected, the node takes its generation from the clock again. The clock may
//! also have just gone wrong, so a node keeps its generation while peers accept it.

use crate::id::{NodeId, is_from_the_future};
use crate::node::Node;
use crate::time::{Timestamp, WallClock};

impl Node {
    /// Updates the wall clock: `wall_clock_ms` is the Unix time in milliseconds at the time `now`.
    ///
    /// Call this periodically, because the system clock may have been corrected since the start.
    /// Nodes reject generations that are more than a day in their future. If this node derived such
    /// a generation from a wrong clock, it picks a new one once it has no live peer, or a peer
    /// rejects it.
    pub fn set_wall_clock(&mut self, wall_clock_ms: u64, now: Timestamp) {
        self.own.wall_clock = WallClock::new(wall_clock_ms, now);
        let was_ahead_at_start = self.is_ahead_of_clock(self.config.wall_clock_ms);
        if !was_ahead_at_start {
            return;
        }

        self.advance(now);
        self.remove_future_members();
        if self.members.live() == 0 {
            self.correct_generation();
        }
    }

    /// Returns whether a generation is so far ahead of the wall clock that it is rejected.
    pub(in crate::node) fn is_ahead_of_clock(&self, generation_id: u64) -> bool {
        self.config.reject_future_generations
            && is_from_the_future(generation_id, self.own.wall_clock.ms(self.now))
    }

    /// Takes the generation from the clock again, if this node would reject its own.
    pub(in crate::node) fn correct_generation(&mut self) {
        let is_automatic = self.config.generation_id.is_none();
        if is_automatic && self.is_ahead_of_clock(self.own.identity.incarnation.generation_id) {
            self.take_generation(self.own.wall_clock.ms(self.now));
        }
    }

    /// Removes dead members with generations in the future, and keeps no record of them. If they
    /// shared the wrong clock, they return with lower generations, which a record would reject.
    fn remove_future_members(&mut self) {
        let future = self.members.iter().filter(|(_, member)| {
            !member.is_live() && self.is_ahead_of_clock(member.incarnation.generation_id)
        });
        let future: Vec<NodeId> = future.map(|(node_id, _)| node_id.clone()).collect();

        for node_id in future {
            self.members.remove(&node_id, self.now);
            self.members.removed.remove(&node_id);
            self.out.dirty.insert(node_id);
        }
    }
}
