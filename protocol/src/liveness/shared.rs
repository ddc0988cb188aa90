//! A lone silence is a crash, and a shared one is probably the network (rule D7).

use std::time::Duration;

/// The extra time is at its most when one in so many nodes is late.
const MANY: usize = 4;

/// The extra time of a suspect, if so many of the `live` members are `late`, including itself.
pub(crate) fn extra_time(most: Duration, late: usize, live: usize) -> Duration {
    debug_assert!(late <= live, "{late} of {live} live members are late");
    let many = (live + 1).div_ceil(MANY).max(2);
    let others = late.saturating_sub(1);
    if others + 1 >= many { most } else { most.mul_f64(others as f64 / (many - 1) as f64) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_gets_nothing_and_a_quarter_of_the_cluster_everything() {
        let most = Duration::from_secs(24);
        for live in 1..100 {
            assert_eq!(extra_time(most, 1, live), Duration::ZERO);
        }
        for (late, live, seconds) in [(2, 2, 24), (2, 7, 24), (2, 8, 12), (2, 99, 1), (25, 99, 24)]
        {
            assert_eq!(extra_time(most, late, live).as_secs(), seconds, "{late} of {live}");
        }
    }
}
