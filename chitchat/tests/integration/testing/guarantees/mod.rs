//! One random test of docs/guarantees.md, through the public API.
//!
//! Most bugs need two things at once. So a [`Schedule`] lets several nodes write, broadcast, leave,
//! crash, pause, restart and join at the same moment, with clocks that are wrong or jump, over slow,
//! long, lossy and cut links, and between sites. The test knows what it has done to the network
//! (`faults.rs`), and demands each promise whenever the network allows it. What a node reports
//! exemptions nothing, except the ages of broadcasts, which the test checks first.
//!
//! `CHITCHAT_TEST_SEED=n` repeats one seed, and shrinks its failure to a short schedule.
//! `CHITCHAT_TEST_SEEDS=n` runs more. `--nocapture` shows how often each exemption applied.

mod agreement;
mod broadcasts;
mod deadlines;
mod exemptions;
mod faults;
mod harness;
mod joins;
mod leaves;
mod model;
mod reader;
mod schedule;
mod verdicts;

use chitchat_test_support::salt::salted;
use chitchat_test_support::size::quick_or_full;
use proptest::test_runner::{Config, RngSeed, TestCaseError, TestRunner};

use exemptions::Exemptions;
use schedule::Schedule;

/// About 40 s in a debug build.
const SEEDS: u64 = 240;

#[test]
#[allow(clippy::print_stdout, reason = "the table of exemptions")]
fn random_schedules_keep_the_guarantees() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let seeds = match number("CHITCHAT_TEST_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("CHITCHAT_TEST_SEEDS").unwrap_or(quick_or_full(SEEDS / 20, SEEDS)),
    };
    let exemptions = Exemptions::default();
    let failures: Vec<_> =
        seeds.filter_map(|seed| Some((seed, run(seed, 0, &exemptions).err()?))).collect();
    println!("{exemptions}");
    let Some((first, _)) = failures.first() else { return };
    let first_line = |(seed, failure): &(u64, String)| {
        format!("seed {seed}: {}\n", failure.lines().next().unwrap_or_default())
    };
    let list: String = failures.iter().map(first_line).collect();
    // Shrinking can take minutes, so it is left to the repetition of a single seed.
    let shrinks = if number("CHITCHAT_TEST_SEED").is_some() { 200 } else { 0 };
    let failure =
        run(*first, shrinks, &exemptions).expect_err("a seed gives the same run each time");
    panic!("{list}\nCHITCHAT_TEST_SEED={first}: {failure}");
}

/// Runs the schedule of a seed. After a failure, tries up to `shrinks` simpler ones.
fn run(seed: u64, shrinks: u32, exemptions: &Exemptions) -> Result<(), String> {
    let mut runner = TestRunner::new(Config {
        cases: 1,
        max_shrink_iters: shrinks,
        rng_seed: RngSeed::Fixed(salted(seed)),
        failure_persistence: None,
        ..Config::default()
    });
    let outcome = runner.run(&Schedule::any(), |schedule| {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime
            .expect("a runtime")
            .block_on(harness::play(seed, &schedule, exemptions))
            .map_err(TestCaseError::fail)
    });
    outcome.map_err(|error| error.to_string())
}
