//! False claims about heartbeats.

use std::collections::BTreeSet;
use std::time::Duration;

use chitchat_protocol::message::SelfReport;
use chitchat_protocol::{Event, Incarnation};
use chitchat_simulation::{Claim, Puppet, Sim, fixed_seeds, quick_or_full};

use super::{SEEDS, cluster, in_all_networks, logs_in, mallory, true_part};

/// The highest heartbeat of a node that any host knows.
fn heartbeat_of(sim: &Sim, node_id: &str) -> u64 {
    let known = |host: &chitchat_simulation::Host| {
        host.running().node_health(node_id, sim.now()).map_or(0, |health| health.heartbeat)
    };
    sim.running().map(|(_, host)| known(host)).max().unwrap_or_default()
}

/// For 40 rounds, mallory reports false heartbeats and ages of node-2 to all hosts, `times` per
/// interval. `lie` computes them from node-2's latest heartbeat. `to_itself` includes node-2.
fn lie_to_all(
    sim: &mut Sim,
    times: u32,
    to_itself: bool,
    lie: impl Fn(u64) -> Vec<(u64, Duration)>,
) {
    let mut mallory = mallory(sim);
    let incarnation: Incarnation = sim.host(2).running().incarnation();
    let all: Vec<usize> = sim.running().map(|(host, _)| host).collect();
    sim.run_rounds(2);
    let begin = sim.now();
    for number in 0..40 * times {
        mallory.heartbeat += u64::from(number % times == 0);
        let newest = heartbeat_of(sim, "node-2");
        for host in &all {
            if *host == 2 && !to_itself {
                continue;
            }
            for (heartbeat, age) in lie(newest) {
                let claim =
                    Claim { age: Some(age), ..Puppet::claim("node-2", incarnation, heartbeat, 0) };
                let push = mallory.push_heartbeats(&[claim]);
                mallory.say(sim, *host, &push);
            }
        }
        sim.run_for(sim.host(0).interval() / times);
    }
    assert_eq!(sim.false_deaths_since(begin), [], "{}", sim.describe());
    // What it has said must not hide the real heartbeats for good.
    sim.run_rounds(60);
    assert!(sim.running().all(|(_, host)| host.lists_live("node-2")), "{}", sim.describe());
}

/// A node that accepts an old age with a higher heartbeat would ignore the real ones until they are
/// higher still.
#[test]
fn nobody_can_make_a_live_node_look_dead() {
    let long_ago = Duration::from_secs(20);
    for ahead in [1, 2, 8, 1_000, (1 << 20) - 1] {
        let mut sim = cluster(ahead, 20);
        lie_to_all(&mut sim, 4, false, |newest| vec![(newest + ahead, long_ago)]);
    }
    // Among so many that few hear the node itself before it would be dead.
    let mut sim = cluster(1, 60);
    lie_to_all(&mut sim, 4, false, |newest| vec![(newest + 1_000, long_ago)]);
    // More than its owner can catch up with at once.
    let step = (1 << 20) - 1;
    let mut sim = cluster(1, 40);
    lie_to_all(&mut sim, 4, false, |newest| {
        (1..5).map(|times| (newest + times * step, long_ago)).collect()
    });
}

/// Each claim moves the node's last heartbeat by a tenth of an interval, and the real ones are lower.
#[test]
fn nobody_can_make_a_live_node_look_dead_step_by_step() {
    for phase in (0..10).step_by(quick_or_full(5, 1)) {
        let mut sim = cluster(phase, 20);
        let mut mallory = mallory(&mut sim);
        let interval = sim.host(0).interval();
        let incarnation = sim.host(2).running().incarnation();
        sim.run_for(interval / 10 * u32::try_from(phase).expect("small"));
        let begin = sim.now();
        for _ in 0..60 {
            mallory.heartbeat += 1;
            for host in (0..20).filter(|host| *host != 2) {
                let health = sim.host(host).running().node_health("node-2", sim.now());
                let Some(health) = health else { continue };
                let Some(age) = health.silence.checked_sub(interval / 10) else { continue };
                let claim = Puppet::claim("node-2", incarnation, health.heartbeat + 17, 0);
                let push = mallory.push_heartbeats(&[Claim { age: Some(age), ..claim }]);
                mallory.say(&mut sim, host, &push);
            }
            sim.run_for(interval);
        }
        assert_eq!(sim.false_deaths_since(begin), [], "phase {phase}: {}", sim.describe());
    }
}

