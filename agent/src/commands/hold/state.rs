//! Decides whether the key should be set: while the command runs, its check passes, and nobody has
//! asked it to stop.

use std::time::Duration;

/// Time between the checks of a command that is starting.
const STARTING_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    CheckPassed,
    CheckFailed,
    /// The command was asked to stop, or has exited.
    Stopping,
    /// The command keeps running after a signal that may have stopped it.
    Survived,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// No check has finished yet.
    Unknown,
    /// No check has passed yet.
    Starting,
    Passing,
    /// One check has failed, which may be a lost packet or a short stall.
    Suspect,
    Failing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub(super) health: Health,
    is_stopping: bool,
}

impl State {
    pub(super) fn new(has_check: bool) -> State {
        let health = if has_check { Health::Unknown } else { Health::Passing };
        State { health, is_stopping: false }
    }

    pub(super) fn after(self, event: Event) -> State {
        use Health::{Failing, Passing, Starting, Suspect, Unknown};

        match (event, self.health) {
            (Event::CheckPassed, _) => State { health: Passing, ..self },
            (Event::CheckFailed, Unknown | Starting) => State { health: Starting, ..self },
            (Event::CheckFailed, Passing) => State { health: Suspect, ..self },
            (Event::CheckFailed, Suspect | Failing) => State { health: Failing, ..self },
            (Event::Stopping, _) => State { is_stopping: true, ..self },
            (Event::Survived, _) => State { is_stopping: false, ..self },
        }
    }

    pub(super) fn is_listed(self) -> bool {
        !self.is_stopping && matches!(self.health, Health::Passing | Health::Suspect)
    }

    /// Time from the start of the last check to the start of the next one.
    pub(super) fn check_period(self, interval: Duration) -> Duration {
        match self.health {
            Health::Unknown | Health::Suspect => Duration::ZERO,
            Health::Starting => interval.min(STARTING_INTERVAL),
            Health::Passing | Health::Failing => interval,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Event::{CheckFailed, CheckPassed, Stopping, Survived};
    use super::*;

    #[test]
    fn one_success_sets_the_key_and_two_failures_in_a_row_delete_it() {
        let mut state = State::new(true);
        assert!(!state.is_listed());

        for (step, (event, is_listed, millis)) in [
            (CheckFailed, false, 100),
            (CheckFailed, false, 100),
            (CheckFailed, false, 100),
            (CheckPassed, true, 1_000),
            (CheckFailed, true, 0),
            (CheckPassed, true, 1_000),
            (CheckFailed, true, 0),
            (CheckFailed, false, 1_000),
            (CheckFailed, false, 1_000),
            (CheckPassed, true, 1_000),
        ]
        .into_iter()
        .enumerate()
        {
            state = state.after(event);
            let period = state.check_period(Duration::from_secs(1));
            assert_eq!((state.is_listed(), period.as_millis()), (is_listed, millis), "step {step}");
        }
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
