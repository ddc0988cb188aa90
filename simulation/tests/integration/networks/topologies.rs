//! Networks in which not every node can dial every other.

use std::time::Duration;

use chitchat_protocol::{ChitchatId, Event, Timestamp};
use chitchat_simulation::{
    HostId, Sim, SimCa, first_cases, for_seeds, for_seeds_at_least, quick_or_full, salted,
    skips_in_quick_run, usual_figure,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// A network without hosts, of connections with certificates or of plain datagrams.
pub(crate) fn network(seed: u64, is_reliable: bool) -> Sim {
    let mut sim = Sim::new(seed);
    sim.checker = None;
    sim.links.is_reliable = is_reliable;
    sim.links.connections.limit = Some(256);
    sim.ca = is_reliable.then(|| SimCa::new("ca"));
    sim
}

/// Starts one node after the other, each with its seeds.
pub(crate) fn start(sim: &mut Sim, count: usize, seeds_of: impl Fn(HostId) -> Vec<HostId>) {
    let link = Sim::limits_of(sim.links.is_reliable);
    for host in 0..count {
        sim.add_host_with(Sim::config(&format!("node-{host}")), link, &seeds_of(host));
        sim.start(host);
        sim.run_for(Duration::from_millis(500) / count as u32);
    }
    sim.expect_within(400, "all see all", Sim::all_see_all);
}

#[track_caller]
pub(crate) fn expect_no_false_death(sim: &Sim, what: impl std::fmt::Debug) {
    let deaths = sim.false_deaths_since(Timestamp::MIN);
    assert!(
        deaths.is_empty(),
        "{what:?}: {}, {:?} to {:?}",
        deaths.len(),
        deaths[0],
        deaths.last()
    );
}

/// Kills a node, and returns after how long all have noticed.
pub(crate) fn crash(sim: &mut Sim, host: HostId, within_rounds: u32) -> Duration {
    sim.kill(host);
    let name = format!("node-{host}");
    sim.expect_within(within_rounds, "the crash is noticed", |sim| !sim.anybody_lists_live(&name))
}

#[test]
fn nodes_behind_nat_stay_alive_and_hear_of_writes_through_their_hubs() {
    for case @ (hubs, count, is_reliable) in
        first_cases(2, [(2, 24, true), (1, 24, false), (3, 60, false), (1, 257, true)])
    {
        let mut sim = network(1, is_reliable);
        sim.links.connections.put_behind_nat(hubs..count);
        start(&mut sim, count, |_| (0..hubs).collect());
        for writer in hubs..hubs + 4 {
            sim.run_rounds(if count < 100 { 40 } else { 6 });
            sim.set(writer, "key", "value");
            let name = format!("node-{writer}");
            sim.expect_within(2, "the write", |sim| {
                sim.all_have(0..count, &name, "key", Some("value"))
            });
        }
        expect_no_false_death(&sim, case);
    }
}

#[test]
fn the_survivors_of_a_mass_failure_do_not_mark_each_other_dead() {
    for_seeds(12, |seed| {
        let (count, left) = [(48, 12), (30, 3), (80, 10)][seed as usize % 3];
        let mut sim = network(seed, seed % 4 > 0);
        start(&mut sim, count, |_| vec![0]);
        sim.run_rounds(24);
        // The seed is among the lost ones.
        (0..count - left).for_each(|host| sim.kill(host));
        sim.expect_within(24 + 14, "the lost ones are dead", Sim::all_see_all);
        sim.run_rounds(20);
        expect_no_false_death(&sim, (count, left));
    });
}

/// For each host, those that it can dial. The diameter is at most three, with or without the last
/// host, and each host has a link with an earlier one.
fn random_topology(count: usize, shape: u64, rng: &mut StdRng) -> Vec<Vec<HostId>> {
    let hubs = rng.random_range(2..=5);
    let half = rng.random_range(2..count - 2);
    let density = rng.random_range(0.0..0.3);
    let mut dials = vec![Vec::new(); count];
    for (late, early) in (0..count).flat_map(|late| (0..late).map(move |early| (late, early))) {
        let is_spoke = late < hubs || early == late % hubs;
        let is_linked = match shape {
            // Hubs, each with spokes of its own.
            0 => is_spoke,
            // Two sites with one link between them.
            1 => (late < half) == (early < half) || (early, late) == (0, half),
            // Sites whose gateways reach each other.
            2 => is_spoke || late % hubs == early % hubs,
            _ => is_spoke || rng.random_bool(density),
        };
        if is_linked {
            let direction = rng.random_range(0..3);
            dials[late].extend((direction != 0).then_some(early));
            dials[early].extend((direction != 1).then_some(late));
        }
    }
    dials
}

#[test]
fn no_running_node_is_marked_dead_in_any_connected_topology() {
    for_seeds_at_least(4, 16, expect_no_false_death_in_random_topology);
}

/// With this seed, most of the peers that the smaller site's gateway asks are those of its own site.
/// That takes the 200 nodes of the full run.
#[test]
fn a_gateway_keeps_asking_the_other_site_although_its_own_site_answers() {
    if skips_in_quick_run() {
        return;
    }
    expect_no_false_death_in_random_topology(20_814_000_001);
}

fn expect_no_false_death_in_random_topology(seed: u64) {
    usual_figure(|| share_of_detection_limit(seed), |share| *share <= 1.0);
}

/// Runs a random topology without a false positive, and returns how late it detects a crash.
fn share_of_detection_limit(seed: u64) -> f64 {
    let mut rng = StdRng::seed_from_u64(salted(seed));
    let count =
        if seed % 16 == 1 { 200 } else { 10.0_f64.powf(rng.random_range(1.0..2.0)) as usize };
    let count = quick_or_full(count.min(20), count);
    let dials = random_topology(count, seed % 4, &mut rng);
    let mut sim = network(seed, rng.random());
    // One link of each host with an earlier one is configured as a seed.
    let mut seeds = vec![Vec::new(); count];
    for host in 0..count {
        for other in (0..count).filter(|other| !dials[host].contains(other)) {
            sim.links.connections.forbid_dial(host, other);
        }
        if let Some(early) = (0..host).find(|early| dials[host].contains(early)) {
            seeds[host].push(early);
        } else if let Some(early) = (0..host).find(|&early| dials[early].contains(&host)) {
            seeds[early].push(host);
        }
    }
    start(&mut sim, count, |host| seeds[host].clone());
    sim.run_rounds(if count < 50 { 200 } else { 40 });
    // An open network needs six intervals with ten nodes, and nine with 200.
    let rounds = if count < 30 { 12 } else { 16 };
    let taken = crash(&mut sim, count - 1, 2 * rounds);
    expect_no_false_death(&sim, (count, seed % 4, sim.links.is_reliable));
    taken.div_duration_f64(sim.host(0).interval() * rounds)
}

/// The exception in guarantees.md: the members that joined as dead before `until`, and recovered.
/// A starting node cannot know yet that slower members make heartbeats look old.
fn joined_as_dead(events: &[(Timestamp, Event)], until: Timestamp) -> Vec<(Timestamp, ChitchatId)> {
    let has_recovered = |member: &ChitchatId| {
        events.iter().any(|(_, event)| matches!(event, Event::Recovered { id } if id == member))
    };
    let deaths = events.windows(2).filter_map(|pair| match pair {
        [(_, Event::Joined { state }), (at, Event::Failed { id })] if state.id() == id => {
            Some((*at, id.clone()))
        }
        _ => None,
    });
    deaths.filter(|(at, id)| *at < until && has_recovered(id)).collect()
}

#[test]
fn the_interval_can_be_changed_node_by_node_by_a_factor_of_ten() {
    let networks = [(true, true), (false, true), (true, false), (false, false)];
    for_seeds_at_least(4, 16, |seed| {
        let interval = Duration::from_millis([50, 100, 2_000, 5_000][seed as usize % 4]);
        // Four seeds cover every interval and every kind of network, and 16 cover all pairs.
        let (is_reliable, has_nat) = networks[(seed + seed / 4) as usize % 4];
        let mut sim = network(seed, is_reliable);
        let count = 16;
        if has_nat {
            sim.links.connections.put_behind_nat(2..count);
        }
        start(&mut sim, count, |_| vec![0, 1]);
        sim.run_rounds(40);
        let mut excused = Vec::new();
        for host in (0..count).map(|number| (number * 5 + 3) % count) {
            sim.with(host, |node, now| node.leave(now));
            sim.run_for(Duration::from_millis(100));
            sim.kill(host);
            sim.reconfigure(host, |config| config.gossip_interval = interval);
            sim.start(host);
            let end_of_first_round = sim.now() + interval;
            sim.run_for(interval.max(Duration::from_millis(500)) * 6);
            if interval < Duration::from_millis(500) {
                excused.extend(joined_as_dead(&sim.host(host).events, end_of_first_round));
            }
            let mut deaths = sim.false_deaths_since(Timestamp::MIN);
            deaths.retain(|(at, _, id)| !excused.contains(&(*at, (*id).clone())));
            assert!(deaths.is_empty(), "{interval:?}, NAT: {has_nat}, host {host}: {deaths:?}");
        }
        sim.run_rounds(100);
        crash(&mut sim, count - 1, 12);
    });
}

/// Bytes per node and second, connections per node, and the seconds until a crash is noticed.
fn idle_costs(is_reliable: bool, one_way: Duration) -> (u64, f64, f64) {
    let mut sim = network(1, is_reliable);
    sim.links.delay = one_way..one_way * 11 / 10;
    start(&mut sim, 50, |_| vec![0]);
    sim.run_rounds(140);
    sim.traffic = Default::default();
    sim.run_rounds(120);
    let bytes = sim.traffic.bytes / 50 / 60;
    let connections: usize = (0..50).map(|host| sim.links.connections.count(host, sim.now())).sum();
    let mut noticed = Duration::ZERO;
    for host in 44..50 {
        noticed += crash(&mut sim, host, 16);
        sim.run_rounds(20);
    }
    (bytes, connections as f64 / 50.0, noticed.as_secs_f64() / 6.0)
}

#[test]
fn an_open_network_pays_for_none_of_this_whatever_its_round_trip() {
    if skips_in_quick_run() {
        return;
    }

    for is_reliable in [false, true] {
        for (one_way_ms, most_seconds) in [(1, 4.2), (50, 4.7)] {
            let costs @ (bytes, connections, noticed) =
                idle_costs(is_reliable, Duration::from_millis(one_way_ms));
            assert!(
                bytes < 400 && connections < 17.5 && noticed < most_seconds,
                "{one_way_ms} ms: {costs:?}"
            );
        }
    }
}
