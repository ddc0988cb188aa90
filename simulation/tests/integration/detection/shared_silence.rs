//! A lone silence is a crash, and a shared one is probably the network (rule D7).

use std::time::Duration;

use chitchat_protocol::{Config, LinkLimits, NodeStatus};
use chitchat_simulation::{
    HostId, Sim, for_seeds, quick_or_full, salted, skips_in_quick_run, usual_figure,
};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::networks::topologies::{expect_no_false_death, network, start};

const INTERVAL: Duration = Duration::from_millis(500);

#[test]
fn a_cut_of_up_to_ten_intervals_between_two_large_parts_marks_nobody_dead() {
    for_seeds(48, |seed| {
        let mut rng = StdRng::seed_from_u64(salted(seed));
        let count: usize =
            rng.random_range(4..=if seed % 8 == 0 { quick_or_full(24, 60) } else { 16 });
        let least = count.div_ceil(4).max(2);
        let mut sim = network(seed, rng.random());
        let one_way = Duration::from_millis(rng.random_range(1..80));
        sim.links.delay = one_way..one_way * 11 / 10;
        start(&mut sim, count, |_| vec![0]);
        sim.run_for(INTERVAL.mul_f64(rng.random_range(10.0..80.0)));
        // The smallest part and the longest cut are the hardest case.
        let hardest = (least, INTERVAL * 10);
        let any = (rng.random_range(least..=count / 2), rng.random_range(INTERVAL..INTERVAL * 10));
        for (size, length) in if rng.random() { [hardest, any] } else { [any, hardest] } {
            let mut hosts: Vec<HostId> = (0..count).collect();
            hosts.shuffle(&mut rng);
            sim.links.partition(&hosts[..size], &hosts[size..]);
            sim.run_for(length);
            sim.links.heal();
            sim.run_rounds(30);
            expect_no_false_death(&sim, (count, size, length));
        }
    });
}

fn cluster(count: usize, change: impl Fn(&mut Config)) -> Sim {
    let mut sim = Sim::cluster_with(1, count, LinkLimits::default(), change);
    sim.run_rounds(60);
    sim
}

/// How long it takes until all have noticed the crash of so many of 40 nodes.
fn time_to_notice(crashed: usize, grace: Option<Duration>) -> Duration {
    let mut sim = cluster(40, |config| config.shared_silence_grace_period = grace);
    (40 - crashed..40).for_each(|host| sim.kill(host));
    sim.expect_within(60, "the crashes are noticed", Sim::all_see_all)
}

#[test]
fn the_extra_time_grows_with_the_share_of_silent_members_up_to_the_setting() {
    if skips_in_quick_run() {
        return;
    }

    let lone = time_to_notice(1, Some(Duration::ZERO));
    assert!(lone < INTERVAL * 9, "{lone:?}");
    let cases = [(1, None, 0), (4, None, 5), (10, None, 14), (20, None, 14), (20, Some(30), 30)];
    for (crashed, grace, extra) in cases {
        let taken = time_to_notice(crashed, grace.map(|intervals| INTERVAL * intervals));
        let miss = taken.abs_diff(lone + INTERVAL * extra);
        assert!(miss < INTERVAL * 2, "{crashed}: {taken:?}, and {lone:?} for one");
    }
    // Members that cannot be reached have a little longer in any case (rule D10).
    usual_figure(|| time_to_notice(20, Some(Duration::ZERO)), |taken| *taken < INTERVAL * 13);
}

#[test]
fn health_shows_the_time_that_applies() {
    let mut sim = cluster(8, |_| {});
    let health =
        |sim: &Sim| sim.host(0).running().node_health("node-7", sim.now()).expect("it is a member");
    let usual = health(&sim).tolerated_silence;
    sim.links.partition(&[0, 1, 2, 3], &[4, 5, 6, 7]);
    sim.run_rounds(12);
    let during = health(&sim);
    assert!(during.silence > usual && during.phi < 8.0, "{during:?}");
    let is_dead = |sim: &Sim| sim.host(0).status_of("node-7") == Some(NodeStatus::Dead);
    sim.expect_within(14, "it is dead", is_dead);
    let at_death = health(&sim);
    assert!(at_death.silence.abs_diff(during.tolerated_silence) < INTERVAL, "{at_death:?}");
    sim.run_rounds(10);
    assert!(health(&sim).tolerated_silence > usual + INTERVAL * 12, "it explains the death");
    sim.links.heal();
    sim.expect_within(10, "all see all", Sim::all_see_all);
    assert!(health(&sim).tolerated_silence < usual * 2, "{:?}", health(&sim));
}

/// One member comes back two intervals after the others.
#[test]
fn a_member_keeps_some_extra_time_when_the_others_are_heard_again() {
    let mut sim = cluster(8, |_| {});
    sim.links.partition(&[0, 1, 2, 3, 4], &[5, 6, 7]);
    sim.run_rounds(10);
    sim.links.heal();
    sim.links.partition(&[0, 1, 2, 3, 4, 5, 6], &[7]);
    sim.run_rounds(2);
    sim.links.heal();
    sim.run_rounds(30);
    expect_no_false_death(&sim, "late");
}
