//! The number of members, and the removal of dead ones.

use std::assert_matches;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat_protocol::{Config, ConfigError, Event, LinkLimits, NodeStatus, Timestamp};
use chitchat_simulation::{Sim, fixed_seeds, quick_or_full};

/// The shortest valid grace period is eight times the detection time.
fn short_grace(config: &mut Config) {
    config.dead_node_grace_period = Some(Duration::from_secs(40));
}

fn grace() -> Duration {
    Duration::from_secs(40)
}

fn is_about(event: &Event, node_id: &str) -> bool {
    match event {
        Event::Failed { id } | Event::ScheduledForDeletion { id } | Event::Removed { id, .. } => {
            &*id.node_id == node_id
        }
        _ => false,
    }
}

#[test]
fn many_nodes_see_each_other_and_agree() {
    let count = quick_or_full(60, 150);
    let mut sim = Sim::cluster(1, count);
    assert_eq!(sim.running().count(), count);
    sim.expect_within(6, "all see all", Sim::all_see_all);
    for host in 0..count {
        sim.set(host, "number", &host.to_string());
    }
    sim.expect_within(8, "all have all keys", Sim::all_equal);
    assert!(sim.running().all(|(_, host)| host.snapshot().len() == count && host.live() == count));
}

/// The rest of what one seed has may arrive when another one was the last to reply.
#[test]
fn a_new_node_catches_up_at_once_although_it_has_several_seeds() {
    let mut sim = Sim::cluster(1, 100);
    sim.expect_within(10, "all see all", Sim::all_see_all);
    for number in 0..5 {
        let joiner = sim.add_host(Sim::config(&format!("joiner-{number}")), &[0, 1, 2]);
        sim.start(joiner);
        let limit = sim.host(0).interval() / 2;
        let taken = sim.run_until(limit, |sim| sim.host(joiner).running().has_caught_up());
        assert!(taken.is_some(), "joiner {number}");
    }
}

/// `count` nodes with one name for all of them as seed, as in Kubernetes.
fn all_are_seeds(seed: u64, count: usize) -> Sim {
    let mut sim = Sim::new(seed);
    let all: Vec<usize> = (0..count).collect();
    for host in &all {
        sim.add_host(Sim::config(&format!("node-{host}")), &all);
    }
    sim
}

/// Most of the seeds that reply first have just started too.
#[test]
fn nodes_added_together_have_the_keys_of_the_cluster_when_they_have_joined() {
    for seed in fixed_seeds(5) {
        let mut sim = all_are_seeds(seed, 13);
        for host in 0..3 {
            sim.start(host);
            sim.set(host, "name", "old");
        }
        sim.run_rounds(30);
        (3..13).for_each(|host| sim.start(host));
        let mut waiting: Vec<usize> = (3..13).collect();
        let begin = sim.now();
        while !waiting.is_empty() {
            sim.run_for(Duration::from_millis(1));
            waiting.retain(|host| {
                let has_joined = sim.host(*host).running().has_caught_up();
                let has = |of| sim.host(*host).get(&format!("node-{of}"), "name").is_some();
                assert!(!has_joined || (0..3).all(has), "seed {seed}, host {host}");
                !has_joined
            });
            assert!(sim.now().since(begin) < Duration::from_secs(4), "seed {seed}: {waiting:?}");
        }
    }
}

/// There is no older state. They wait six rounds to be dialled, or ten if a seed is silent.
#[test]
fn the_first_nodes_of_a_cluster_have_soon_joined_although_all_are_seeds() {
    for (seeds, rounds) in [(3, 9), (4, 13)] {
        for seed in fixed_seeds(20) {
            let mut sim = all_are_seeds(seed, seeds);
            (0..3).for_each(|host| sim.start(host));
            sim.expect_within(rounds, "all have joined", |sim| {
                sim.running().all(|(_, host)| host.running().has_caught_up())
            });
        }
    }
}

