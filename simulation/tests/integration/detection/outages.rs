//! The time to notice a death soon after an outage.

use std::time::Duration;

use chitchat_protocol::{Event, NodeStatus};
use chitchat_simulation::{HostId, Sim, first_cases, fixed_seeds};

const NODES: usize = 10;
const VICTIM: HostId = 9;
const OBSERVER: HostId = 1;
const SEEDS: u64 = 4;
/// From the end of the outage to the death.
const BACK_FOR: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Outage {
    /// The process does not run; what arrives waits.
    Stopped,
    /// The process runs, and nothing passes to and from it.
    CutOff,
}

/// The seconds after which each node notices a death, if a host was away for some time before.
fn noticed_after(seed: u64, away: Option<(HostId, Outage, Duration)>) -> Vec<f64> {
    let mut sim = Sim::cluster(seed, NODES);
    sim.run_rounds(120);
    if let Some((host, outage, length)) = away {
        let others: Vec<HostId> = (0..NODES).filter(|other| *other != host).collect();
        match outage {
            Outage::Stopped => sim.stop_for(host, length),
            Outage::CutOff => sim.links.partition(&[host], &others),
        }
        sim.run_for(length);
        sim.links.heal();
    }
    sim.run_for(BACK_FOR);
    assert!(sim.all_see_all(), "{}", sim.describe());
    let died = sim.now();
    sim.kill(VICTIM);
    sim.expect_within(120, "all have noticed", |sim| {
        sim.all_give("node-9", Some(NodeStatus::Dead))
    });
    let is_death =
        |event: &Event| matches!(event, Event::Failed { id } if *id.node_id == *"node-9");
    // Only the observer itself has missed heartbeats of all others.
    let observers =
        if matches!(away, Some((OBSERVER, ..))) { OBSERVER..OBSERVER + 1 } else { 0..VICTIM };
    let noticed = observers.map(|host| {
        let deaths = sim.host(host).times_of(is_death);
        deaths.last().expect("a death").since(died).as_secs_f64()
    });
    noticed.collect()
}

/// The others have to wait longer for that member, but not for each other.
#[test]
fn a_member_that_keeps_stalling_does_not_delay_the_notice_of_another_death() {
    let usual = mean(None);
    for seed in fixed_seeds(SEEDS) {
        let mut sim = Sim::cluster(seed, NODES);
        for _ in 0..20 {
            sim.stop_for(OBSERVER, Duration::from_secs(4));
            sim.run_for(Duration::from_secs(5));
        }
        sim.kill(VICTIM);
        sim.stop_for(OBSERVER, Duration::from_secs(4));
        let taken = sim.expect_within(120, "all others have noticed", |sim| {
            let mut others = sim.running().filter(|(host, _)| *host != OBSERVER);
            others.all(|(_, host)| !host.lists_live("node-9"))
        });
        let taken = taken.as_secs_f64();
        assert!(taken <= 1.3 * usual, "seed {seed}: {taken} s instead of {usual} s");
    }
}

fn mean(away: Option<(HostId, Outage, Duration)>) -> f64 {
    let taken: Vec<f64> = fixed_seeds(SEEDS).flat_map(|seed| noticed_after(seed, away)).collect();
    taken.iter().sum::<f64>() / taken.len() as f64
}

#[test]
#[allow(clippy::print_stdout, reason = "shows the times with --nocapture")]
fn a_death_after_an_outage_of_anybody_is_noticed_at_most_a_third_later() {
    let usual = mean(None);
    println!("| nobody | | {usual:.1} | {usual:.1} | {usual:.1} |");
    let hosts = [("the node that dies", VICTIM), ("the observer", OBSERVER), ("a third node", 2)];
    for (name, host) in first_cases(1, hosts) {
        for (how, outage) in [("stopped", Outage::Stopped), ("disconnected", Outage::CutOff)] {
            let after = |seconds| mean(Some((host, outage, Duration::from_secs(seconds))));
            let taken = [5, 12, 60].map(after);
            let [short, medium, long] = taken;
            println!("| {name} | {how} | {short:.1} | {medium:.1} | {long:.1} |");
            assert!(taken.iter().all(|it| *it <= 1.3 * usual), "{usual}, {taken:?}");
        }
    }
}
