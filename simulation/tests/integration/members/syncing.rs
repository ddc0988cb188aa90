//! What a new node waits for before it has joined, and before it is synced.

use std::time::Duration;

use chitchat_protocol::JoinStage;
use chitchat_simulation::{HostId, Links, Sim, for_seeds, salted, text_of};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Partitions two seeds, of which the second then writes. Starts a node that reaches only the first.
fn start_between_partitioned_seeds(seed: u64) -> (Sim, HostId) {
    let mut sim = Sim::cluster(seed, 2);
    sim.run_rounds(20);
    sim.links.partition(&[0], &[1]);
    sim.set(1, "key", &text_of(60_000, seed));
    sim.run_rounds(20);

    let new = sim.add_host(Sim::config("new"), &[0, 1]);
    sim.links.partition(&[new], &[1]);
    sim.start(new);
    (sim, new)
}

#[test]
fn a_node_is_synced_only_with_the_side_of_a_partition_whose_seed_replies_late() {
    for_seeds(10, |seed| {
        let (mut sim, new) = start_between_partitioned_seeds(seed);
        sim.run_rounds(3);
        sim.links.heal();
        sim.links.partition(&[0], &[1]);
        // The transfer outlasts the time for which a node waits for a silent seed.
        sim.links.distances.insert((1, new), Duration::from_millis(400));

        sim.expect_within(40, "it is synced", |sim| sim.host(new).running().is_synced());
        assert!(sim.host(new).get("node-1", "key").is_some());
    });
}

#[test]
fn a_node_is_not_synced_while_a_live_member_exceeds_its_limits() {
    let mut sim = Sim::cluster(1, 2);
    sim.set(1, "key", &text_of(20_000, 1));
    sim.run_rounds(20);

    let mut config = Sim::config("new");
    config.limits.max_bytes_per_node = 5_000;
    let new = sim.add_host(config, &[0]);
    sim.start(new);
    sim.run_rounds(60);
    assert_eq!(sim.host(new).running().join_stage(), JoinStage::CaughtUp);
    assert_eq!(sim.unsynced(), [0; 0], "the checker excuses it");

    sim.set(1, "key", "small");
    sim.expect_within(60, "it is synced", |sim| sim.host(new).running().is_synced());
    assert_eq!(sim.host(new).get("node-1", "key"), Some("small"));
}

/// A node probes 16 members at a time, and none of these can vouch for another.
#[test]
fn a_node_keeps_probing_the_members_that_its_seed_reports_as_dead_while_some_are_alive() {
    for_seeds(4, |seed| {
        let hosts: Vec<HostId> = (0..24).collect();
        let mut sim = Sim::cluster(seed, hosts.len());
        sim.run_rounds(10);
        for boundary in 1..hosts.len() {
            sim.links.partition(&hosts[..boundary], &hosts[boundary..]);
        }
        sim.run_rounds(30);

        let new = sim.add_host(Sim::config("new"), &[0]);
        sim.start(new);
        sim.expect_within(10, "the join", |sim| sim.host(new).running().has_caught_up());
        assert_eq!(sim.host(new).live(), hosts.len() + 1);
    });
}

/// Starts nodes together, with the first three as their seeds.
fn start_together(sim: &mut Sim, count: usize) {
    for index in 0..count {
        let host = sim.add_host(Sim::config(&format!("node-{index}")), &[0, 1, 2]);
        sim.start(host);
    }
}

#[test]
fn nodes_that_start_on_busy_hosts_are_synced_once_the_network_is_calm() {
    for_seeds(100, |seed| {
        let mut rng = StdRng::seed_from_u64(salted(seed));
        let mut sim = Sim::new(seed);
        sim.links.delay = Duration::from_millis(1)..Duration::from_millis(300);
        start_together(&mut sim, 10);

        for _ in 0..500 {
            for host in 0..10 {
                if !sim.is_stopped(host) && rng.random_bool(0.1) {
                    sim.stop_for(host, Duration::from_millis(rng.random_range(0..600)));
                }
            }
            sim.run_for(Duration::from_millis(10));
        }

        sim.links = Links::default();
        sim.expect_within(20, "all see all", Sim::all_see_all);
        sim.expect_synced(40);
    });
}

#[test]
#[should_panic(expected = "hosts [0, 1, 2] are not synced")]
fn the_checker_reports_nodes_that_see_each_other_and_are_not_synced_in_time() {
    let mut sim = Sim::new(1);
    start_together(&mut sim, 3);
    sim.expect_within(2, "all see all", Sim::all_see_all);
    // Seeds that start together wait for six rounds.
    sim.expect_synced(2);
}

#[test]
fn the_checker_excuses_a_node_that_reaches_no_seed_but_not_a_first_node() {
    let mut sim = Sim::cluster(1, 1);
    let lost = sim.add_host(Sim::config("lost"), &[0]);
    sim.links.partition(&[0], &[lost]);
    sim.start(lost);
    assert_eq!(sim.unsynced(), [0]);

    sim.expect_synced(8);
    assert!(!sim.host(lost).is_synced());
}
