//! A node joins through a seed that has not heard of the other members for a long time.

use std::time::Duration;

use chitchat_protocol::{Event, NodeStatus, Timestamp};
use chitchat_simulation::{HostId, Sim, for_seeds_at_least, quick_or_full};

use crate::detection::verdicts::{joins_alive, settled};

/// Seconds, on both sides of the time in which a new member is in doubt.
const OUTAGES: [u64; 5] = [6, 8, 11, 20, 90];

fn join(sim: &mut Sim, within_rounds: u32) -> HostId {
    let link = Sim::limits_of(sim.links.is_reliable);
    let new = sim.add_host_with(Sim::config("new"), link, &[0]);
    sim.start(new);
    sim.expect_within(within_rounds, "the join", |sim| sim.host(new).running().has_caught_up());
    new
}

/// Stops the seed, and returns as it wakes. Its first requests are lost.
fn pause_seed(sim: &mut Sim, seconds: u64) {
    let pause = Duration::from_secs(seconds);
    let members: Vec<HostId> = (1..sim.hosts().count()).collect();
    sim.stop_for(0, pause);
    sim.run_for(pause - Duration::from_millis(1));
    sim.links.partition(&[0], &members);
    sim.run_for(Duration::from_millis(50));
    sim.links.heal();
}

#[test]
fn a_node_that_joins_as_its_seed_wakes_lists_all_members_as_alive() {
    for_seeds_at_least(2, 4, |seed| {
        let counts = [2, quick_or_full(5, 12)];
        for (count, seconds) in counts.into_iter().flat_map(|count| OUTAGES.map(|s| (count, s))) {
            let mut sim = settled(seed, count);
            pause_seed(&mut sim, seconds);
            let new = join(&mut sim, 6);
            assert_eq!(sim.host(new).live(), count + 1, "after {seconds} s: {}", sim.describe());
            sim.run_rounds(30);
            let mut deaths = sim.false_deaths_since(Timestamp::MIN);
            deaths.retain(|(_, observer, dead)| *observer == "new" || &*dead.node_id != "node-0");
            assert_eq!(deaths, [], "after {seconds} s");
        }
    });
}

#[test]
fn a_member_that_has_died_during_the_seeds_pause_joins_as_dead() {
    for_seeds_at_least(2, 4, |seed| {
        for (count, dead) in [(2, 1), (5, 1), (5, 4)] {
            let mut sim = settled(seed, count);
            (1..=dead).for_each(|host| sim.kill(host));
            pause_seed(&mut sim, 20);
            let new = join(&mut sim, 10);
            assert_eq!(sim.host(new).status_of("node-1"), Some(NodeStatus::Dead));
            assert_eq!(sim.host(new).live(), count + 1 - dead);
            let deaths = sim.host(new).times_of(|event| matches!(event, Event::Failed { .. }));
            assert_eq!(deaths.len(), dead);
            let shown_alive = sim.host(new).times_of(|event| joins_alive(event, "node-1"));
            assert_eq!(shown_alive, []);
        }
    });
}
