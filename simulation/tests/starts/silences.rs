//! Silence counts only from the time when this node could have heard a member (rules D13 and P14).

use std::time::Duration;

use chitchat_protocol::{NodeStatus, Timestamp};
use chitchat_simulation::{Bottleneck, HostId, Sim, for_seeds_at_least};

use crate::harness::{Harness, MS, SECOND, first};

fn settled(seed: u64, count: usize) -> Harness {
    let mut harness = Harness::new(seed);
    harness.settle(count, &first(1));
    harness
}

/// Checks that a new node is synced in time, lists all members then, and has no false positive.
#[track_caller]
fn expect_correct_join(harness: &mut Harness, limit: Duration) -> HostId {
    let new = harness.start_new(&first(1));
    harness.expect_correct_starts(limit);
    let sim = &mut harness.sim;
    assert_eq!(sim.host(new).snapshot().len(), sim.hosts().count());
    sim.run_rounds(10);
    let mut deaths = sim.false_deaths_since(Timestamp::MIN);
    deaths.retain(|(_, observer, _)| *observer == sim.host(new).node_id());
    assert_eq!(deaths, []);
    new
}

#[test]
fn a_node_that_joins_as_a_partition_heals_lists_all_members_as_alive() {
    for_seeds_at_least(2, 8, |seed| {
        for one_way in [0, 75] {
            let mut harness = settled(seed, 6);
            let links = &mut harness.sim.links;
            links.sites.extend((0..7).map(|host| (host, host / 3 % 2)));
            links.connect_sites(0, 1, one_way * MS, &Bottleneck::new(100_000, 300 * MS));
            links.partition(&[0, 1, 2], &[3, 4, 5]);
            harness.run_for(60 * SECOND);
            harness.sim.links.heal();
            expect_correct_join(&mut harness, 1_500 * MS);
        }
    });
}

#[test]
fn members_that_have_just_crashed_together_hardly_delay_a_start() {
    for_seeds_at_least(2, 4, |seed| {
        let mut harness = settled(seed, 10);
        (6..10).for_each(|host| harness.sim.kill(host));
        harness.run_for(5 * SECOND);
        expect_correct_join(&mut harness, SECOND);
    });
}

#[test]
fn a_member_that_crashed_long_ago_hardly_delays_a_start_on_a_busy_host() {
    for_seeds_at_least(2, 4, |seed| {
        let mut harness = settled(seed, 3);
        harness.sim.kill(2);
        harness.run_for(180 * SECOND);
        // It measures its lag while it waits for the address of its seed.
        let new = harness.add(&[Sim::addr_of(9)]);
        harness.start_unrecorded(new);
        for _ in 0..50 {
            harness.sim.stop_for(new, 80 * MS);
            harness.run_for(90 * MS);
        }
        assert!(harness.sim.host(new).running().lag() > 10 * MS);
        harness.sim.set_seeds(new, first(1));
        harness.sim.expect_within(1, "synced", |sim| sim.host(new).running().is_synced());
    });
}

#[test]
fn a_new_node_finds_a_running_member_among_many_dead_ones_without_asking_them_all() {
    for_seeds_at_least(2, 2, |seed| {
        let mut harness = settled(seed, 4);
        for _ in 0..100 {
            let job = harness.add(&first(1));
            harness.sim.start(job);
            harness.run_for(50 * MS);
            harness.sim.kill(job);
        }
        harness.run_for(15 * SECOND);
        harness.sim.links.partition(&[0, 1, 2], &[3]);
        harness.run_for(15 * SECOND);
        let new = expect_correct_join(&mut harness, 1_500 * MS);
        let new = harness.sim.host(new);
        assert_eq!(new.status_of("node-4"), Some(NodeStatus::Dead));
        assert!(new.wasted < 66, "{}", new.wasted);
    });
}

#[test]
fn a_node_that_has_never_met_anybody_does_not_vouch_for_restarted_seeds() {
    for_seeds_at_least(2, 8, |seed| {
        let mut harness = Harness::new(seed);
        harness.settle(3, &first(2));
        harness.sim.links.partition(&[3], &[0, 1, 2]);
        harness.start_new(&first(2));
        harness.run_for(10 * SECOND);
        harness.sim.links.heal();
        // The member dials the seeds within the six intervals for which they must wait.
        harness.sim.links.partition(&[2], &[0, 1, 3]);
        (0..2).for_each(|host| harness.sim.kill(host));
        (0..2).for_each(|host| harness.start(host));
        harness.run_for(1_500 * MS);
        harness.sim.links.heal();
        harness.expect_correct_starts(20 * SECOND);
    });
}

#[test]
fn a_pause_does_not_count_as_time_without_a_reply() {
    let mut sim = settled(0, 3).sim;
    sim.links.partition(&[2], &[0, 1]);
    sim.stop_for(2, 60 * SECOND);
    // A reader may ask before the node has detected its pause, or afterwards.
    for (wait, expected) in [(59, 0..2), (11, 10..12)] {
        sim.run_for(wait * SECOND);
        let [ipv4, _] = sim.host(2).running().families(sim.now());
        let silence = ipv4.and_then(|family| family.since_reply).expect("peers have replied");
        assert!(expected.contains(&silence.as_secs()), "{silence:?}");
    }
}