/// All others pass on what they hear of node-2, in digests that must not count as late.
#[test]
fn nobody_can_hide_a_live_node_by_overstating_the_heartbeats_of_all_others() {
    let count = 40;
    let mut sim = cluster(1, count);
    let mut mallory = mallory(&mut sim);
    let runs: Vec<Incarnation> =
        (0..count).map(|host| sim.host(host).running().incarnation()).collect();
    let begin = sim.now();
    for step in 1..=30 {
        mallory.heartbeat += 1;
        for host in (0..count).filter(|host| *host != 2) {
            let claim = |of: usize| {
                let name = format!("node-{of}");
                let known = sim.host(host).running().node_health(&name, sim.now())?.heartbeat;
                // In digests it looks one higher than the known heartbeat.
                let heartbeat = 8_000 * step + (known + 1) % 8;
                Some(Puppet::claim(&name, runs[of], heartbeat, 0))
            };
            let others = (0..count).filter(|of| *of != 2 && *of != host);
            let push = mallory.push_heartbeats(&others.filter_map(claim).collect::<Vec<_>>());
            mallory.say(&mut sim, host, &push);
        }
        sim.run_rounds(1);
    }
    assert_eq!(sim.false_deaths_since(begin), [], "{}", sim.describe());
}

/// Young heartbeats of all others make a node impatient. A claim that is a little ahead then hides
/// the next real heartbeats of a node.
#[test]
fn nobody_can_hide_live_nodes_from_those_that_it_has_made_impatient() {
    for (seed, hidden) in [(2, 2..3), (0, 2..6)] {
        let mut sim = cluster(seed, 10);
        let mut mallory = mallory(&mut sim);
        sim.run_rounds(100);
        let (begin, interval) = (sim.now(), sim.host(0).interval());
        let names: Vec<String> = (0..10).map(|host| format!("node-{host}")).collect();
        let runs: Vec<Incarnation> =
            (0..10).map(|host| sim.host(host).running().incarnation()).collect();
        for _ in 0..quick_or_full(4, 10) {
            // Which heartbeat of each node to hide, and which host has been told about which node.
            let mut next = vec![u64::MAX; 10];
            let mut told = BTreeSet::new();
            for step in 0..800 {
                mallory.heartbeat += u64::from(step % 20 == 0);
                if step == 400 {
                    next = names.iter().map(|name| heartbeat_of(&sim, name) + 1).collect();
                }
                for host in (0..10).filter(|host| !hidden.contains(host)) {
                    let lie = |of: usize| {
                        let health = sim.host(host).running().node_health(&names[of], sim.now())?;
                        let (ahead, age) = if !hidden.contains(&of) {
                            (1, Duration::ZERO)
                        } else if health.heartbeat >= next[of] && !told.contains(&(host, of)) {
                            (4, health.silence.checked_sub(interval / 2)?)
                        } else {
                            return None;
                        };
                        let claim =
                            Puppet::claim(&names[of], runs[of], health.heartbeat + ahead, 0);
                        Some((of, Claim { age: Some(age), ..claim }))
                    };
                    let lies = (0..10).filter(|of| *of != host).filter_map(lie);
                    let (of, claims): (Vec<usize>, Vec<Claim>) = lies.unzip();
                    told.extend(of.into_iter().map(|of| (host, of)));
                    let push = mallory.push_heartbeats(&claims);
                    mallory.say(&mut sim, host, &push);
                }
                sim.run_for(interval / 20);
            }
        }
        assert_eq!(sim.false_deaths_since(begin), [], "seed {seed}: {}", sim.describe());
    }
}

/// A node raises its heartbeat above false ones that it hears of. The others have to accept that.
#[test]
fn nobody_can_drive_the_heartbeat_of_another_out_of_sight() {
    let step = (1 << 20) - 1;
    for seed in fixed_seeds(2) {
        let mut sim = cluster(seed, 40);
        lie_to_all(&mut sim, 4, true, |newest| {
            (1..5).map(|times| (newest + times * step, Duration::ZERO)).collect()
        });
        // So high that the owner could not catch up in a year.
        let mut sim = cluster(seed, 40);
        lie_to_all(&mut sim, 4, true, |_| vec![(1 << 50, Duration::ZERO)]);
    }
}

