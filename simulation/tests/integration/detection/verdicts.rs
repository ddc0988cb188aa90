//! In a small and healthy cluster, the time of a verdict can be predicted.

use std::time::Duration;

use chitchat_protocol::{Event, NodeStatus};
use chitchat_simulation::{HostId, Sim, for_seeds, for_seeds_at_least, usually};

use crate::networks::topologies::{network, start};

const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn settled(seed: u64, count: usize) -> Sim {
    let mut sim = network(seed, seed.is_multiple_of(2));
    start(&mut sim, count, |_| vec![0]);
    sim.run_rounds(60);
    sim
}

#[test]
fn the_only_survivor_notices_crashed_processes_after_the_plain_timeout() {
    for_seeds_at_least(2, 6, |seed| {
        // With more peers, it takes a round or two to meet all closed ports.
        for (count, rounds) in [(3, 8), (4, 8), (6, 10)] {
            let mut sim = settled(seed, count);
            (1..count).for_each(|host| sim.kill_process(host));
            sim.expect_within(rounds, "the crashes are noticed", Sim::all_see_all);
        }
    });
}

/// How long host 0 takes to notice a silent host, if it is paused once meanwhile.
fn time_to_notice(seed: u64, pause: Duration) -> Duration {
    let mut sim = settled(seed, 4);
    sim.kill(3);
    sim.run_rounds(2);
    // The pause then delays two timers: that of the round, and that of the push.
    sim.set(0, "key", "value");
    sim.stop_for(0, pause);
    sim.expect_within(30, "the verdict", |sim| !sim.host(0).lists_live("node-3"))
}

#[test]
fn one_own_pause_delays_a_verdict_by_its_length() {
    for_seeds_at_least(2, 10, |seed| {
        let usual = time_to_notice(seed, Duration::ZERO);
        for pause in [100, 300, 700, 1_500].map(Duration::from_millis) {
            let taken = time_to_notice(seed, pause);
            assert!(taken <= usual + pause + INTERVAL, "{taken:?}, not {usual:?} and {pause:?}");
        }
    });
}

pub(crate) fn joins_alive(event: &Event, node_id: &str) -> bool {
    let Event::Joined { state } = event else { return false };
    &*state.id().node_id == node_id && state.status() == NodeStatus::Alive
}

/// Starts a node that cannot reach the others until the links heal.
fn start_behind_firewall(sim: &mut Sim) -> HostId {
    let others: Vec<HostId> = (0..sim.hosts().count()).collect();
    let host = sim.add_host(Sim::config("new"), &[0]);
    sim.links.partition(&others, &[host]);
    sim.start(host);
    host
}

#[test]
fn a_new_node_joins_with_a_dead_member_and_never_shows_it_as_alive() {
    for_seeds_at_least(2, 4, |seed| {
        for count in [5, 40] {
            let mut sim = settled(seed, count);
            let new = start_behind_firewall(&mut sim);
            sim.run_rounds(12);
            sim.kill_process(4);
            sim.run_rounds(9);
            sim.links.heal();
            sim.expect_within(8, "the join", |sim| sim.host(new).running().has_caught_up());
            assert_eq!(sim.host(new).status_of("node-4"), Some(NodeStatus::Dead));
            let shown_alive = sim.host(new).times_of(|event| joins_alive(event, "node-4"));
            assert_eq!(shown_alive, []);
        }
    });
}

#[test]
fn a_new_node_joins_with_a_member_that_only_its_seed_cannot_reach() {
    for_seeds_at_least(2, 4, |seed| {
        let mut sim = settled(seed, 2);
        sim.links.partition(&[0], &[1]);
        sim.run_rounds(10);
        let new = sim.add_host(Sim::config("new"), &[0]);
        sim.start(new);
        sim.expect_within(4, "the join", |sim| sim.host(new).running().has_caught_up());
        assert!(sim.host(new).lists_live("node-1"));
        assert_eq!(sim.host(new).times_of(|event| matches!(event, Event::Failed { .. })), []);
    });
}

#[test]
fn a_request_that_an_outage_has_lost_does_not_replace_the_probe() {
    let false_deaths = |seed| {
        let mut sim = settled(seed, 4);
        sim.links.partition(&[3], &[0, 1, 2]);
        let is_nearly_dead = |sim: &Sim, observer: HostId| {
            let health = sim.host(observer).running().node_health("node-3", sim.now()).unwrap();
            health.silence + Duration::from_millis(50) > health.tolerated_silence
        };
        while !(0..3).any(|observer| is_nearly_dead(&sim, observer)) {
            sim.run_for(Duration::from_millis(10));
        }
        sim.links.heal();
        sim.run_rounds(10);
        sim.false_deaths()
    };

    // The outage lasts almost a whole timeout, so it can also lose the probe.
    for_seeds(24, |seed| usually(|| false_deaths(seed), |deaths| *deaths == 0));
}

#[test]
fn a_joiner_does_not_take_a_partition_of_its_seed_for_a_stall_of_the_member() {
    for_seeds(10, |seed| {
        for is_cut_off_too in [false, true] {
            let mut sim = settled(seed, 3);
            let joiner = sim.add_host(Sim::config("joiner"), &[0]);
            sim.links.partition(&[2], if is_cut_off_too { &[0, 1, 3] } else { &[0, 1] });
            sim.run_rounds(40);

            sim.start(joiner);
            if is_cut_off_too {
                sim.run_rounds(40);
                sim.links.heal();
            }
            let is_listed = |sim: &Sim| sim.host(joiner).lists_live("node-2");
            sim.expect_within(
                if is_cut_off_too { 40 } else { 4 },
                "it finds the member",
                is_listed,
            );

            sim.kill(2);
            sim.expect_within(14, "the crash", |sim| !is_listed(sim));
        }
    });
}
