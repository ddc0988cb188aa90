//! CoDel, which drops datagrams early to keep a queue short (RFC 8289).

use std::time::Duration;

use tokio::time::Instant;

/// The defaults of RFC 8289: the acceptable wait, and for how long it may be exceeded.
const TARGET: Duration = Duration::from_millis(5);
const INTERVAL: Duration = Duration::from_millis(100);
/// If the queue returns within this time, dropping resumes at its earlier rate.
const MEMORY: Duration = INTERVAL.saturating_mul(16);

/// The state of one queue.
#[derive(Debug, Default)]
pub(crate) struct Codel {
    /// Since when every datagram has waited too long.
    above_since: Option<Instant>,
    is_dropping: bool,
    next_drop_at: Option<Instant>,
    /// The drops so far, which determine their rate, and their number when dropping last began.
    count: u32,
    initial_count: u32,
}

impl Codel {
    /// Returns whether to drop a datagram that leaves the queue at `now`, after this `wait`.
    pub(crate) fn drops(&mut self, now: Instant, wait: Duration) -> bool {
        if wait < TARGET {
            self.above_since = None;
            self.is_dropping = false;
            return false;
        }

        let above_since = *self.above_since.get_or_insert(now);
        if now < above_since + INTERVAL {
            return false;
        }

        let dropped_at = match self.next_drop_at.filter(|_| self.is_dropping) {
            Some(due) if now < due => return false,
            Some(due) => {
                self.count += 1;
                due
            }
            None => {
                self.begin_dropping(now);
                now
            }
        };
        self.next_drop_at = Some(dropped_at + INTERVAL.div_f64(f64::from(self.count).sqrt()));
        true
    }

    fn begin_dropping(&mut self, now: Instant) {
        let is_recent = self.next_drop_at.is_some_and(|due| now < due + MEMORY);
        let earlier_drops = self.count - self.initial_count;

        self.count = if is_recent { earlier_drops.max(1) } else { 1 };
        self.initial_count = self.count;
        self.is_dropping = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the milliseconds at which datagrams are dropped, if one leaves in each.
    fn drops(wait_ms: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut codel = Codel::default();
        let start = Instant::now();
        let ms = Duration::from_millis;
        (0..400).filter(|&at| codel.drops(start + ms(at), ms(wait_ms(at)))).collect()
    }

    #[test]
    fn a_standing_queue_causes_ever_more_frequent_drops() {
        assert_eq!(drops(|_| 5), [100, 200, 271, 329, 379]);
    }

    #[test]
    fn a_short_queue_and_one_that_drains_in_time_cause_none() {
        assert!(drops(|_| 4).is_empty());
        assert!(drops(|at| at % 100).is_empty());
    }
}