/// A node that was removed while it could not be reached is recorded with its last heartbeat, and
/// later ones bring it back. A liar may have overstated that heartbeat.
#[test]
fn a_node_that_was_forgotten_while_it_was_away_returns_whatever_heartbeat_others_invented() {
    for seed in fixed_seeds(SEEDS) {
        let mut sim = cluster(seed, 10);
        let mut mallory = mallory(&mut sim);
        let others: Vec<usize> = (0..sim.hosts().count()).filter(|host| *host != 2).collect();
        let incarnation = sim.host(2).running().incarnation();
        sim.links.partition(&[2], &others);
        sim.expect_within(20, "it is dead", |sim| {
            others.iter().all(|host| !sim.host(*host).lists_live("node-2"))
        });
        let (step, long_ago) = ((1 << 20) - 1, Some(Duration::from_mins(1)));
        for (host, times) in others.iter().flat_map(|host| (1..200).map(move |it| (*host, it))) {
            let claim = Puppet::claim("node-2", incarnation, times * step, 0);
            let push = mallory.push_heartbeats(&[Claim { age: long_ago, ..claim }]);
            mallory.say(&mut sim, host, &push);
        }
        assert!(heartbeat_of(&sim, "node-2") > 100 * step, "the lie was not believed");
        sim.with(0, |node, now| node.forget("node-2", now)).expect("it is dead");
        sim.expect_within(20, "it is forgotten", |sim| {
            others.iter().all(|host| sim.host(*host).state_of("node-2").is_none())
        });
        sim.links.heal();
        sim.expect_within(20, "it is live again", |sim| {
            others.iter().all(|host| sim.host(*host).lists_live("node-2"))
        });
    }
}

/// A new node has nothing to compare the claim with.
#[test]
fn a_joiner_that_hears_of_a_node_from_a_liar_first_lists_it_live() {
    for (seed, heartbeat) in
        fixed_seeds(SEEDS).flat_map(|seed| [70, 1 << 50, 1 << 62].map(|lie| (seed, lie)))
    {
        let mut sim = cluster(seed, 40);
        let mut mallory = mallory(&mut sim);
        let joiner = sim.add_host(Sim::config("joiner"), &[0]);
        let request = mallory.request(Vec::new());
        let mut logs = logs_in(&mallory.say(&mut sim, 0, &request));
        logs.retain(|it| it.node_id != "node-0");
        assert!(logs.len() > 5, "{} logs", logs.len());
        let told: Vec<String> = logs.iter().map(|it| it.node_id.to_string()).collect();
        for log in &mut logs {
            (log.heartbeat, log.age) = (heartbeat, Some(Duration::from_secs(20)));
        }
        sim.links.partition(&[joiner], &(0..40).collect::<Vec<_>>());
        sim.start(joiner);
        let request = mallory.request(Vec::new());
        mallory.say(&mut sim, joiner, &request);
        let lie = mallory.follow_up(logs);
        mallory.say(&mut sim, joiner, &lie);
        assert!(
            told.iter().all(|it| sim.host(joiner).running().node_health(it, sim.now()).is_some()),
            "{}",
            sim.describe()
        );
        sim.links.heal();
        // Only the members themselves can correct the lie, and the joiner tries one per round.
        sim.expect_within(12, "all are live", |sim| {
            told.iter().all(|it| sim.host(joiner).lists_live(it))
        });
    }
}

