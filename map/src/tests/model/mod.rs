//! The model check: random clusters under random faults, with an oracle that watches every read.
//!
//! `CHITCHAT_TEST_SEED=n` replays one run of each test. With `--nocapture`, they print how often each
//! fault occurred.

mod faults;
mod oracle;
mod world;

use std::cell::RefCell;
use std::collections::BTreeMap;

use chitchat::testing::for_each_seed;
use chitchat_test_support::size::quick_or_full;

use self::oracle::{KEYS, Outcome};
use self::world::World;

const FAULTS_PER_RUN: usize = 25;

async fn check(world: &mut World) -> Outcome {
    world.settle().await?;
    world.run(3.0, 5.0).await?;
    for _ in 0..FAULTS_PER_RUN {
        world.inject_fault().await?;
    }
    world.settle().await?;

    // No key is frozen: a last write wins everywhere, whatever the clocks have done.
    for key in 0..KEYS.len() {
        let host = world.pick(&world.participants());
        world.write(host, key)?;
        world.oracle.promise(host, key);
    }
    world.settle().await
}

/// Runs half of the seeds, so that two cores can share the full run.
#[allow(clippy::print_stdout, reason = "it says what the seeds have covered")]
fn check_half(half: u64) {
    let totals = RefCell::new(BTreeMap::<_, u64>::new());
    for_each_seed(quick_or_full(6, 1_000) / 2, async |seed| {
        let mut world = World::new(2 * seed + half).await;
        if let Err(problem) = check(&mut world).await {
            panic!("{problem}\n{}", world.cluster.report());
        }

        world.counts.insert("virtual seconds", world.cluster.elapsed().as_secs());
        for (what, count) in &world.counts {
            *totals.borrow_mut().entry(*what).or_default() += count;
        }
    });
    println!("{:#?}", totals.borrow());
}

#[test]
fn no_read_goes_back_and_all_agree_under_the_faults_of_even_seeds() {
    check_half(0);
}

#[test]
fn no_read_goes_back_and_all_agree_under_the_faults_of_odd_seeds() {
    check_half(1);
}
