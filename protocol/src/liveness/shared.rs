//! A lone silence is a crash, and a shared one is probably the network (rule D7).

use std::time::Duration;

/// A suspect gets the full extra time when one in this many nodes is late.
const FULL_EXTRA_ONE_IN: usize = 4;

/// The extra time of a suspect. `late` is the number of `live` members that are late, including the
/// suspect. The result grows linearly from zero, if it is late alone, to `max_extra`.
pub(crate) fn extra_time(max_extra: Duration, late: usize, live: usize) -> Duration {
    debug_assert!(late <= live, "{late} of {live} live members are late");
    let late_for_full = (live + 1).div_ceil(FULL_EXTRA_ONE_IN).max(2);
    let others = late.saturating_sub(1);
    if others + 1 >= late_for_full {
        max_extra
    } else {
        max_extra.mul_f64(others as f64 / (late_for_full - 1) as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_gets_nothing_and_a_quarter_of_the_cluster_everything() {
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
