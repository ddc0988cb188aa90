//! What dead members cost, and how soon they are found when they return.

use std::time::Duration;

use chitchat_protocol::{LinkLimits, NodeStatus, Target};
use chitchat_simulation::{HostId, Sim, fixed_seeds};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// The messages that the running nodes send to dead ones during this time, per node.
fn tries(sim: &mut Sim, time: Duration) -> u64 {
    let wasted = |sim: &Sim| sim.running().map(|(_, host)| host.wasted).sum::<u64>();
    let before = wasted(sim);
    sim.run_for(time);
    (wasted(sim) - before) / sim.running().count() as u64
}

#[test]
fn the_longer_members_are_dead_the_less_they_cost() {
    let mut sim = Sim::cluster(1, 15);
    sim.expect_within(60, "all see all", Sim::all_see_all);
    (3..15).for_each(|host| sim.kill(host));
    sim.run_for(40 * SECOND);
    let early = tries(&mut sim, 40 * SECOND);
    assert!((7..=9).contains(&early), "{early} tries in 40 s");
    sim.run_for(5 * MINUTE);
    let late = tries(&mut sim, 5 * MINUTE);
    assert!((9..=11).contains(&late), "{late} tries in 5 minutes");
}

#[test]
fn a_dead_member_is_tried_until_it_is_removed_and_one_that_has_left_never() {
    for has_left in [false, true] {
        let mut sim = Sim::cluster_with(1, 3, LinkLimits::default(), |config| {
            config.dead_node_grace_period = Some(4 * MINUTE);
        });
        sim.expect_within(60, "all see all", Sim::all_see_all);
        if has_left {
            sim.with(2, |node, now| node.leave(now));
            sim.run_rounds(4);
        }
        sim.kill(2);
        sim.run_for(3 * MINUTE);
        assert!(sim.all_give("node-2", Some(NodeStatus::ScheduledForDeletion)));
        assert_eq!(tries(&mut sim, 55 * SECOND) == 0, has_left);
        sim.run_for(10 * SECOND);
        assert!(sim.all_give("node-2", None));
        assert_eq!(tries(&mut sim, MINUTE), 0);
    }
}

/// Two halves without seeds are apart, and write meanwhile. Returns how long after the repair they
/// are one cluster. All machines sleep through the `skipped` part of the time, which saves its rounds.
fn merge(seed: u64, half: usize, apart: Duration, skipped: Duration) -> Duration {
    let mut sim = Sim::cluster(seed, 2 * half);
    sim.expect_within(60, "all see all", Sim::all_see_all);
    let hosts: Vec<HostId> = (0..2 * half).collect();
    hosts.iter().for_each(|host| sim.set_seeds(*host, Vec::new()));
    sim.links.partition(&hosts[..half], &hosts[half..]);
    sim.set(0, "side", "left");
    sim.set(half, "side", "right");
    let awake = (apart - skipped) / 2;
    sim.run_for(awake);
    hosts.iter().for_each(|host| sim.suspend_for(*host, skipped, true));
    sim.run_for(skipped + awake);
    assert!(sim.running().all(|(_, host)| host.live() == half), "{}", sim.describe());
    sim.links.heal();
    sim.expect_within(240, "one cluster", |sim| sim.all_see_all() && sim.all_equal())
}

/// The time of a partition, and how soon after it the halves must be one cluster.
const PARTITIONS: [(Duration, Duration); 3] = [
    (MINUTE, Duration::from_secs(5)),
    (HOUR, Duration::from_secs(30)),
    (Duration::from_hours(20), MINUTE),
];

/// Simulates the rounds of at most `awake` of each partition.
#[allow(clippy::print_stdout, reason = "shows the times with --nocapture")]
fn check_merges(seeds: u64, half: usize, awake: Duration) {
    for (apart, limit) in PARTITIONS {
        let skipped = apart.saturating_sub(awake);
        let mut times: Vec<_> =
            fixed_seeds(seeds).map(|seed| merge(seed, half, apart, skipped)).collect();
        times.sort();
        let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
        println!("halves of {half}, {apart:?} apart: median {median:?}, at most {longest:?}");
        assert!(longest <= limit, "{apart:?} apart: {times:?}");
    }
}

#[test]
fn halves_without_seeds_merge_soon_after_a_partition_of_any_length() {
    check_merges(10, 3, MINUTE);
}

#[test]
#[ignore = "minutes"]
fn larger_halves_without_seeds_merge() {
    check_merges(100, 3, MINUTE);
    check_merges(3, 50, MINUTE);
}

#[test]
#[ignore = "minutes"]
fn halves_merge_after_all_rounds_of_a_long_partition() {
    check_merges(1, 3, 20 * HOUR);
}

#[test]
fn a_seed_that_restarts_is_dialled_at_once_however_long_it_was_dead() {
    for seed in fixed_seeds(10) {
        let mut sim = Sim::cluster(seed, 8);
        sim.expect_within(60, "all see all", Sim::all_see_all);
        [0, 4, 5, 6, 7].into_iter().for_each(|host| sim.kill(host));
        sim.run_for(2 * MINUTE);
        sim.start(0);
        sim.expect_within(2, "it has a peer", |sim| sim.host(0).live() > 1);
    }
}

/// A gateway in front of the seed may have a stale flow for the usual port, which each try renews.
#[test]
fn some_tries_of_a_seed_that_stays_silent_come_from_a_new_port() {
    let mut sim = Sim::cluster_with(1, 3, Sim::CONNECTED, |_| {});
    // A young node dials afresh anyway.
    sim.run_rounds(250);
    let seed = Target { node_id: None, addrs: [Sim::addr_of(0)].into(), last_path: None };
    let fresh_rounds = |sim: &mut Sim, rounds: usize| {
        let is_fresh = |_: &usize| {
            sim.run_rounds(1);
            sim.host(1).running().wants_fresh_dial(&seed)
        };
        (0..rounds).filter(is_fresh).count()
    };
    sim.kill(0);
    assert_eq!(fresh_rounds(&mut sim, 8), 0);
    // The node tries its seed in random rounds, and only a try reveals a change.
    assert!((0..100).any(|_| fresh_rounds(&mut sim, 2) == 1));
    assert_eq!(fresh_rounds(&mut sim, 20), 10);

    // If it returned as a member first, its address would get no further try.
    sim.start(0);
    sim.with(1, |node, now| node.contact(Sim::addr_of(0), now));
    sim.run_rounds(2);
    assert_eq!(fresh_rounds(&mut sim, 20), 0);
}
