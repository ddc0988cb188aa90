//! Tells a rare coincidence from a regression, by repeating a run with other seeds.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// How often a run is repeated after a miss. The majority of all runs then decides.
const REPETITIONS: u64 = 4;

thread_local! {
    static REPETITION: Cell<u64> = const { Cell::new(0) };
}

/// Returns another seed for each value of `CHITCHAT_SALT`, and for each repetition of a run.
pub fn salted(seed: u64) -> u64 {
    crate::salt::salted(seed).wrapping_add(REPETITION.get() << 24)
}

/// Returns the results of further runs, each with other seeds. They must stay on this thread.
pub(crate) fn repetitions<T>(run: impl Fn() -> T) -> impl Iterator<Item = T> {
    (1..=REPETITIONS).map(move |repetition| {
        let before = REPETITION.replace(repetition);
        let result = run();
        REPETITION.set(before);
        result
    })
}

/// Checks an outcome that a coincidence, such as a round that overtakes a push, can spoil.
///
/// If the scenario panics, it is repeated with other seeds, and must hold in most of all its runs.
/// Never use this for a guarantee or a security check.
pub fn usually(scenario: impl Fn()) {
    let run = || catch_unwind(AssertUnwindSafe(&scenario));
    let Err(first_miss) = run() else { return };

    let misses = 1 + repetitions(run).filter(Result::is_err).count() as u64;
    if misses > REPETITIONS / 2 {
        resume_unwind(first_miss);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scenario_must_hold_in_its_first_run_or_in_three_of_five() {
        let seeds: Vec<u64> = [salted(1)].into_iter().chain(repetitions(|| salted(1))).collect();
        let holds = |misses: usize| {
            catch_unwind(|| usually(|| assert!(!seeds[..misses].contains(&salted(1))))).is_ok()
        };
        assert_eq!([0, 1, 2, 3, 5].map(holds), [true, true, true, false, false]);
    }
}
