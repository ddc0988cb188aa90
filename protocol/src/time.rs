//! The core's time, which the driver passes in.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A point in time on the clock that drives a [`Node`](crate::Node).
///
/// It counts microseconds from an origin of the driver's choice. The clock must be monotonic, and
/// should include time during which the machine is suspended (`CLOCK_BOOTTIME` on Linux). The
/// failure detector then treats a suspend as a pause of this process, and deadlines that pass
/// during it take effect.
///
/// The count is signed, because a node can receive heartbeats from before its own start. A
/// timestamp is serialized as this number.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Timestamp(i64);

impl Timestamp {
    /// The origin of the driver's clock.
    pub const ZERO: Timestamp = Timestamp(0);
    /// Later than any real time.
    pub const MAX: Timestamp = Timestamp(i64::MAX);
    /// Earlier than any real time, for things that have never happened.
    pub const MIN: Timestamp = Timestamp(i64::MIN);

    /// Returns the time `micros` microseconds after the origin.
    pub const fn from_micros(micros: i64) -> Timestamp {
        Timestamp(micros)
    }

    /// Returns the time `millis` milliseconds after the origin.
    pub const fn from_millis(millis: i64) -> Timestamp {
        Timestamp(millis.saturating_mul(1_000))
    }

    /// Returns the number of microseconds since the origin.
    pub const fn as_micros(self) -> i64 {
        self.0
    }

    /// Returns the time from `earlier` to `self`, or zero if `earlier` is later.
    pub fn since(self, earlier: Timestamp) -> Duration {
        let micros = i128::from(self.0) - i128::from(earlier.0);
        Duration::from_micros(u64::try_from(micros.max(0)).unwrap_or(u64::MAX))
    }
}

/// Converts a duration to microseconds, saturating at the maximum.
fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

impl Add<Duration> for Timestamp {
    type Output = Timestamp;

    /// Saturates at [`Timestamp::MAX`].
    fn add(self, duration: Duration) -> Timestamp {
        Timestamp(self.0.saturating_add(micros(duration)))
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Timestamp;

    /// Saturates at [`Timestamp::MIN`].
    fn sub(self, duration: Duration) -> Timestamp {
        Timestamp(self.0.saturating_sub(micros(duration)))
    }
}

/// Converts the driver's clock to wall clock time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WallClock {
    /// The Unix time at `start` in milliseconds, or 0 if it is unknown.
    start_ms: u64,
    start: Timestamp,
}

impl WallClock {
    pub(crate) fn new(start_ms: u64, start: Timestamp) -> WallClock {
        WallClock { start_ms, start }
    }

    /// Converts a timestamp to Unix time in milliseconds. Returns 0 if the wall clock is unknown.
    pub(crate) fn ms(self, at: Timestamp) -> u64 {
        if self.start_ms == 0 {
            return 0;
        }

        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        if at >= self.start {
            self.start_ms.saturating_add(millis(at.since(self.start)))
        } else {
            self.start_ms.saturating_sub(millis(self.start.since(at)))
        }
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s", self.0.div_euclid(1_000_000), self.0.rem_euclid(1_000_000))
    }
}
