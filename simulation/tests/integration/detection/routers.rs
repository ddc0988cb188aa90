//! Routers that reject packets (rules D7 and R1 to R3).

use std::time::Duration;

use chitchat_protocol::Timestamp;
use chitchat_simulation::{HostId, Rejection, Sim, for_seeds_at_least};

use crate::networks::topologies::{expect_no_false_death, network, start};

const INTERVAL: Duration = Duration::from_millis(500);
/// Longer than a timeout with all its extra time.
const LONG_OUTAGE_ROUNDS: u32 = 60;

/// A cluster of 4 to 12 nodes, in which a router has just begun to reject. It stands between two
/// halves, or between all nodes.
fn behind_rejecting_router(seed: u64, rejection: Rejection) -> Sim {
    let count = 4 + seed as usize % 5 * 2;
    let mut sim = network(seed, seed.is_multiple_of(2));
    start(&mut sim, count, |_| vec![0]);
    sim.run_rounds(30);
    let hosts: Vec<HostId> = (0..count).collect();
    let boundaries = if seed % 4 < 2 { count / 2..count / 2 + 1 } else { 1..count };
    for boundary in boundaries {
        sim.links.reject(&hosts[..boundary], &hosts[boundary..], rejection);
    }
    sim
}

fn finds_a_port_closed(sim: &Sim) -> bool {
    sim.running().any(|(_, observer)| {
        sim.hosts().any(|host| {
            let health = observer.running().node_health(host.node_id(), sim.now());
            health.is_some_and(|health| health.port_closed)
        })
    })
}

#[test]
fn a_router_that_rejects_for_ten_intervals_marks_nobody_dead() {
    for_seeds_at_least(4, 20, |seed| {
        let mut sim = behind_rejecting_router(seed, Rejection::FromRouter);
        sim.run_rounds(10);
        sim.links.heal();
        sim.run_rounds(30);
        expect_no_false_death(&sim, seed);
    });
}

#[test]
fn after_a_long_rejection_all_return_and_the_next_crash_is_noticed_without_a_timeout() {
    for_seeds_at_least(4, 20, |seed| {
        let mut sim = behind_rejecting_router(seed, Rejection::FromRouter);
        sim.run_rounds(LONG_OUTAGE_ROUNDS);
        assert!(sim.false_deaths() > 0 && !finds_a_port_closed(&sim));
        sim.links.heal();
        sim.expect_within(20, "all return", Sim::all_see_all);
        sim.run_rounds(10);
        sim.kill_process(1);
        // Nothing shows the crash until a random draw picks that node.
        sim.tap = Some(Vec::new());
        sim.expect_within(6, "a message to the closed port", |sim| {
            sim.tap.iter().flatten().any(|sent| sent.to == Sim::addr_of(1))
        });
        sim.expect_within(2, "the crash is noticed", Sim::all_see_all);
        assert!(finds_a_port_closed(&sim));
    });
}

/// The limit that the threat model names.
#[test]
fn a_router_that_answers_as_the_host_causes_deaths_but_none_after_its_repair() {
    for_seeds_at_least(4, 20, |seed| {
        let mut sim = behind_rejecting_router(seed, Rejection::AsHost);
        let began_at = sim.now();
        sim.run_rounds(LONG_OUTAGE_ROUNDS);
        let deaths = sim.false_deaths_since(Timestamp::MIN);
        let first_at = deaths.iter().map(|(at, ..)| *at).min().expect("a death");
        assert!(first_at.since(began_at) < INTERVAL * 10, "{deaths:?}");

        sim.links.heal();
        let healed_at = sim.now();
        sim.expect_within(20, "all return", Sim::all_see_all);
        sim.run_rounds(LONG_OUTAGE_ROUNDS);
        assert_eq!(sim.false_deaths_since(healed_at), []);
    });
}
