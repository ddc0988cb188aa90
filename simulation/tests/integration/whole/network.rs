//! Random faults with complete nodes. Every snapshot is checked against the owners' writes and the
//! running processes, and every step against the limits. After the faults end, all nodes must agree,
//! and be synced, within a limited time.
//!
//! `CHITCHAT_SIM_SEED=n` runs one seed, `CHITCHAT_SIM_SEEDS=n` changes their number, and
//! `CHITCHAT_SIM_NODES=n` sets the number of nodes.

use std::time::Duration;

use chitchat_simulation::{Sim, for_seeds};

use crate::whole::storm::{KINDS, Storm};

#[test]
fn random_faults_bring_back_no_deleted_key_and_lose_no_unchanged_one() {
    for_seeds(240, |seed| {
        let mut storm = Storm::new(seed);
        let length = storm.length();
        storm.rage(length);
        storm.calm_down();
        let wait = storm.longest_wait();
        let sim = &mut storm.sim;
        let agreed = |sim: &Sim| sim.all_see_all() && sim.all_equal();
        let superseded = |sim: &Sim| -> u64 {
            sim.running().map(|(_, host)| host.running().counters().rejected_superseded).sum()
        };
        let before = superseded(sim);
        let limit = sim.host(0).interval() * 60 + wait;
        let mut agreement = sim.run_until(limit, agreed);
        if agreement.is_none() && superseded(sim) > before {
            // A node that has restarted with a lower generation can learn that only from a peer that
            // remembers the higher one. The two may have no direct contact for minutes (rule P8).
            agreement = sim.run_until(Duration::from_mins(5), agreed);
        }
        if agreement.is_none() {
            panic!("no agreement after 60 calm rounds and {wait:?}: {}", sim.describe());
        }
        let calm_since = sim.now();
        sim.run_rounds(12);
        assert!(sim.all_see_all(), "somebody is missed in the calm: {}", sim.describe());
        // A key may just have expired, or a watermark moved.
        sim.expect_within(8, "the states are equal again", Sim::all_equal);
        let deaths = sim.false_deaths_since(calm_since);
        assert!(deaths.is_empty(), "deaths in the calm: {deaths:?}: {}", sim.describe());
        // A node that has lost its cluster while joining waits 120 rounds for it.
        sim.expect_synced(140);
        storm.check_limits();
        let sim = &storm.sim;
        assert!(sim.checker.as_ref().is_some_and(|checker| checker.checked > 0));
    });
}

#[test]
fn a_death_of_who_is_dead_is_none_in_the_calm_and_one_of_who_runs_is() {
    let mut sim = Sim::cluster(1, 4);
    sim.run_rounds(20);
    let since = sim.now();
    sim.kill(3);
    sim.run_for(Duration::from_secs(20));
    assert_eq!(sim.host(0).live(), 3);
    assert_eq!(sim.false_deaths_since(since), []);
    sim.stop_for(2, Duration::from_secs(20));
    sim.run_for(Duration::from_secs(30));
    let deaths = sim.false_deaths_since(since);
    assert!(deaths.iter().any(|(_, by, of)| *by == "node-0" && *of.node_id == *"node-2"));
    assert_eq!(sim.false_deaths_since(sim.now()), []);
}

#[test]
fn a_storm_has_every_kind_of_fault() {
    // Checks the test itself: the storm must contain all kinds of faults.
    let mut missing = KINDS.to_vec();
    for seed in 0..100 {
        let mut storm = Storm::new(seed);
        storm.rage(Duration::from_secs(40));
        missing.retain(|kind| !storm.kinds.contains(kind));
        if missing.is_empty() {
            break;
        }
    }
    assert!(missing.is_empty(), "never happened: {missing:?}");
}
