//! Removing dead nodes on request (rule L9).

use std::time::Duration;

use chitchat_protocol::{Event, ForgetError, Incarnation, LinkLimits, NodeStatus};
use chitchat_simulation::{HostId, Puppet, Sim, fixed_seeds, quick_or_full};

fn forget(sim: &mut Sim, host: HostId, node_id: &str) -> Result<(), ForgetError> {
    sim.with(host, |node, now| node.forget(node_id, now))
}

/// A cluster of nodes that know each other.
fn cluster(seed: u64, count: usize) -> Sim {
    let mut sim = Sim::cluster(seed, count);
    sim.run_rounds(20);
    assert!(sim.all_see_all());
    sim
}

/// Kills a node, and waits until all others list it as dead.
fn kill_and_notice(sim: &mut Sim, host: HostId) {
    let node_id = sim.host(host).node_id().to_owned();
    sim.kill(host);
    sim.expect_within(20, "it is dead", |sim| sim.all_give(&node_id, Some(NodeStatus::Dead)));
}

/// What a host was told of a node since it was started: failures, recoveries, and who was asked to
/// forget it.
fn story(sim: &Sim, host: HostId, node_id: &str) -> Vec<String> {
    let told = |event: &Event| {
        let (id, text) = match event {
            Event::Joined { state } => (state.id(), "joined".to_owned()),
            Event::Failed { id } => (id, "failed".to_owned()),
            Event::Recovered { id } => (id, "recovered".to_owned()),
            Event::Removed { id, forgotten_by: None } => (id, "removed".to_owned()),
            Event::Removed { id, forgotten_by: Some(by) } => (id, format!("forgotten by {by}")),
            _ => return None,
        };
        (&*id.node_id == node_id).then_some(text)
    };
    sim.host(host).events.iter().filter_map(|(_, event)| told(event)).collect()
}

#[test]
fn a_forgotten_node_is_gone_everywhere_soon_and_back_when_it_starts_again() {
    for seed in 0..quick_or_full(2, 10) {
        let mut sim = cluster(seed, 20);
        sim.kill(19);
        sim.expect_within(20, "one lists it as dead", |sim| {
            sim.host(7).status_of("node-19") == Some(NodeStatus::Dead)
        });
        // Others may still list it as alive.
        forget(&mut sim, 7, "node-19").expect("it is dead");
        assert_eq!(sim.host(7).status_of("node-19"), None);
        sim.expect_within(20, "it is gone", |sim| sim.all_give("node-19", None));
        sim.run_for(Duration::from_secs(quick_or_full(30, 120)));
        assert!(sim.all_give("node-19", None), "{}", sim.describe());
        for host in 0..19 {
            let story = story(&sim, host, "node-19");
            assert_eq!(story, ["joined", "failed", "forgotten by node-7"], "seed {seed}, {host}");
        }
        // Also where its clock was set back: it is shown what it was.
        let generation_id = if seed % 2 == 0 { None } else { Some(1) };
        sim.reconfigure(19, |config| config.generation_id = generation_id);
        sim.start(19);
        sim.expect_within(8, "it is back", |sim| sim.all_see_all() && sim.all_equal());
    }
}

#[test]
fn a_node_that_has_left_can_be_forgotten() {
    let mut sim = cluster(1, 5);
    sim.with(4, |node, now| node.leave(now));
    sim.run_rounds(4);
    sim.kill(4);
    assert!(sim.all_give("node-4", Some(NodeStatus::Left)));
    forget(&mut sim, 0, "node-4").expect("it has left");
    sim.expect_within(3, "it is gone", |sim| sim.all_give("node-4", None));
}

#[test]
fn a_node_that_cannot_be_forgotten_stays_and_the_error_says_why() {
    let mut sim = cluster(2, 3);
    let alive = ForgetError::Alive { node_id: "node-1".into() };
    assert_eq!(forget(&mut sim, 0, "node-1"), Err(alive));
    let unknown = ForgetError::Unknown { node_id: "node-7".into() };
    assert_eq!(forget(&mut sim, 0, "node-7"), Err(unknown));
    assert_eq!(forget(&mut sim, 0, "node-0"), Err(ForgetError::Itself));
    sim.run_rounds(20);
    assert!(sim.all_see_all() && sim.all_equal());
    kill_and_notice(&mut sim, 2);
    sim.with(0, |node, now| node.leave(now));
    assert_eq!(forget(&mut sim, 0, "node-2"), Err(ForgetError::NotGossiping));
    assert_eq!(sim.host(1).status_of("node-2"), Some(NodeStatus::Dead));
}

