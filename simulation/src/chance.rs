//! Tells a rare coincidence from a regression, by repeating a run with other seeds.

use std::cell::Cell;
use std::fmt::Debug;

use crate::figure::expect_figure;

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

/// Checks an outcome that has a rare, documented exception, such as a false positive at the edge of
/// a timeout.
///
/// After a miss, it is measured again with other seeds, and must be as expected in most of all its
/// runs, even under a salt. A panic is never excused, so assert guarantees inside `measure`.
#[track_caller]
pub fn usually<T: Debug>(measure: impl Fn() -> T, is_expected: impl Fn(&T) -> bool) {
    if let Some(misses) = majority_of_misses(measure, is_expected) {
        panic!("{misses}");
    }
}

/// Like [`usually`], for a figure that a coincidence, such as a round that overtakes a push, can
/// spoil. Under a salt, a miss [is only listed](expect_figure).
#[track_caller]
pub fn usual_figure<T: Debug>(measure: impl Fn() -> T, is_expected: impl Fn(&T) -> bool) {
    let misses = majority_of_misses(measure, is_expected);
    expect_figure(misses.is_none(), misses.unwrap_or_default());
}

/// Describes the misses, if the first run and most of all runs have one.
fn majority_of_misses<T: Debug>(
    measure: impl Fn() -> T,
    is_expected: impl Fn(&T) -> bool,
) -> Option<String> {
    let first = measure();
    if is_expected(&first) {
        return None;
    }

    let others = repetitions(measure).filter(|figure| !is_expected(figure));
    let misses: Vec<T> = [first].into_iter().chain(others).collect();
    let runs = REPETITIONS + 1;
    let is_majority = misses.len() as u64 > runs / 2;
    is_majority.then(|| format!("{} of {runs} runs miss: {misses:?}", misses.len()))
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn an_outcome_must_be_as_expected_in_its_first_run_or_in_three_of_five() {
        let seeds: Vec<u64> = [salted(1)].into_iter().chain(repetitions(|| salted(1))).collect();
        let holds = |misses: usize| {
            catch_unwind(|| usually(|| salted(1), |seed| !seeds[..misses].contains(seed))).is_ok()
        };
        assert_eq!([0, 1, 2, 3, 5].map(holds), [true, true, true, false, false]);
    }
}
