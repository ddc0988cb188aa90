//! Transports with a limited number of connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::{LinkLimits, NodeStatus};
use chitchat_simulation::{
    Captured, HostId, Sim, chosen_nodes, fixed_seeds, quick_or_full, skips_in_quick_run,
};

/// A stream transport with this capacity.
fn link(capacity: usize) -> LinkLimits {
    LinkLimits::new(65_507, 1 << 20).with_max_peers(Some(capacity))
}

fn cluster(seed: u64, count: usize, capacity: usize) -> Sim {
    Sim::cluster_with(seed, count, link(capacity), |_| {})
}

/// The peers to which each host sent requests.
fn requests(tap: &[Captured]) -> BTreeMap<SocketAddr, BTreeSet<SocketAddr>> {
    let mut requests: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for message in tap.iter().filter(|it| it.is_request()) {
        requests.entry(message.from).or_default().insert(message.to);
    }
    requests
}

#[test]
fn many_nodes_with_room_for_thirty_two_peers_each_are_one_cluster() {
    if skips_in_quick_run() {
        return;
    }

    let count = 300;
    // Rules P8 and N6: 15 peers at a time, of which one changes every minute.
    let mut sim = Sim::cluster_with(1, count, link(32), |config| {
        // With 60 rounds per minute and one request per round, a node contacts nearly all of its
        // 15 peers.
        config.gossip_interval = Duration::from_secs(1);
    });
    sim.expect_within(12, "all see all", Sim::all_see_all);
    sim.set(7, "key", "value");
    let taken = sim.expect_within(10, "a write reaches all", |sim| {
        sim.all_have(0..count, "node-7", "key", Some("value"))
    });
    assert!(taken <= sim.host(0).interval() * 5, "{taken:?}");
    sim.run_rounds(4);

    let mut peers: BTreeMap<SocketAddr, BTreeSet<SocketAddr>> = BTreeMap::new();
    let minute = sim.now() + Duration::from_mins(1);
    while sim.now() < minute {
        sim.tap = Some(Vec::new());
        sim.run_rounds(1);
        for message in sim.tap.take().expect("a tap") {
            if message.is_request() {
                peers.entry(message.from).or_default().insert(message.to);
            }
        }
    }
    let counts: Vec<usize> = peers.values().map(BTreeSet::len).collect();
    assert_eq!(counts.len(), count);
    assert!(counts.iter().all(|count| *count >= 12), "{counts:?}");
    // A peer that has dialled may be asked too, because that needs no further connection (rule D9).
    for (node, asked) in &peers {
        let dialled = asked.iter().filter(|peer| !peers[peer].contains(node)).count();
        // Up to seven of them are its group (rule N6).
        assert!(dialled <= 18 + 7, "{node} has dialled {dialled} peers");
    }
    assert!(sim.all_see_all() && sim.false_deaths() == 0);
}

#[test]
fn with_few_partners_nobody_dies_falsely_after_partitions_and_restarts() {
    if skips_in_quick_run() {
        return;
    }

    // Set CHITCHAT_SIM_NODES=300 for a larger cluster.
    let count = chosen_nodes().unwrap_or(100);
    let mut sim = cluster(4, count, 16);
    sim.expect_within(12, "all see all", Sim::all_see_all);
    let begin = sim.now();
    sim.run_rounds(30);

    let (one, other): (Vec<HostId>, Vec<HostId>) = (0..count).partition(|host| host % 2 == 0);
    sim.links.partition(&one, &other);
    sim.expect_within(40, "each half sees itself", |sim| {
        sim.running()
            .all(|(id, host)| host.live() == if id % 2 == 0 { one.len() } else { other.len() })
    });
    sim.links.heal();
    sim.expect_within(20, "all see all again", Sim::all_see_all);
    let healed = sim.now();
    sim.run_rounds(40);
    assert_eq!(sim.false_deaths_since(healed), [], "after a partition");

    let all: Vec<HostId> = (0..count).collect();
    for batch in all.chunks(count.div_ceil(10)) {
        batch.iter().for_each(|host| sim.kill(*host));
        sim.run_rounds(2);
        batch.iter().for_each(|host| sim.start(*host));
        sim.run_rounds(4);
    }
    sim.expect_within(12, "all see all after a rolling restart", Sim::all_see_all);
    assert_eq!(sim.false_deaths_since(begin), [], "of the restarted nodes");

    let rest = count - count / 3;
    (rest..count).for_each(|host| sim.kill(host));
    sim.expect_within(30, "the loss of a third is noticed", |sim| {
        sim.running().all(|(_, host)| host.live() == rest)
    });
    sim.run_rounds(20);
    assert_eq!(sim.false_deaths_since(begin), [], "after the loss of a third");
}

