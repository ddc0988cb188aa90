//! Generations, restarts, a node's own addresses, and forged claims about the receiver.

use std::collections::BTreeMap;
use std::time::Duration;

use chitchat_protocol::message::SelfReport;
use chitchat_protocol::{Event, Incarnation, LinkLimits, NodeStatus, Notice, Timestamp};
use chitchat_simulation::{Claim, Puppet, Sim, fixed_seeds, quick_or_full};

#[test]
fn a_higher_generation_takes_the_place_of_the_former_at_once() {
    // The old process is still running and live. Nothing of its state may remain.
    let mut sim = Sim::cluster(1, 6);
    sim.run_rounds(10);
    sim.set(5, "of-the-first", "1");
    sim.expect_within(4, "all have the key", |sim| {
        sim.all_have(0..5, "node-5", "of-the-first", Some("1"))
    });
    sim.kill(5);
    let second = sim.add_host(Sim::config("node-5"), &[0]);
    sim.start(second);
    sim.set(second, "of-the-second", "2");
    let generation = sim.host(second).running().incarnation();
    let begin = sim.now();
    sim.expect_within(3, "all see the second", |sim| {
        (0..5).all(|host| {
            sim.host(host).state_of("node-5").is_some_and(|state| state.incarnation() == generation)
        })
    });
    for host in 0..5 {
        // The checker proves that no snapshot mixes the two. This checks that the old state is gone
        // in that step.
        assert_eq!(sim.host(host).get("node-5", "of-the-first"), None);
        let removed = sim.host(host).times_of(|event| matches!(event, Event::Removed { .. }));
        assert_eq!(removed.len(), 1, "{removed:?}");
        assert!(removed[0] >= begin);
    }
    sim.run_rounds(2);
    assert!(sim.all_have(0..5, "node-5", "of-the-second", Some("2")));
    assert!(sim.all_see_all());
}

#[test]
fn many_restarts_leave_one_state_and_kill_nobody() {
    // Messages must not grow with the number of restarts.
    let mut sim = Sim::cluster_with(2, 4, LinkLimits::new(1_400, 1_400), |config| {
        config.gossip_interval = Duration::from_millis(100);
    });
    sim.run_rounds(10);
    let normal = sim.traffic.longest;
    for restart in 0..quick_or_full(150, 1_500) {
        sim.kill(3);
        sim.run_for(Duration::from_millis(40));
        sim.start(3);
        sim.set(3, "restart", &restart.to_string());
        sim.run_for(Duration::from_millis(160));
        for host in 0..3 {
            assert_eq!(sim.host(host).snapshot().len(), 4, "restart {restart}: {}", sim.describe());
        }
    }
    sim.expect_within(5, "all agree", |sim| sim.all_see_all() && sim.all_equal());
    assert!(sim.traffic.longest < normal + 400, "{} after {normal}", sim.traffic.longest);
}