#[test]
fn a_snapshot_says_since_when_a_node_has_its_status() {
    let mut sim = Sim::cluster(6, 4);
    let started = sim.now();
    let wall_clock = |sim: &Sim, at: Timestamp| -> SystemTime {
        let since = at.since(Timestamp::from_millis(1_000_000));
        UNIX_EPOCH + Duration::from_millis(sim.wall_clock_ms) + since
    };
    let since = |sim: &Sim, host: usize| -> SystemTime {
        sim.host(host).state_of("node-3").expect("known").status_since()
    };
    let near = |a: SystemTime, b: SystemTime| {
        a.max(b).duration_since(a.min(b)).expect("ordered") <= Duration::from_millis(500)
    };
    sim.run_rounds(100);
    for host in 0..4 {
        assert!(near(since(&sim, host), wall_clock(&sim, started)), "host {host}: alive");
    }
    sim.kill(3);
    let death = sim.now();
    sim.run_for(Duration::from_mins(1));
    let failed = |event: &Event| matches!(event, Event::Failed { .. });
    for host in 0..3 {
        let noticed = sim.host(host).times_of(failed)[0];
        assert!(near(since(&sim, host), wall_clock(&sim, noticed)), "host {host}: dead");
    }
    // A node that never saw it alive counts from its latest known heartbeat.
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    sim.start(joiner);
    sim.expect_within(5, "the joiner knows the dead node", |sim| {
        sim.host(joiner).status_of("node-3") == Some(NodeStatus::Dead)
    });
    let dead_since = since(&sim, joiner);
    assert!(near(dead_since, wall_clock(&sim, death)), "{dead_since:?}");
    sim.set(0, "key", "value");
    sim.start(3);
    let restart = sim.now();
    sim.expect_within(5, "it is back", Sim::all_see_all);
    sim.run_rounds(20);
    for host in [0, 1, 2, 3, joiner] {
        // The wall clock has a resolution of milliseconds.
        let back = wall_clock(&sim, restart) - Duration::from_millis(1);
        assert!(since(&sim, host) >= back, "host {host}: alive again");
        assert!(since(&sim, host) < back + Duration::from_secs(3), "host {host}: alive again");
    }
}

#[test]
fn a_dead_node_is_dead_then_scheduled_then_gone_at_the_same_times_everywhere() {
    let mut sim = Sim::cluster_with(2, 6, LinkLimits::default(), short_grace);
    sim.run_rounds(20);
    sim.kill(5);
    let death = sim.now();
    let interval = sim.host(0).interval();
    sim.run_for(grace() + interval * 3);
    for host in 0..5 {
        let times = sim.host(host).times_of(|event| is_about(event, "node-5"));
        let [failed, scheduled, removed] = times[..] else {
            panic!("host {host}: {times:?}");
        };
        assert!(failed.since(death) <= Duration::from_secs(5), "{failed}");
        let near = |at: Timestamp, expected: Duration| {
            // The last heartbeat is up to one interval older than the failure.
            at.since(death) + interval >= expected && at.since(death) <= expected + interval * 2
        };
        assert!(near(scheduled, grace() / 2), "scheduled {:?}", scheduled.since(death));
        assert!(near(removed, grace()), "removed {:?}", removed.since(death));
    }
    assert!(sim.all_give("node-5", None));
}

#[test]
fn a_dead_node_goes_in_time_although_somebody_joins_every_two_seconds() {
    // New nodes must neither extend the grace period, nor list the dead node as live, nor receive
    // it once it is scheduled for deletion.
    let mut sim = Sim::cluster_with(3, 5, LinkLimits::default(), short_grace);
    sim.run_rounds(20);
    sim.set(4, "key", "of the dead");
    sim.run_rounds(4);
    sim.kill(4);
    let death = sim.now();
    let interval = sim.host(0).interval();
    let mut joiners = Vec::new();
    while sim.now().since(death) < grace() {
        let mut config = Sim::config(&format!("joiner-{}", joiners.len()));
        short_grace(&mut config);
        let joiner = sim.add_host(config, &[joiners.len() % 4]);
        sim.start(joiner);
        joiners.push((joiner, sim.now()));
        // Every second new node soon crashes, so that there are other dead nodes.
        if joiners.len() % 2 == 0 {
            let (crashed, _) = joiners[joiners.len() - 2];
            sim.kill(crashed);
        }
        for _ in 0..20 {
            sim.run_for(Duration::from_millis(100));
            let late = sim.now().since(death) > Duration::from_secs(6);
            assert!(!late || !sim.anybody_lists_live("node-4"), "{}", sim.describe());
        }
    }
    for (joiner, started) in &joiners {
        if sim.host(*joiner).node().is_none() {
            continue;
        }
        let met = sim.host(*joiner).times_of(|event| match event {
            Event::Joined { state } => &*state.id().node_id == "node-4",
            _ => false,
        });
        let early = started.since(death) + interval * 4 < grace() / 2;
        let late = started.since(death) > grace() / 2 + interval * 2;
        assert!(!early || met.len() == 1, "a joiner after {:?}", started.since(death));
        assert!(!late || met.is_empty(), "a joiner after {:?}", started.since(death));
    }
    sim.run_for(interval * 2);
    assert!(sim.all_give("node-4", None), "gone everywhere: {}", sim.describe());
    sim.run_for(Duration::from_mins(1));
    assert!(sim.all_give("node-4", None), "and for ever");
}

