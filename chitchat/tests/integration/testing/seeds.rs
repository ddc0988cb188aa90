//! Runs with many seeds, and repeats one.

use std::cell::RefCell;

use chitchat::testing::{ClusterBuilder, find_failure, for_each_seed};
use tokio::time::Instant;

use crate::common::run_in_a_process;

#[test]
fn each_seed_has_a_runtime_of_its_own_and_the_first_failure_ends_the_run() {
    let seen = RefCell::new(Vec::new());
    let failure = find_failure(10, async |seed| {
        let begin = Instant::now();
        let mut cluster = ClusterBuilder::new(seed, 2).start().await;
        cluster.run_rounds(10).await;
        assert_eq!(cluster.seed(), seed);
        assert!(begin.elapsed() >= cluster.gossip_interval() * 10);
        seen.borrow_mut().push(seed);
        assert!(seed < 3, "three is too much");
    });
    let failure = failure.expect("it fails");
    assert_eq!((failure.seed, &*failure.message), (3, "three is too much"));
    assert_eq!(failure.to_string(), "seed 3 fails: three is too much");
    assert_eq!(seen.into_inner(), [0, 1, 2, 3]);
}

#[test]
#[ignore = "run by the next one, in a process of its own"]
fn fails_with_seed_five() {
    for_each_seed(8, async |seed| assert_ne!(seed, 5, "this is five"));
}

/// Runs the test above with these variables. Returns whether it passed, and its output.
fn run(variables: &[(&str, &str)]) -> (bool, String) {
    let output = run_in_a_process(module_path!(), "fails_with_seed_five", variables);
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn the_seed_of_a_failure_is_printed_and_can_be_replayed_alone() {
    let (passes, text) = run(&[]);
    assert!(!passes);
    assert!(text.contains("failed with seed 5; to run only this one, set CHITCHAT_TEST_SEED=5"));
    let (passes, text) = run(&[("CHITCHAT_TEST_SEED", "5")]);
    assert!(!passes && text.contains("this is five"), "{text}");
    let (passes, text) = run(&[("CHITCHAT_TEST_SEED", "6")]);
    assert!(passes, "{text}");
    let (passes, text) = run(&[("CHITCHAT_TEST_SEEDS", "5")]);
    assert!(passes, "{text}");
    let (passes, text) = run(&[("CHITCHAT_TEST_SEEDS", "many")]);
    assert!(!passes && text.contains("set it to a whole number"), "{text}");
}

#[test]
#[ignore = "run by the next one, in a process of its own"]
fn fails_after_a_start() {
    for_each_seed(1, async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 5).start().await;
        cluster.until_converged().await;
        panic!("the run: <{}>", cluster.report());
    });
}

#[test]
fn the_salt_changes_a_run_and_is_printed_but_only_in_this_repository() {
    let has_hooks = cfg!(feature = "__test-hooks");
    let run = |salt| {
        let variables = [("CHITCHAT_SALT", salt)];
        let output = run_in_a_process(module_path!(), "fails_after_a_start", &variables);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(text.contains(&format!("set CHITCHAT_SALT={salt}")), has_hooks, "{text}");

        let (_, rest) = text.split_once("the run: <").expect(&text);
        rest.split_once("\n>").expect(&text).0.to_owned()
    };

    let first = run("1");
    assert_eq!(run("1"), first);
    assert_eq!(run("2") != first, has_hooks);
}
