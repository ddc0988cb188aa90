//! Measures how far this node's copy of a member's log is behind. This is only for monitoring.

use std::collections::VecDeque;
use std::time::Duration;

use crate::time::Timestamp;

/// Versions share an entry if they are learnt within this fraction of the current lag.
///
/// The lag is overstated by at most that much, and the number of entries grows only with its
/// logarithm.
const RESOLUTION: u32 = 8;

/// The versions of a log that this node knows of, but has not received.
///
/// An update is *late* if it takes longer than a tolerance. A *streak* lasts while one late update
/// follows another, with pauses that are no longer than the tolerance.
#[derive(Clone, Debug)]
pub(crate) struct MissingVersions {
    /// Each version with the time at which this node learnt of it, in ascending order.
    learnt_at: VecDeque<(u64, Timestamp)>,
    /// When the streak began.
    streak_since: Timestamp,
    /// The version of the copy at that time.
    streak_version: u64,
    /// When the last late update arrived.
    late_at: Timestamp,
    /// How long that update took.
    late_by: Duration,
}

impl Default for MissingVersions {
    fn default() -> MissingVersions {
        MissingVersions {
            learnt_at: VecDeque::new(),
            streak_since: Timestamp::MIN,
            streak_version: 0,
            late_at: Timestamp::MIN,
            late_by: Duration::ZERO,
        }
    }
}

impl MissingVersions {
    /// Records that the log has reached `version`, while the copy has the lower `copy_version`.
    pub(crate) fn add(
        &mut self,
        version: u64,
        copy_version: u64,
        tolerance: Duration,
        now: Timestamp,
    ) {
        if self.streak(tolerance, now).is_none() {
            self.begin_streak(copy_version, now);
        }

        let resolution = self.lag(now) / RESOLUTION;
        match self.learnt_at.back_mut() {
            Some((newest, _)) if *newest >= version => {}
            Some((newest, at)) if now.since(*at) <= resolution => *newest = version,
            _ => self.learnt_at.push_back((version, now)),
        }
    }

    /// Records that the copy has reached `version`.
    pub(crate) fn remove_up_to(&mut self, version: u64, tolerance: Duration, now: Timestamp) {
        if self.lag(now) > tolerance {
            self.late_at = now;
            self.late_by = self.lag(now);
        } else {
            self.late_at = Timestamp::MIN;
            self.begin_streak(version, now);
        }

        self.learnt_at.retain(|(missing, _)| *missing > version);
    }

    fn begin_streak(&mut self, copy_version: u64, now: Timestamp) {
        self.streak_since = now;
        self.streak_version = copy_version;
        self.late_by = Duration::ZERO;
    }

    /// Returns how long this node has known of a version that it still lacks.
    pub(crate) fn lag(&self, now: Timestamp) -> Duration {
        self.learnt_at.front().map_or(Duration::ZERO, |(_, at)| now.since(*at))
    }

    /// Returns the lag, but at least that of the streak's last update. Unlike the lag itself, this
    /// does not drop after each update.
    pub(crate) fn recent_lag(&self, now: Timestamp) -> Duration {
        self.lag(now).max(self.late_by)
    }

    /// Returns the duration of the current streak, and the version of the copy at its start.
    pub(crate) fn streak(&self, tolerance: Duration, now: Timestamp) -> Option<(Duration, u64)> {
        let continues = !self.learnt_at.is_empty() || now <= self.late_at + tolerance;
        continues.then(|| (now.since(self.streak_since), self.streak_version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: u32) -> Timestamp {
        Timestamp::ZERO + SECOND * seconds
    }

    #[test]
    fn the_lag_is_the_age_of_the_oldest_version_that_is_still_missing() {
        let mut missing = MissingVersions::default();
        for second in 1..=5 {
            missing.add(second.into(), 0, SECOND, at(second));
        }
        assert_eq!(missing.lag(at(6)), SECOND * 5);

        missing.remove_up_to(3, SECOND, at(6));
        assert_eq!(missing.lag(at(6)), SECOND * 2);
        missing.remove_up_to(5, SECOND, at(7));
        assert_eq!(missing.lag(at(7)), Duration::ZERO);
    }

    #[test]
    fn a_timely_update_or_a_pause_ends_a_streak() {
        let mut missing = MissingVersions::default();
        missing.add(1, 0, SECOND, at(0));
        missing.remove_up_to(1, SECOND, at(3));
        missing.add(2, 1, SECOND, at(4));
        missing.remove_up_to(2, SECOND, at(7));
        assert_eq!(missing.streak(SECOND, at(8)), Some((SECOND * 8, 0)));
        assert_eq!(missing.streak(SECOND, at(9)), None);

        missing.add(3, 2, SECOND, at(9));
        missing.add(4, 2, SECOND, at(10));
        assert_eq!(missing.streak(SECOND, at(10)), Some((SECOND, 2)));
        missing.remove_up_to(3, SECOND, at(10));
        assert_eq!(missing.streak(SECOND, at(10)), Some((Duration::ZERO, 3)));
    }

    #[test]
    fn a_member_whose_versions_never_arrive_takes_little_memory() {
        let mut missing = MissingVersions::default();
        for version in 1..100_000 {
            missing.add(version.into(), 0, SECOND, Timestamp::ZERO + SECOND / 1_000 * version);
        }
        assert!(missing.learnt_at.len() < 100, "{}", missing.learnt_at.len());
    }
}