#[test]
fn a_removed_node_that_returns_with_the_same_incarnation_is_taken_in_again() {
    // Disconnected for longer than the grace period, without a restart.
    let mut sim = Sim::cluster_with(4, 5, LinkLimits::default(), short_grace);
    sim.set(4, "key", "value");
    sim.run_rounds(20);
    sim.links.partition(&[4], &[0, 1, 2, 3]);
    sim.run_for(grace() * 2);
    assert!(sim.all_give("node-4", None));
    assert_eq!(sim.host(4).snapshot().len(), 1);
    sim.links.heal();
    sim.expect_within(20, "all see all", |sim| sim.all_see_all() && sim.all_equal());
    assert!(sim.all_have(0..4, "node-4", "key", Some("value")));
}

#[test]
fn a_grace_period_shorter_than_detection_allows_is_rejected() {
    // Half of the grace period must be at least four times the detection time.
    let mut config = Config::new("cluster", "node");
    let least = config.expected_detection_time() * 8;
    config.dead_node_grace_period = Some(least);
    assert_eq!(config.validate(), Ok(()));
    config.dead_node_grace_period = Some(least - Duration::from_millis(1));
    assert_matches!(config.validate(), Err(ConfigError::TooShort { .. }));
}

#[test]
fn the_key_of_a_crashed_owner_that_one_node_has_reaches_all() {
    // Also for new nodes that receive the owner before its key.
    for seed in fixed_seeds(10) {
        let mut sim = Sim::cluster(seed, 6);
        sim.run_rounds(10);
        sim.links.partition(&[5], &[0, 1, 2, 3]);
        sim.links.partition(&[4], &[0, 1, 2, 3]);
        for number in 0..50 {
            sim.set(5, &format!("key-{number}"), &"x".repeat(200));
        }
        sim.set(5, "last", "word");
        sim.expect_within(10, "one node has it", |sim| {
            sim.all_have([4], "node-5", "last", Some("word"))
        });
        sim.kill(5);
        let joiner = sim.add_host(Sim::config("joiner"), &[0]);
        sim.links.partition(&[4], &[joiner]);
        sim.start(joiner);
        sim.run_rounds(5);
        assert_eq!(sim.host(joiner).get("node-5", "last"), None);
        sim.links.heal();
        sim.expect_within(20, "all have it", |sim| {
            sim.all_have([0, 1, 2, 3, 4, 6], "node-5", "last", Some("word"))
                && sim.all_have([0, 1, 2, 3, 4, 6], "node-5", "key-7", Some(&"x".repeat(200)))
        });
        sim.run_rounds(120);
        assert!(sim.all_give("node-5", Some(NodeStatus::Dead)), "{}", sim.describe());
    }
}

#[test]
fn a_node_is_shown_with_all_its_initial_key_values_or_not_at_all() {
    // Over a network with loss, in messages with room for a few entries.
    let count = 60;
    let keys: Vec<(String, String)> =
        (0..count).map(|index| (format!("key-{index}"), "v".repeat(100))).collect();
    for seed in fixed_seeds(10) {
        let mut sim = Sim::cluster_with(seed, 5, LinkLimits::new(1_200, 1_200), |config| {
            config.initial_key_values = keys.clone();
            // Small windows, so that the transfer needs several exchanges.
            config.limits.max_train_bytes = 16_384;
        });
        sim.links.loss = 0.3;
        sim.links.delay = Duration::from_millis(1)..Duration::from_millis(400);
        let complete = |sim: &Sim| {
            sim.running()
                .all(|(_, host)| host.snapshot().nodes().all(|node| node.num_key_values() == count))
        };
        for _ in 0..400 {
            sim.run_for(Duration::from_millis(50));
            assert!(complete(&sim), "a part of the initial keys: {}", sim.describe());
        }
        sim.links.loss = 0.0;
        sim.expect_within(60, "all have all", |sim| sim.all_see_all() && sim.all_equal());
        // Every step between two samples must be complete too.
        for (_, host) in sim.running() {
            for (_, event) in &host.events {
                match event {
                    Event::Joined { state } => assert_eq!(state.num_key_values(), count),
                    Event::KeySet { .. } | Event::KeyDeleted { .. } => panic!("{event:?}"),
                    _ => {}
                }
            }
        }
    }
}

#[test]
fn flapping_nodes_leave_no_trace_beyond_their_grace_period() {
    // The memory for former nodes is limited.
    let mut sim = Sim::cluster_with(5, 4, LinkLimits::default(), |config| {
        short_grace(config);
        config.limits.max_removed_nodes = 5;
    });
    sim.run_rounds(10);
    for number in 0..30 {
        let mut config = Sim::config(&format!("guest-{number}"));
        short_grace(&mut config);
        let guest = sim.add_host(config, &[0]);
        sim.start(guest);
        sim.run_rounds(5);
        sim.kill(guest);
    }
    sim.run_for(grace() + Duration::from_mins(2));
    for (_, host) in sim.running() {
        assert_eq!(host.snapshot().len(), 4, "{}", sim.describe());
        let counters = host.running().counters();
        assert!(counters.removed_forgotten > 0, "{counters:?}");
    }
}