/// Digests contain only the last bits of a heartbeat. A node that raised its own heartbeat above
/// false ones could be made to repeat these bits in every round.
#[test]
fn nobody_can_make_the_heartbeats_of_another_look_the_same() {
    for seed in fixed_seeds(2) {
        let mut sim = cluster(seed, 40);
        let mut mallory = mallory(&mut sim);
        let (interval, begin) = (sim.host(2).interval(), sim.now());
        for _ in 0..60 {
            mallory.heartbeat += 1;
            mallory.about_you = None;
            let request = mallory.request(Vec::new());
            let replies = mallory.say(&mut sim, 2, &request);
            let sender = replies.first().expect("a reply").message().header.sender;
            sim.run_for((interval - Duration::from_millis(3)).saturating_sub(sender.age));
            mallory.about_you = Some(SelfReport {
                incarnation: sender.incarnation,
                heartbeat: sender.heartbeat + 6,
                age: Some(Duration::ZERO),
                version: 1,
                proof: None,
            });
            let push = mallory.push(Vec::new());
            mallory.say(&mut sim, 2, &push);
            sim.run_for(Duration::from_millis(30));
        }
        assert_eq!(sim.false_deaths_since(begin), [], "{}", sim.describe());
    }
}

/// A live member that looks dead for a moment must not lose its keys because of a request from long
/// ago.
#[test]
fn nobody_can_have_a_live_node_removed_with_false_heartbeats() {
    for seed in fixed_seeds(2) {
        let mut sim = cluster(seed, 40);
        let run = sim.host(2).running().incarnation();
        let ask = format!("{} {} {}", run.generation_id, run.boot, u64::MAX);
        let mut mallory = Puppet::member(&mut sim, "mallory", &[("\0forget/node-2", &ask)]);
        sim.run_rounds(10);
        let others: Vec<usize> = (0..40).filter(|host| *host != 2).collect();
        for _ in 0..quick_or_full(15, 40) {
            mallory.heartbeat += 1;
            let request = mallory.request(Vec::new());
            let sender = mallory.say(&mut sim, 2, &request)[0].message().header.sender;
            let interval = sim.host(2).interval();
            sim.run_for(interval.saturating_sub(sender.age) + interval / 5);
            let claim = Puppet::claim("node-2", run, sender.heartbeat + 61, 0);
            let push = mallory.push_heartbeats(&[claim]);
            others.iter().for_each(|host| drop(mallory.say(&mut sim, *host, &push)));
            for _ in 0..9 {
                mallory.heartbeat += 1;
                let push = mallory.push(Vec::new());
                (0..40).for_each(|host| drop(mallory.say(&mut sim, host, &push)));
                sim.run_rounds(1);
            }
        }
        let is_removal =
            |event: &Event| matches!(event, Event::Removed { id, .. } if *id.node_id == *"node-2");
        for host in others {
            assert_eq!(sim.host(host).times_of(is_removal), [], "seed {seed}: host {host}");
        }
    }
}

#[test]
fn a_proven_forger_cannot_keep_a_dead_node_alive() {
    let mut sim = cluster(1, 4);
    let mut mallory = mallory(&mut sim);
    let mut forged = true_part(&mut sim, &mut mallory);
    forged.head.version += 1;
    let (run, forgery) = (forged.incarnation, mallory.follow_up(vec![forged]));
    mallory.say(&mut sim, 0, &forgery);
    assert_eq!(sim.host(0).running().counters().forgeries, 1);
    sim.kill(2);
    for _ in 0..16 {
        mallory.heartbeat += 1;
        let claim = Puppet::claim("node-2", run, heartbeat_of(&sim, "node-2") + 1, 0);
        let push = mallory.push_heartbeats(&[claim]);
        mallory.say(&mut sim, 0, &push);
        sim.run_rounds(1);
    }
    assert!(!sim.anybody_lists_live("node-2"));
}

in_all_networks!(
    nobody_can_make_a_live_node_look_dead_step_by_step,
    nobody_can_hide_a_live_node_by_overstating_the_heartbeats_of_all_others,
    a_node_that_was_forgotten_while_it_was_away_returns_whatever_heartbeat_others_invented,
    a_joiner_that_hears_of_a_node_from_a_liar_first_lists_it_live,
    a_proven_forger_cannot_keep_a_dead_node_alive;
    expensive:
    nobody_can_make_a_live_node_look_dead,
    nobody_can_hide_live_nodes_from_those_that_it_has_made_impatient,
    nobody_can_drive_the_heartbeat_of_another_out_of_sight,
    nobody_can_make_the_heartbeats_of_another_look_the_same,
    nobody_can_have_a_live_node_removed_with_false_heartbeats,
);
