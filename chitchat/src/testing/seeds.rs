//! Runs a test many times, each time with another seed for its randomness.

use std::env::{self, VarError};
use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use tokio::runtime::{Builder, Handle};

use super::process::panic_text;

/// The environment variable that selects a single seed.
const SEED_VAR: &str = "CHITCHAT_TEST_SEED";
/// The environment variable that overrides the test's number of seeds.
const SEED_COUNT_VAR: &str = "CHITCHAT_TEST_SEEDS";

/// Runs a test once for each seed in `0..seeds`.
///
/// Each run uses a new single-threaded runtime with paused time.
///
/// If the test panics, the seed is printed and the test fails. The environment variable
/// `CHITCHAT_TEST_SEED=n` runs only seed `n`, and `CHITCHAT_TEST_SEEDS=n` runs `n` seeds.
///
/// ```
/// use chitchat::testing::{ClusterBuilder, for_each_seed};
///
/// for_each_seed(3, async |seed| {
///     let mut cluster = ClusterBuilder::new(seed, 3).start().await;
///     cluster.until_converged().await;
///     cluster.crash(2);
///     cluster.until_live(0, &[0, 1]).await;
/// });
/// ```
///
/// # Panics
///
/// Panics if the test panics, if called within a tokio runtime, if `seeds` is 0, or if one of the
/// environment variables is not a number.
#[track_caller]
pub fn for_each_seed(seeds: u64, test: impl AsyncFn(u64)) {
    require_no_runtime("for_each_seed");
    let plan = plan(seeds, variable(SEED_VAR).as_deref(), variable(SEED_COUNT_VAR).as_deref());
    let plan = plan.unwrap_or_else(|error| panic!("{error}"));

    for seed in plan {
        if let Err(payload) = run(seed, &test) {
            print_seed(seed);
            resume_unwind(payload);
        }
    }
}

/// Runs a test like [`for_each_seed`] until it fails, and returns the failure.
///
/// Use it to show that a test detects a deliberate bug. The environment variables have no effect.
///
/// ```
/// use chitchat::testing::{ClusterBuilder, find_failure};
///
/// let failure = find_failure(5, async |seed| {
///     let mut cluster = ClusterBuilder::new(seed, 2).start().await;
///     cluster.until("somebody sets a key", |cluster| cluster.node(0).get("key").is_some()).await;
/// });
/// let failure = failure.expect("nobody does");
/// assert_eq!(failure.seed, 0);
/// assert!(failure.message.contains("until somebody sets a key"), "{failure}");
/// ```
///
/// # Panics
///
/// Panics if called within a tokio runtime, or if `seeds` is 0.
#[track_caller]
pub fn find_failure(seeds: u64, test: impl AsyncFn(u64)) -> Option<SeedFailure> {
    require_no_runtime("find_failure");
    let plan = plan(seeds, None, None).unwrap_or_else(|error| panic!("{error}"));
    plan.into_iter().find_map(|seed| {
        let payload = run(seed, &test).err()?;
        Some(SeedFailure { seed, message: panic_text(&*payload).to_owned() })
    })
}

/// A seed with which a test failed. Returned by [`find_failure`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SeedFailure {
    /// The seed.
    pub seed: u64,
    /// The message of the test's panic.
    pub message: String,
}

impl fmt::Display for SeedFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {} fails: {}", self.seed, self.message)
    }
}

#[expect(clippy::print_stderr, reason = "it explains a failed test")]
fn print_seed(seed: u64) {
    eprintln!("failed with seed {seed}; to run only this one, set {SEED_VAR}={seed}");
}

#[track_caller]
fn require_no_runtime(what: &str) {
    assert!(
        Handle::try_current().is_err(),
        "{what} creates a runtime for each seed; call it from a plain #[test], not from \
         within a runtime"
    );
}

/// Runs the test with one seed, and catches its panic.
fn run(seed: u64, test: &impl AsyncFn(u64)) -> std::thread::Result<()> {
    // A new runtime for each seed, so that nothing remains from the run before.
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build();
    let runtime = runtime.unwrap_or_else(|error| panic!("cannot create a tokio runtime: {error}"));
    catch_unwind(AssertUnwindSafe(|| runtime.block_on(test(seed))))
}

/// Reads an environment variable.
fn variable(name: &str) -> Option<String> {
    match env::var(name) {
        Ok(text) => Some(text),
        Err(VarError::NotPresent) => None,
        // Passed on, so that it is reported as not a number.
        Err(VarError::NotUnicode(text)) => Some(text.to_string_lossy().into_owned()),
    }
}

/// Returns the seeds to run. `one` and `count` are the values of the two environment variables.
fn plan(seeds: u64, one: Option<&str>, count: Option<&str>) -> Result<Range<u64>, String> {
    let number = |name: &str, text: &str| {
        text.parse::<u64>().map_err(|_| format!("{name} is {text:?}; set it to a whole number"))
    };

    if let Some(text) = one {
        let seed = number(SEED_VAR, text)?;
        let end = seed.checked_add(1).ok_or(format!("{SEED_VAR} is {text}, which is too large"))?;
        return Ok(seed..end);
    }

    let seeds = count.map_or(Ok(seeds), |text| number(SEED_COUNT_VAR, text))?;
    if seeds == 0 {
        return Err("the number of seeds is 0; use at least 1".to_owned());
    }
    Ok(0..seeds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variables_choose_the_seeds() {
        assert_eq!(plan(20, None, None), Ok(0..20));
        assert_eq!(plan(20, None, Some("500")), Ok(0..500));
        assert_eq!(plan(20, Some("42"), Some("500")), Ok(42..43));
        for (seeds, one, count) in [
            (20, Some("x"), None),
            (20, None, Some("-1")),
            (20, None, Some("0")),
            (0, None, None),
            (20, Some("18446744073709551615"), None),
        ] {
            plan(seeds, one, count).unwrap_err();
        }
    }
}