#[test]
fn a_node_that_only_some_take_for_dead_is_back_there_as_soon_as_it_is_heard() {
    // Node 4 lives, and 2 and 3 hear it.
    for seed in fixed_seeds(10) {
        let mut sim = cluster(seed, 5);
        sim.set(4, "key", "value");
        sim.run_rounds(4);
        sim.links.partition(&[0, 1], &[2, 3, 4]);
        sim.expect_within(30, "two list it as dead", |sim| {
            (0..2).all(|host| sim.host(host).status_of("node-4") == Some(NodeStatus::Dead))
        });
        sim.run_for(Duration::from_secs(seed * 10));
        forget(&mut sim, 0, "node-4").expect("it is dead for this one");
        sim.run_rounds(15);
        assert!((0..2).all(|host| sim.host(host).state_of("node-4").is_none()));
        sim.links.heal();
        sim.expect_within(20, "it is back", |sim| {
            sim.all_see_all() && sim.all_have(0..2, "node-4", "key", Some("value"))
        });
        sim.run_for(Duration::from_mins(1));
        assert!(sim.all_see_all() && sim.all_equal(), "{}", sim.describe());
        for host in 2..4 {
            assert_eq!(story(&sim, host, "node-4"), ["joined"], "seed {seed}, host {host}");
        }
        // Its next death is another matter.
        kill_and_notice(&mut sim, 4);
        sim.run_for(Duration::from_mins(1));
        assert!(sim.all_give("node-4", Some(NodeStatus::Dead)), "{}", sim.describe());
    }
}

#[test]
fn a_joiner_that_knows_a_forgotten_node_from_one_that_missed_it_brings_it_back_to_nobody() {
    for seed in 0..quick_or_full(2, 10) {
        let mut sim = cluster(seed, 6);
        kill_and_notice(&mut sim, 5);
        sim.links.partition(&[4], &[0, 1, 2, 3]);
        forget(&mut sim, 0, "node-5").expect("it is dead");
        sim.run_for(Duration::from_secs(30));
        let joiner = sim.add_host(Sim::config("joiner"), &[4]);
        sim.links.partition(&[joiner], &[0, 1, 2, 3]);
        sim.start(joiner);
        sim.expect_within(10, "it knows the dead node", |sim| {
            sim.host(joiner).status_of("node-5") == Some(NodeStatus::Dead)
        });
        if seed % 2 == 0 {
            // What the node was asked for does not end with it.
            sim.kill(0);
        }
        // Now the joiner stands between the two parts.
        sim.links.heal();
        sim.links.partition(&[4], &[0, 1, 2, 3]);
        sim.set_seeds(joiner, vec![Sim::addr_of(1), Sim::addr_of(4)]);
        sim.expect_within(200, "it is gone", |sim| sim.all_give("node-5", None));
        sim.links.heal();
        sim.run_for(Duration::from_mins(1));
        assert!(sim.all_give("node-5", None), "{}", sim.describe());
        for host in 1..4 {
            let story = story(&sim, host, "node-5");
            assert_eq!(story, ["joined", "failed", "forgotten by node-0"], "seed {seed}, {host}");
        }
        for host in [4, joiner] {
            let story = story(&sim, host, "node-5");
            assert_eq!(story.last().map(|it| &**it), Some("forgotten by node-0"), "seed {seed}");
        }
    }
}

#[test]
fn a_member_that_asks_to_forget_everybody_has_no_power_over_the_living() {
    // The node lives, and the request names heartbeats that no node reaches.
    let mut sim = cluster(4, 6);
    let request = |host: HostId| {
        let Incarnation { generation_id, boot } = sim.host(host).running().incarnation();
        (format!("\0forget/node-{host}"), format!("{generation_id} {boot} {}", u64::MAX))
    };
    let requests: Vec<(String, String)> = (0..6).map(request).collect();
    let keys: Vec<(&str, &str)> = requests.iter().map(|(key, value)| (&**key, &**value)).collect();
    Puppet::member(&mut sim, "liar", &keys);
    sim.expect_within(10, "its log is everywhere", |sim| {
        (0..6).all(|host| sim.host(host).state_of("liar").is_some_and(|it| it.max_version() == 8))
    });
    sim.run_for(Duration::from_mins(2));
    for host in 0..6 {
        for of in (0..6).filter(|of| *of != host) {
            assert_eq!(story(&sim, host, &format!("node-{of}")), ["joined"], "host {host}");
        }
    }
    // Where a node is not heard, it goes early, and is back at once.
    sim.links.partition(&[0, 1, 2], &[3, 4, 5]);
    let is_gone = |sim: &Sim| (0..3).all(|host| sim.host(host).state_of("node-5").is_none());
    sim.expect_within(40, "it is gone", is_gone);
    assert_eq!(story(&sim, 0, "node-5"), ["joined", "failed", "forgotten by liar"]);
    sim.links.heal();
    sim.expect_within(20, "it is back", |sim| {
        (0..6).all(|host| (0..6).all(|of| sim.host(host).lists_live(&format!("node-{of}"))))
    });
}