#[test]
fn the_state_of_a_restarted_node_is_its_own_alone() {
    // The new process has the same generation but fewer keys. Peers must neither restore old keys
    // nor delete new ones.
    for seed in fixed_seeds(10) {
        let mut sim = Sim::cluster_with(seed, 5, LinkLimits::default(), |config| {
            config.reject_future_generations = false;
            config.generation_id = Some(7);
        });
        for number in 0..20 {
            sim.set(4, &format!("old-{number}"), "old");
        }
        sim.run_rounds(10);
        assert!(sim.all_equal());
        sim.kill(4);
        sim.run_for(Duration::from_secs(seed));
        sim.start(4);
        sim.set(4, "new", "new");
        let keys = |sim: &Sim, host: usize| -> BTreeMap<String, String> {
            let state = sim.host(host).state_of("node-4").expect("known");
            state.key_values().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        for _ in 0..100 {
            sim.run_for(Duration::from_millis(100));
            assert_eq!(keys(&sim, 4), BTreeMap::from([("new".into(), "new".into())]));
        }
        assert!(sim.all_see_all() && sim.all_equal(), "{}", sim.describe());
    }
}

#[test]
fn a_node_that_takes_a_higher_generation_says_so_and_knows_its_former_id() {
    // Applications that have stored the node's id must still recognize it.
    let mut bumped = 0;
    for seed in 0..10 {
        let mut sim = Sim::cluster_with(seed, 3, LinkLimits::default(), |config| {
            config.generation_id = Some(7);
        });
        sim.run_rounds(10);
        sim.kill(2);
        sim.start(2);
        let kept = sim.host(2).running().id();
        assert_eq!(kept.generation_id, 7);
        sim.expect_within(10, "all see all", |sim| sim.all_see_all() && sim.all_equal());
        let host = sim.host(2);
        let now = host.running().id();
        let is_notice = |notice: &Notice| matches!(notice, Notice::GenerationBumped { .. });
        let reported = host.notices.iter().any(|(_, notice)| is_notice(notice));
        let removed =
            host.times_of(|event| matches!(event, Event::Removed { id, .. } if *id == kept));
        assert_eq!((reported, removed.len() == 1), (now != kept, now != kept), "seed {seed}");
        bumped += usize::from(now != kept);
        for id in [&kept, &now] {
            assert!(host.snapshot().is_self(id) && !sim.host(0).snapshot().is_self(id));
        }
    }
    // If the new run's incarnation happens to be higher, the generation does not change.
    assert!((1..10).contains(&bumped), "{bumped}");
}

#[test]
fn an_address_is_no_part_of_the_identity() {
    // A node that restarts on another host has the same node id and a later generation.
    let mut sim = Sim::cluster(3, 4);
    sim.run_rounds(10);
    sim.kill(3);
    let elsewhere = sim.add_host(Sim::config("node-3"), &[0]);
    sim.run_for(Duration::from_millis(200));
    sim.start(elsewhere);
    sim.expect_within(5, "it is live at its new address", |sim| {
        (0..3).all(|host| {
            let state = sim.host(host).state_of("node-3");
            state.is_some_and(|state| {
                state.status() == NodeStatus::Alive
                    && **state.advertise_addrs() == [Sim::addr_of(elsewhere)]
            })
        })
    });
    assert!((0..3).all(|host| sim.host(host).snapshot().len() == 4));
}

#[test]
fn a_restarted_node_with_its_own_address_among_its_seeds_never_gossips_with_itself() {
    let mut sim = Sim::cluster(4, 3);
    let all: Vec<_> = (0..3).map(Sim::addr_of).collect();
    for host in 0..3 {
        sim.set_seeds(host, all.clone());
    }
    sim.run_rounds(10);
    sim.tap = Some(Vec::new());
    for _ in 0..5 {
        sim.kill(2);
        sim.run_for(Duration::from_secs(2));
        sim.start(2);
        sim.run_rounds(40);
    }
    let to_itself = sim.tap.take().expect("a tap").iter().filter(|it| it.from == it.to).count();
    assert_eq!(to_itself, 0);
    assert_eq!(
        sim.host(2).snapshot().nodes().filter(|it| &*it.id().node_id == "node-2").count(),
        1
    );
    assert!(sim.all_see_all());
}

#[test]
fn a_question_that_is_played_back_keeps_a_node_from_its_only_seed_for_a_while_only() {
    // Found by fuzzing: a returned message marked an address as the node's own forever.
    for (replayed_ms, is_misled, rounds) in [(1, false, 1), (1_000, true, 25)] {
        let mut sim = Sim::cluster(6, 3);
        let joiner = sim.add_host(Sim::config("joiner"), &[0]);
        sim.links.cut(joiner, 0);
        sim.tap = Some(Vec::new());
        sim.start(joiner);
        for _ in 0..replayed_ms {
            sim.run_for(Duration::from_millis(1));
            let sent = sim.tap.replace(Vec::new()).expect("a tap");
            for request in sent.iter().filter(|message| message.from == Sim::addr_of(joiner)) {
                sim.inject(joiner, Sim::addr_of(1), &request.bytes);
            }
        }
        assert!(sim.host(joiner).running().counters().rejected_own > 0);
        assert_eq!(sim.host(joiner).running().is_its_only_seed(), is_misled);
        sim.links.heal();
        sim.expect_within(rounds, "it joins", |sim| sim.all_see_all() && sim.all_equal());
    }
}

#[test]
fn a_seed_that_asks_nobody_and_comes_back_with_a_lower_generation_is_live_soon() {
    // Found by fuzzing, rule L4: the only seed is the node's own address. So it learned nothing
    // from replies to its requests, and its peers ignored its state.
    for away in [Duration::from_secs(10), Duration::from_mins(1)] {
        let mut sim = Sim::cluster_with(7, 3, LinkLimits::default(), |config| {
            config.dead_node_grace_period = Some(Duration::from_secs(40));
        });
        sim.run_rounds(10);
        sim.kill(0);
        sim.run_for(away);
        let known = sim.host(1).state_of("node-0").is_some();
        assert_eq!(known, away < Duration::from_secs(40), "still known, or only remembered");
        sim.start_as(0, 1_000);
        sim.set(0, "key", "of the new run");
        sim.expect_within(60, "it is live", |sim| sim.all_see_all() && sim.all_equal());
    }
}

#[test]
fn a_forged_report_about_oneself_is_answered_by_a_later_generation_and_loses_nothing() {
    // Rules C1, C2 and C4: heartbeats, versions and generations that never existed.
    let forgeries: [fn(SelfReport<'static>) -> SelfReport<'static>; 4] = [
        |own| SelfReport { heartbeat: own.heartbeat + 1_000_000, ..own },
        |own| SelfReport { version: own.version + 1_000, ..own },
        |own| {
            let generation_id = own.incarnation.generation_id + 1_000;
            let incarnation = Incarnation { generation_id, ..own.incarnation };
            SelfReport { incarnation, age: None, ..own }
        },
        |own| {
            let generation_id = own.incarnation.generation_id + 1_000;
            let incarnation = Incarnation { generation_id, ..own.incarnation };
            SelfReport { incarnation, age: Some(Duration::from_hours(1)), ..own }
        },
    ];
    for (number, forgery) in forgeries.iter().enumerate() {
        let mut sim = Sim::cluster(5, 4);
        sim.set(3, "key", "value");
        sim.run_rounds(10);
        sim.checker = None;
        let state = sim.host(3).snapshot().self_state().expect("own").clone();
        let health = sim.host(0).running().node_health("node-3", sim.now()).expect("known");
        let own = SelfReport {
            incarnation: state.incarnation(),
            heartbeat: health.heartbeat,
            age: Some(Duration::ZERO),
            version: state.max_version(),
            proof: None,
        };
        let forged = forgery(own);
        let mut puppet = Puppet::new("liar", 1);
        puppet.about_you = Some(forged.clone());
        let entry = Claim {
            age: forged.age,
            ..Puppet::claim("node-3", forged.incarnation, forged.heartbeat, forged.version)
        };
        // The second message contains a token that proves the address.
        for _ in 0..2 {
            let request = puppet.request(vec![entry.clone()]);
            puppet.say(&mut sim, 3, &request);
        }
        for _ in 0..60 {
            sim.run_for(Duration::from_millis(100));
            for host in 0..3 {
                assert_eq!(sim.host(host).get("node-3", "key"), Some("value"), "forgery {number}");
                assert!(sim.host(host).lists_live("node-3"), "forgery {number}");
            }
        }
        assert!(sim.all_equal(), "forgery {number}: {}", sim.describe());
    }
}

#[test]
fn a_forged_process_under_our_id_silences_us_for_no_longer_than_ten_intervals() {
    // Rule C3: a higher generation with a recent heartbeat, sent only once.
    let mut sim = Sim::cluster(6, 4);
    sim.set(3, "key", "value");
    sim.run_rounds(10);
    sim.checker = None;
    let own = sim.host(3).running().incarnation();
    let generation_id = own.generation_id + 1_000;
    let mut puppet = Puppet::new("node-3", 1);
    puppet.incarnation = Incarnation { generation_id, boot: 1 };
    puppet.heartbeat = 5;
    for _ in 0..2 {
        let request = puppet.request(Vec::new());
        puppet.say(&mut sim, 3, &request);
    }
    sim.run_rounds(1);
    let said = |sim: &Sim, holds: fn(&Notice) -> bool| {
        sim.host(3).notices.iter().any(|(_, notice)| holds(notice))
    };
    assert!(said(&sim, |notice| matches!(notice, Notice::IdentityConflict { .. })));
    sim.expect_within(14, "it gossips again, above the forged generation", |sim| {
        sim.all_see_all()
            && (0..3).all(|host| {
                sim.host(host).state_of("node-3").is_some_and(|state| {
                    state.incarnation().generation_id > generation_id
                        && state.get("key") == Some("value")
                })
            })
    });
    assert!(said(&sim, |notice| matches!(notice, Notice::GenerationBumped { .. })));
}

#[test]
fn generations_may_be_seconds_milliseconds_microseconds_or_nanoseconds() {
    // Nanoseconds must not be taken for milliseconds in a distant future.
    for per_second in [1, 1_000, 1_000_000, 1_000_000_000] {
        let mut sim = Sim::new(8);
        let generation = |sim: &Sim, days_ahead: u64| {
            let seconds = sim.wall_clock_ms / 1_000 + sim.now().since(Timestamp::ZERO).as_secs();
            (seconds + days_ahead * 24 * 3_600) * per_second
        };
        for host in 0..3 {
            sim.add_host(Sim::config(&format!("node-{host}")), &[0]);
            let now = generation(&sim, 0);
            sim.start_as(host, now);
        }
        sim.expect_within(10, "all see all", |sim| sim.all_see_all() && sim.all_equal());
        sim.kill(2);
        sim.run_for(Duration::from_secs(2));
        let later = generation(&sim, 0);
        sim.start_as(2, later);
        sim.expect_within(5, "the later run takes its place", |sim| {
            (0..3).all(|host| {
                sim.host(host).state_of("node-2").is_some_and(|it| it.id().generation_id == later)
            })
        });
        // No restart could supersede a generation in the future, whatever its unit.
        let mut config = Sim::config("from-the-future");
        config.reject_future_generations = false;
        let host = sim.add_host(config, &[0]);
        let future = generation(&sim, 2);
        sim.start_as(host, future);
        sim.run_rounds(10);
        assert!((0..3).all(|host| sim.host(host).live() == 3), "{}", sim.describe());
        assert!(sim.host(0).running().counters().rejected_future > 0);
    }
}

#[test]
fn a_generation_a_year_ahead_is_rejected_and_told_and_holds_up_nobody() {
    // Rule L3.
    let mut sim = Sim::cluster(7, 4);
    sim.run_rounds(10);
    let mut config = Sim::config("from-the-future");
    config.generation_id = Some(sim.wall_clock_ms + 365 * 24 * 3_600 * 1_000);
    // It does not check itself against its own clock, which is a year ahead too.
    config.reject_future_generations = false;
    let host = sim.add_host(config, &[0]);
    sim.start(host);
    sim.run_rounds(10);
    for host in 0..4 {
        assert_eq!(sim.host(host).snapshot().len(), 4);
        assert_eq!(sim.host(host).live(), 4);
    }
    let counters = sim.host(0).running().counters();
    assert!(counters.rejected_future > 0, "{counters:?}");
    let reported = sim.host(host).notices.iter().any(|(_, notice)| {
        matches!(
            notice,
            Notice::RejectedByPeer {
                reason: chitchat_protocol::message::Rejection::GenerationFromTheFuture,
                ..
            }
        )
    });
    assert!(reported, "{:?}", sim.host(host).notices);
}
