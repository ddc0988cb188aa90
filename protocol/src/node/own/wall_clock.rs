//! Recovers from a wall clock that was far ahead at the start (rule L3).
//!
//! The default generation is the time of the start, and peers reject one that lies in their future.
//! Once the clock is corrected, the node takes its generation from the clock again. The clock may
//! also have just gone wrong, so a node keeps its generation while peers accept it.

use crate::id::{NodeId, is_from_the_future};
use crate::node::Node;
use crate::time::{Timestamp, WallClock};

impl Node {
    /// Sets the wall clock, in milliseconds since 1970. Call it from time to time: the clock at the
    /// start may have been wrong, and nodes reject generations that lie in their future. A node
    /// that took such a generation from its clock replaces it.
    pub fn set_wall_clock(&mut self, wall_clock_ms: u64, now: Timestamp) {
        self.own.wall_clock = WallClock::new(wall_clock_ms, now);
        if !self.is_ahead_of_clock(self.config.wall_clock_ms) {
            return;
        }
        self.advance(now);
        self.remove_future_members();
        if self.members.live() == 0 {
            self.correct_generation();
        }
    }

    /// Whether a generation is so far ahead of the wall clock that it is rejected.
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