#[test]
fn nobody_can_ask_in_advance_to_forget_the_later_runs_of_a_node() {
    let mut sim = cluster(6, 6);
    let request = format!("{} 0 {}", u64::MAX >> 2, u64::MAX);
    Puppet::member(&mut sim, "liar", &[("\0forget/node-5", &request)]);
    sim.expect_within(10, "its log is everywhere", |sim| {
        (0..6).all(|host| sim.host(host).state_of("liar").is_some_and(|it| it.max_version() == 3))
    });
    kill_and_notice(&mut sim, 5);
    sim.run_for(Duration::from_mins(1));
    assert_eq!(story(&sim, 0, "node-5"), ["joined", "failed"]);
}

#[test]
fn a_node_asks_to_forget_a_bounded_number_of_others() {
    let mut sim = Sim::cluster_with(5, 2, LinkLimits::default(), |config| {
        config.dead_node_grace_period = Some(Duration::from_mins(10));
        config.marked_for_deletion_grace_period = Duration::from_mins(1);
    });
    sim.run_rounds(20);
    let passer_by = |number: usize| format!("passer-by-{number}");
    for number in 0..=1_024 {
        Puppet::member(&mut sim, &passer_by(number), &[]);
    }
    sim.run_rounds(34);
    for number in 0..1_024 {
        forget(&mut sim, 0, &passer_by(number)).expect("it is dead");
    }
    let error = forget(&mut sim, 0, &passer_by(1_024)).expect_err("too many");
    assert_eq!(error, ForgetError::TooMany { limit: 1_024 });
    forget(&mut sim, 1, &passer_by(1_024)).expect("another node can be asked");
    sim.run_rounds(4);
    assert_eq!([0, 1].map(|host| sim.host(host).snapshot().len()), [2, 2]);
    // When their time is over, there is room again.
    sim.run_for(Duration::from_secs(800));
    Puppet::member(&mut sim, "last", &[]);
    sim.run_rounds(20);
    forget(&mut sim, 0, "last").expect("it is dead");
}

#[test]
fn a_node_that_missed_the_last_heartbeats_of_a_member_removes_it_everywhere() {
    for seed in fixed_seeds(10) {
        let mut sim = cluster(seed, 4);
        sim.links.partition(&[0], &[1, 2, 3]);
        sim.run_rounds(8);
        sim.kill(3);
        sim.expect_within(30, "it is dead", |sim| sim.all_give("node-3", Some(NodeStatus::Dead)));

        forget(&mut sim, 0, "node-3").expect("it is dead");
        sim.links.heal();
        sim.expect_within(40, "it is gone", |sim| sim.all_give("node-3", None));
    }
}

#[test]
fn a_joiner_that_has_the_request_never_admits_a_node_that_others_have_yet_to_remove() {
    for seed in fixed_seeds(10) {
        let mut sim = cluster(seed, 3);
        kill_and_notice(&mut sim, 2);
        forget(&mut sim, 0, "node-2").expect("it is dead");
        // A new node has a longer timeout, and does not apply a request to a member that seems alive.
        sim.run_rounds(3);

        let joiner = sim.add_host(Sim::config("joiner"), &[0]);
        sim.start(joiner);
        let is_known =
            |sim: &Sim| sim.host(joiner).running().node_health("node-2", sim.now()).is_some();
        assert_eq!(sim.run_until(Duration::from_secs(10), is_known), None, "seed {seed}");
        assert!(sim.host(joiner).running().is_synced());
    }
}

#[test]
fn a_peer_that_has_not_detected_a_crash_does_not_bring_the_forgotten_node_back() {
    for seed in fixed_seeds(10) {
        let mut sim = cluster(seed, 4);
        // Only host 2 gets the last heartbeats, and it never sees the closed port.
        sim.links.partition(&[0, 1], &[2, 3]);
        sim.run_rounds(1);
        sim.kill_process(3);
        sim.links.heal();
        sim.links.partition(&[2], &[0, 1, 3]);
        sim.expect_within(20, "it is dead", |sim| !sim.host(0).lists_live("node-3"));

        forget(&mut sim, 0, "node-3").expect("it is dead");
        sim.links.heal();
        sim.links.partition(&[2], &[3]);
        sim.expect_within(40, "it is gone", |sim| sim.all_give("node-3", None));

        let story = story(&sim, 0, "node-3");
        assert_eq!(story, ["joined", "failed", "forgotten by node-0"], "seed {seed}");
    }
}

#[test]
fn a_forgotten_node_that_is_running_returns_without_direct_contact() {
    let mut sim = cluster(1, 3);
    sim.links.partition(&[0, 1], &[2]);
    sim.expect_within(30, "it is dead", |sim| !sim.host(0).lists_live("node-2"));
    forget(&mut sim, 0, "node-2").expect("it is dead");

    sim.links.heal();
    sim.links.partition(&[0], &[2]);
    sim.expect_within(14, "it is back", Sim::all_see_all);
}
