//! The node's clock, and the host's wall clock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat_protocol::Timestamp;
use tokio::time::Instant;

use crate::system::platform::continuous_time;

/// The node wakes up at least this often, even if nothing is due, because tokio's timers cannot
/// represent "never".
const MAX_WAIT: Duration = Duration::from_hours(1);

/// A node's monotonic clock. Each variant holds the reading at the node's start, which is time
/// zero.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Clock {
    /// Includes time during which the machine is suspended.
    System(Duration),
    /// Tokio's clock, which tests can pause.
    Tokio(Instant),
}

impl Clock {
    /// Starts the clock for production.
    pub(crate) fn system() -> Clock {
        Clock::System(continuous_time())
    }

    /// Starts the clock for tests with paused time.
    pub(crate) fn tokio() -> Clock {
        Clock::Tokio(Instant::now())
    }

    /// Returns the time since the start of the node.
    pub(crate) fn now(&self) -> Timestamp {
        let elapsed = match self {
            Clock::System(origin) => continuous_time().saturating_sub(*origin),
            Clock::Tokio(origin) => origin.elapsed(),
        };
        Timestamp::ZERO + elapsed
    }

    /// Converts a deadline to tokio's time, capped at [`MAX_WAIT`] from now.
    pub(crate) fn instant(&self, due: Timestamp) -> Instant {
        Instant::now() + due.since(self.now()).min(MAX_WAIT)
    }

    /// Returns the Unix time in milliseconds, or 0 if the host's clock is before 1970.
    ///
    /// With tokio's clock, this includes the time that a paused runtime has skipped.
    pub(crate) fn wall_clock_ms(&self) -> u64 {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let skipped = match self {
            Clock::Tokio(_) => {
                Instant::now().into_std().saturating_duration_since(std::time::Instant::now())
            }
            Clock::System(_) => Duration::ZERO,
        };
        u64::try_from((since_1970 + skipped).as_millis()).unwrap_or(u64::MAX)
    }
}

/// Returns whether tokio's clock differs from real time, because a test has paused it.
#[must_use]
pub fn is_virtual_time() -> bool {
    let before = std::time::Instant::now();
    let on_tokio_clock = Instant::now().into_std();
    let after = std::time::Instant::now();
    !(before..=after).contains(&on_tokio_clock)
}

/// The source of a node's wall-clock time.
#[derive(Debug)]
pub(crate) enum WallClock {
    Host,
    /// The clock of a test cluster, which reads `start_ms` when the node starts.
    Simulated {
        start_ms: AtomicU64,
    },
}

impl WallClock {
    /// Returns the Unix time in milliseconds.
    pub(crate) fn ms(&self, clock: Clock) -> u64 {
        match self {
            WallClock::Host => clock.wall_clock_ms(),
            WallClock::Simulated { start_ms } => {
                let elapsed_ms = clock.now().as_micros() / 1_000;
                start_ms.load(Ordering::Relaxed).saturating_add_signed(elapsed_ms)
            }
        }
    }

    /// Sets a simulated clock ahead, or back if `ms` is negative.
    #[cfg(feature = "testing")]
    pub(crate) fn jump(&self, ms: i64) {
        if let WallClock::Simulated { start_ms } = self {
            let jumped = start_ms.load(Ordering::Relaxed).saturating_add_signed(ms);
            start_ms.store(jumped, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_clock_starts_at_zero_and_never_goes_back() {
        let clock = Clock::system();
        let mut last = Timestamp::ZERO;
        for _ in 0..1_000 {
            let now = clock.now();
            assert!(now >= last);
            last = now;
        }
        assert!(last.since(Timestamp::ZERO) < Duration::from_mins(1));
        assert!(clock.wall_clock_ms() > 1_700_000_000_000);
    }

    #[tokio::test(start_paused = true)]
    async fn the_tokio_clock_and_its_wall_clock_move_with_paused_time() {
        let clock = Clock::tokio();
        let wall = clock.wall_clock_ms();
        tokio::time::advance(Duration::from_hours(24)).await;
        assert_eq!(clock.now(), Timestamp::from_millis(86_400_000));
        assert!(clock.wall_clock_ms() - wall >= 86_300_000);
    }

    #[tokio::test(start_paused = true)]
    async fn never_is_a_time_that_timers_can_take() {
        let clock = Clock::tokio();
        assert_eq!(clock.instant(Timestamp::MAX), Instant::now() + MAX_WAIT);
        assert_eq!(clock.instant(Timestamp::MIN), Instant::now());
    }
}
