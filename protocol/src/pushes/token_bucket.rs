//! A token bucket that limits the bandwidth used for pushes (rule N4).

use std::time::Duration;

use crate::time::Timestamp;

/// The capacity of the budget, as a duration at its refill rate.
///
/// By default, this pays for 8 KB to a group and to four branches. There is no bandwidth estimate
/// before that burst, and at 256 kbit/s a larger one would delay the node's heartbeats until it is
/// marked dead.
const BUDGET_BURST: Duration = Duration::from_secs(2);

/// A budget in bytes that refills at a constant rate.
///
/// It starts full, holds at most [`BUDGET_BURST`] worth of that rate, and never goes into debt.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenBucket {
    /// The refill rate, in bytes per second.
    per_second: u64,
    /// The balance in millionths of a byte. In this unit, each microsecond adds exactly
    /// `per_second`, so frequent updates lose nothing to rounding.
    left_millionths: u128,
    /// When `left_millionths` was last updated.
    updated_at: Timestamp,
}

const MILLION: u128 = 1_000_000;

impl TokenBucket {
    pub(super) fn new(per_second: u64, now: Timestamp) -> TokenBucket {
        TokenBucket {
            per_second,
            left_millionths: u128::from(per_second) * BUDGET_BURST.as_micros(),
            updated_at: now,
        }
    }

    /// Refills the bucket, and returns the number of bytes that may be spent now.
    pub(super) fn left(&mut self, now: Timestamp) -> u64 {
        let per_second = u128::from(self.per_second);
        let gained = now.since(self.updated_at).as_micros().saturating_mul(per_second);
        let left = self.left_millionths.saturating_add(gained);
        self.left_millionths = left.min(per_second * BUDGET_BURST.as_micros());
        self.updated_at = now;

        u64::try_from(self.left_millionths / MILLION).unwrap_or(u64::MAX)
    }

    /// Returns the number of bytes that may be spent while keeping `reserve` worth of the rate.
    pub(super) fn spare(&mut self, reserve: Duration, now: Timestamp) -> u64 {
        self.left(now).saturating_sub(self.budget_of(reserve))
    }

    /// Returns the number of bytes that accrue in this time.
    fn budget_of(&self, time: Duration) -> u64 {
        (self.per_second as f64 * time.as_secs_f64()) as u64
    }

    /// Returns when the bucket will hold `time` worth of the rate, if nothing is spent until then.
    pub(super) fn holds_at(&mut self, time: Duration, now: Timestamp) -> Timestamp {
        let missing = u128::from(self.budget_of(time).saturating_sub(self.left(now)));
        let micros = (missing * MILLION).div_ceil(u128::from(self.per_second.max(1)));
        now + Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    /// Spends this many bytes, or all that are left.
    pub(super) fn spend(&mut self, bytes: usize) {
        self.left_millionths = self.left_millionths.saturating_sub(bytes as u128 * MILLION);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_two_seconds_give_is_there_at_first_and_comes_back_evenly() {
        let start = Timestamp::ZERO;
        let at = |ms| start + Duration::from_millis(ms);
        let mut bucket = TokenBucket::new(1_000, start);
        assert_eq!(bucket.left(start), 2_000);
        bucket.spend(1_700);
        assert_eq!(bucket.left(start), 300);
        assert_eq!(bucket.holds_at(Duration::from_millis(500), start), at(200));
        assert_eq!(bucket.left(at(100)), 400);
        bucket.spend(1_000);
        assert_eq!(bucket.left(at(100)), 0, "no debts");
        assert_eq!(bucket.left(at(600)), 500);
        assert_eq!(bucket.left(at(60_000)), 2_000, "no more than that");
    }

    #[test]
    fn looking_often_loses_nothing() {
        let mut bucket = TokenBucket::new(1_000, Timestamp::ZERO);
        bucket.spend(2_000);
        let mut now = Timestamp::ZERO;
        // One and a half bytes accrue in each step.
        for _ in 0..400 {
            now = now + Duration::from_micros(1_500);
            bucket.left(now);
        }
        assert_eq!(bucket.left(now), 600);
    }
}
