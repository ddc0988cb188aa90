//! Decides whether the key should be set: while the command runs, its check passes, and nobody has
//! asked it to stop.

use std::time::Duration;

/// Time between the checks of a command that has not opened its port yet.
const STARTING_INTERVAL: Duration = Duration::from_millis(100);
/// So many checks in a row must pass after an unlisting, because each change reloads the balancers.
const PASSES_TO_RECOVER: u8 = 3;
/// The maximum time between those checks.
const RECOVERING_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    CheckPassed,
    CheckFailed(FailureKind),
    /// The command was asked to stop, or has exited.
    Stopping,
    /// The command keeps running after a signal that may have stopped it.
    Survived,
}

/// Why a check has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// It could not connect, so it has cost the server nothing.
    PortClosed,
    Timeout,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    /// No check has passed yet.
    Starting {
        period: Duration,
    },
    Passing,
    /// One check has failed before its timeout, which may be a passing error.
    Suspect,
    Failing,
    Recovering {
        passes: u8,
    },
}

impl Health {
    fn after_success(self) -> Health {
        match self {
            Health::Failing => Health::Recovering { passes: 1 },
            Health::Recovering { passes } if passes + 1 < PASSES_TO_RECOVER => {
                Health::Recovering { passes: passes + 1 }
            }
            _ => Health::Passing,
        }
    }

    fn after_failure(self, kind: FailureKind) -> Health {
        match (self, kind) {
            (Health::Starting { .. }, FailureKind::PortClosed) => {
                Health::Starting { period: STARTING_INTERVAL }
            }
            // These checks count against the server's rate limit.
            (Health::Starting { period }, _) => {
                Health::Starting { period: period.saturating_mul(2) }
            }
            (Health::Passing, FailureKind::PortClosed | FailureKind::Other) => Health::Suspect,
            _ => Health::Failing,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct State {
    health: Health,
    is_stopping: bool,
}

impl State {
    pub(super) fn new(has_check: bool) -> State {
        let starting = Health::Starting { period: STARTING_INTERVAL };
        State { health: if has_check { starting } else { Health::Passing }, is_stopping: false }
    }

    pub(super) fn after(self, event: Event) -> State {
        match event {
            Event::CheckPassed => State { health: self.health.after_success(), ..self },
            Event::CheckFailed(kind) => State { health: self.health.after_failure(kind), ..self },
            Event::Stopping => State { is_stopping: true, ..self },
            Event::Survived => State { is_stopping: false, ..self },
        }
    }

    pub(super) fn is_listed(self) -> bool {
        !self.is_stopping && matches!(self.health, Health::Passing | Health::Suspect)
    }

    /// Whether only the check keeps the key from being set.
    pub(super) fn awaits_check(self) -> bool {
        !self.is_stopping && !self.is_listed()
    }

    /// Time from the start of the last check to the start of the next one.
    pub(super) fn check_period(self, interval: Duration) -> Duration {
        match self.health {
            Health::Starting { period } => interval.min(period),
            Health::Suspect => Duration::ZERO,
            Health::Recovering { .. } => interval.min(RECOVERING_INTERVAL),
            Health::Passing | Health::Failing => interval,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{CheckFailed, CheckPassed, Stopping, Survived};
    use super::*;

    const CLOSED: Event = CheckFailed(FailureKind::PortClosed);
    const TIMED_OUT: Event = CheckFailed(FailureKind::Timeout);
    const FAILED: Event = CheckFailed(FailureKind::Other);

    /// Each step is an event, whether the key is then set, and the period in milliseconds.
    #[track_caller]
    fn assert_steps(steps: &[(Event, bool, u128)]) {
        let mut state = State::new(true);
        assert!(!state.is_listed());

        for (step, &(event, is_listed, millis)) in steps.iter().enumerate() {
            state = state.after(event);
            let period = state.check_period(Duration::from_secs(2));
            assert_eq!((state.is_listed(), period.as_millis()), (is_listed, millis), "step {step}");
        }
    }

    #[test]
    fn the_first_checks_slow_down_once_the_port_is_open() {
        assert_steps(&[
            (CLOSED, false, 100),
            (CLOSED, false, 100),
            (FAILED, false, 200),
            (CLOSED, false, 100),
            (FAILED, false, 200),
            (FAILED, false, 400),
            (TIMED_OUT, false, 800),
            (FAILED, false, 1_600),
            (FAILED, false, 2_000),
            (CheckPassed, true, 2_000),
        ]);
    }

    #[test]
    fn one_timeout_or_two_other_failures_in_a_row_delete_the_key() {
        assert_steps(&[(CheckPassed, true, 2_000), (TIMED_OUT, false, 2_000)]);

        for failure in [CLOSED, FAILED] {
            assert_steps(&[
                (CheckPassed, true, 2_000),
                (failure, true, 0),
                (CheckPassed, true, 2_000),
                (failure, true, 0),
                (failure, false, 2_000),
                (failure, false, 2_000),
            ]);
        }
    }

    #[test]
    fn a_deleted_key_returns_after_three_successes_in_a_row() {
        assert_steps(&[
            (CheckPassed, true, 2_000),
            (TIMED_OUT, false, 2_000),
            (CheckPassed, false, 1_000),
            (CheckPassed, false, 1_000),
            (FAILED, false, 2_000),
            (CheckPassed, false, 1_000),
            (CheckPassed, false, 1_000),
            (CheckPassed, true, 2_000),
        ]);
    }

    #[test]
    fn a_passing_check_does_not_list_a_command_that_is_stopping() {
        for has_check in [false, true] {
            let stopping = State::new(has_check).after(Stopping);
            assert!(!stopping.is_listed());
            assert!(!stopping.after(CheckPassed).is_listed());
        }
    }

    #[test]
    fn a_survivor_is_listed_again_only_while_it_is_healthy() {
        let survive = |state: State| state.after(Stopping).after(Survived);
        assert!(survive(State::new(false)).is_listed());

        let unhealthy = survive(State::new(true));
        assert!(!unhealthy.is_listed());
        assert!(unhealthy.after(CheckPassed).is_listed());
    }
}
