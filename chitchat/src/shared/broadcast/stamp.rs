//! The hybrid logical clock that orders broadcasts (docs/internals/algorithm.md, rule B4).
//!
//! A *stamp* is the wall clock in hundredths of a second, or one more than the highest stamp that
//! the node has sent or received, if that is higher. The wall clock orders senders that have not
//! received each other's broadcasts. The increment orders those that have, regardless of clock
//! skew.
//!
//! Stamps are transmitted as some of the digits of a broadcast's 64-bit sequence number, which
//! limits their range.

use std::sync::atomic::{AtomicU64, Ordering};

const MS_PER_TICK: u64 = 10;
/// The minimum stamp, a day in 2001. Lower ones are ignored.
const FIRST: u64 = 100_000_000_000;
/// The maximum reading of a wall clock, a day in 2350.
const LAST_READING: u64 = 1_200_000_000_000;
/// Higher stamps are ignored, so that no member can make a sequence number overflow. The format has
/// room for 2 × 10^11 more.
const LAST: u64 = 1_500_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct HybridClock {
    /// The highest stamp sent or received so far.
    highest: AtomicU64,
}

impl HybridClock {
    /// Returns the stamp for this node's next broadcast, without advancing the clock.
    pub(crate) fn next(&self, wall_clock_ms: u64) -> u64 {
        reading(wall_clock_ms).max(self.highest.load(Ordering::Relaxed) + 1)
    }

    /// Records a stamp that this node has sent. Its stamps must grow even if its clock is set back.
    pub(crate) fn advance_to(&self, stamp: u64) {
        self.highest.fetch_max(stamp, Ordering::Relaxed);
    }

    /// Records a stamp that this node has received.
    pub(crate) fn witness(&self, stamp: u64) {
        if is_in_range(stamp) {
            self.advance_to(stamp);
        }
    }
}

/// Returns whether a stamp is valid. This must not depend on the clock, so that all nodes agree.
pub(crate) fn is_in_range(stamp: u64) -> bool {
    (FIRST..=LAST).contains(&stamp)
}

fn reading(wall_clock_ms: u64) -> u64 {
    (wall_clock_ms / MS_PER_TICK).clamp(FIRST, LAST_READING)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::broadcast::record;
    use crate::types::broadcast::Broadcast;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn sequence_numbers_grow_whatever_the_wall_clock_does() {
        let clock = HybridClock::default();
        let mut last = 0;
        for wall_clock_ms in [0, NOW_MS, NOW_MS, NOW_MS + 18_000_000, NOW_MS, u64::MAX, 0] {
            clock.witness(u64::MAX);
            let stamp = clock.next(wall_clock_ms);
            clock.advance_to(stamp);
            let sequence = record::sequence(stamp, Broadcast::MAX_TTL);
            assert!(sequence > last, "at {wall_clock_ms}");
            last = sequence;
        }
    }

    #[test]
    fn no_received_stamp_makes_a_sequence_number_overflow() {
        let clock = HybridClock::default();
        for stamp in [LAST, LAST + 1, u64::MAX] {
            clock.witness(stamp);
        }
        assert_eq!(clock.next(NOW_MS), LAST + 1);
        let after_many_more = record::sequence(LAST + 200_000_000_000, Broadcast::MAX_TTL);
        assert!(after_many_more > record::sequence(LAST, Broadcast::MAX_TTL));
    }
}
