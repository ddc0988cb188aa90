//! Extends timeouts when several members are silent at the same time (rule D7).
//!
//! A member is *missing* if its heartbeat is overdue. A single missing member has probably crashed,
//! whereas several suggest a network problem, which may be over soon.

use std::time::Duration;

/// The full extension applies when one in this many nodes is missing.
const FULL_EXTRA_ONE_IN: usize = 4;

/// Returns the time that is added to a missing member's timeout.
///
/// `missing` counts the missing ones among the `live` members, including this one. The result grows
/// linearly from zero, if no other member is missing, to `max_extra`.
pub(crate) fn extra_time(max_extra: Duration, missing: usize, live: usize) -> Duration {
    debug_assert!(missing <= live, "{missing} of {live} live members are missing");

    let missing_for_max = (live + 1).div_ceil(FULL_EXTRA_ONE_IN).max(2);
    let others = missing.saturating_sub(1);
    if others + 1 >= missing_for_max {
        max_extra
    } else {
        max_extra.mul_f64(others as f64 / (missing_for_max - 1) as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_time_grows_until_a_quarter_is_missing() {
        let max_extra = Duration::from_secs(24);
        for live in 1..100 {
            assert_eq!(extra_time(max_extra, 1, live), Duration::ZERO);
        }
        for (late, live, seconds) in [(2, 2, 24), (2, 7, 24), (2, 8, 12), (2, 99, 1), (25, 99, 24)]
        {
            assert_eq!(extra_time(max_extra, late, live).as_secs(), seconds, "{late} of {live}");
        }
    }
}
