//! A load balancer may send a node back to itself (rule P14).

use chitchat_simulation::{Balancing, Bottleneck, Sim, for_seeds_at_least, text_of, usual_figure};

use crate::harness::{BALANCER, Harness, MS, SECOND, first};

#[test]
fn nodes_that_start_in_the_order_of_their_balancer_form_one_cluster() {
    for_seeds_at_least(2, 8, |seed| {
        for (count, gap) in [(2, MS), (3, 10 * MS), (6, 100 * MS), (3, 2 * SECOND)] {
            let starts = || {
                let mut harness = Harness::new(seed);
                harness.balance(Balancing::RoundRobin, &Vec::from_iter(0..count));
                harness.start_in_turn(count, &[BALANCER], gap);
                let starts = harness.expect_correct_starts(10 * SECOND);
                harness.sim.expect_within(4, "one cluster", Sim::all_see_all);
                starts
            };
            usual_figure(starts, |starts| starts.iter().all(|start| start.is_prompt(3 * SECOND)));
        }
    });
}

#[test]
fn new_nodes_that_reach_themselves_and_each_other_wait_for_the_state_of_the_cluster() {
    for_seeds_at_least(2, 8, |seed| {
        let mut harness = Harness::new(seed);
        harness.balance(Balancing::Random, &[0, 1, 2, 3, 4]);
        harness.settle(3, &first(1));
        harness.sim.set(0, "large", &text_of(100_000, seed));
        harness.run_for(SECOND);
        // The transfer takes so long that they ask the balancer again in the meantime.
        let slow = Bottleneck::new(128, 300 * MS);
        harness.sim.links.downlinks.extend([(3, slow.clone()), (4, slow)]);
        harness.start_in_turn(2, &[BALANCER], MS);
        harness.expect_correct_starts(30 * SECOND);
    });
}

#[test]
fn nodes_that_have_each_bootstrapped_a_cluster_do_not_retry_in_lockstep() {
    for_seeds_at_least(2, 8, |seed| {
        let mut harness = Harness::new(seed);
        for host in 0..2 {
            harness.balance(Balancing::RoundRobin, &[host]);
            harness.start_new(&[BALANCER]);
            harness.run_for(SECOND);
        }
        harness.balance(Balancing::RoundRobin, &[0, 1]);
        harness.sim.expect_within(1_200, "one cluster", Sim::all_see_all);
    });
}

#[test]
fn a_first_node_behind_a_balancer_soon_stops_asking_itself() {
    for_seeds_at_least(2, 4, |seed| {
        let mut harness = Harness::new(seed);
        harness.balance(Balancing::RoundRobin, &[0]);
        harness.start_new(&[BALANCER]);
        let starts = harness.expect_correct_starts(10 * SECOND);
        assert!(starts[0].is_prompt(SECOND), "{starts:?}");
        harness.run_for(60 * SECOND);
        assert!(harness.sim.traffic.messages < 40, "{:?}", harness.sim.traffic);
    });
}