#[test]
fn nodes_that_start_together_open_few_connections_beyond_their_sets() {
    if skips_in_quick_run() {
        return;
    }

    // Each node dials its six slots, and at first three peers. Without the wait there are over 900.
    // With the shorter interval, it also keeps connections for the tree (rule N6). Both cases end
    // before the sets rotate, after a minute.
    let cases = |seed| [(seed, 2_001, 22, 820), (seed, 500, 30, 1_050)];
    for (seed, interval_ms, rounds, max) in fixed_seeds(3).flat_map(cases) {
        let mut sim = Sim::new(seed);
        (sim.checker, sim.tap) = (None, Some(Vec::new()));
        // Within five rounds, in each of which many slots change hands.
        for index in 0..100 {
            let mut config = Sim::config(&format!("node-{index}"));
            config.gossip_interval = Duration::from_millis(interval_ms);
            let host = sim.add_host_with(config, link(12), &[0]);
            sim.start(host);
            sim.run_for(sim.host(host).interval() / 20);
        }
        sim.expect_within(8, "all see all", Sim::all_see_all);
        sim.run_rounds(rounds);
        let pair =
            |message: &Captured| (message.from.min(message.to), message.from.max(message.to));
        let connections = sim.tap.iter().flatten().map(pair).collect::<BTreeSet<_>>().len();
        assert!((500..=max).contains(&connections), "seed {seed}: {connections}");
    }
}

#[test]
fn below_the_capacity_everybody_is_asked() {
    let mut sim = cluster(2, 20, 32);
    sim.expect_within(8, "all see all", Sim::all_see_all);
    sim.tap = Some(Vec::new());
    sim.run_rounds(300);
    let requests = requests(&sim.tap.take().expect("a tap"));
    assert!(requests.values().all(|peers| peers.len() == 19), "{requests:?}");
}

#[test]
fn halves_with_little_room_merge_when_their_partition_heals() {
    for seed in fixed_seeds(5) {
        let mut sim = cluster(seed, 40, 8);
        sim.expect_within(12, "all see all", Sim::all_see_all);
        let (one, other): (Vec<HostId>, Vec<HostId>) = (0..40).partition(|host| host % 2 == 0);
        sim.links.partition(&one, &other);
        sim.expect_within(30, "each half sees itself", |sim| {
            (0..40).all(|host| sim.host(host).live() == 20)
        });
        sim.set(0, "side", "one");
        sim.set(1, "side", "other");
        sim.run_rounds(60);
        sim.links.heal();
        sim.expect_within(20, "all see all again", |sim| sim.all_see_all() && sim.all_equal());
    }
}

#[test]
fn with_little_room_the_dead_and_the_left_make_place_at_once_and_nobody_dies_falsely() {
    for seed in fixed_seeds(5) {
        let mut sim = cluster(seed, 60, 12);
        sim.expect_within(12, "all see all", Sim::all_see_all);
        sim.run_rounds(40);
        assert_eq!(sim.false_deaths(), 0, "seed {seed}");
        for host in 40..50 {
            sim.kill(host);
        }
        for host in 50..60 {
            sim.with(host, |node, now| node.leave(now));
        }
        sim.run_rounds(4);
        for host in 50..60 {
            sim.kill(host);
        }
        sim.expect_within(30, "all know who is dead and who has left", |sim| {
            (40..50).all(|dead| sim.all_give(&format!("node-{dead}"), Some(NodeStatus::Dead)))
                && (50..60)
                    .all(|left| sim.all_give(&format!("node-{left}"), Some(NodeStatus::Left)))
        });
        sim.run_rounds(2);
        let failed = sim.false_deaths();
        assert_eq!(failed, 40 * 10, "seed {seed}: only the dead were declared dead");
        sim.set(0, "key", "value");
        sim.expect_within(8, "a write reaches all", |sim| {
            sim.all_have(0..40, "node-0", "key", Some("value"))
        });
    }
}

#[test]
fn the_same_seed_draws_the_same_peers() {
    let run = |seed| {
        let mut sim = cluster(seed, quick_or_full(16, 40), 8);
        sim.run_rounds(10);
        sim.tap = Some(Vec::new());
        sim.run_rounds(60);
        requests(&sim.tap.take().expect("a tap"))
    };
    assert_eq!(run(3), run(3));
    assert_ne!(run(3), run(4));
}
