//! Nodes that leave the cluster.

use std::time::Duration;

use chitchat_protocol::{Event, LeaveOutcome, Limits, NodeStatus, WriteError};
use chitchat_simulation::{Bottleneck, HostId, Sim, fixed_seeds, for_seeds, text_of};

fn leave(sim: &mut Sim, host: HostId) {
    sim.with(host, |node, now| node.leave(now));
}

#[test]
fn a_leave_is_known_everywhere_within_two_rounds() {
    for seed in fixed_seeds(10) {
        let mut sim = Sim::cluster(seed, 10);
        sim.run_rounds(10);
        leave(&mut sim, 9);
        sim.run_rounds(2);
        assert!(sim.all_give("node-9", Some(NodeStatus::Left)), "{}", sim.describe());
        let outcome = sim.host(9).running().leave_outcome().expect("over after two intervals");
        assert!(outcome.needed == 3 && outcome.confirmed >= 3, "{outcome:?}");
        sim.kill(9);
        sim.run_rounds(30);
        assert!(sim.all_give("node-9", Some(NodeStatus::Left)));
        let failed = |event: &Event| matches!(event, Event::Failed { .. });
        assert!(sim.running().all(|(_, host)| host.times_of(failed).is_empty()));
    }
}

#[test]
fn a_leave_over_a_lossy_link_is_confirmed_or_says_that_it_is_not() {
    let mut confirmed = 0;
    for seed in 0..20 {
        let mut sim = Sim::cluster(seed, 10);
        sim.run_rounds(10);
        sim.links.loss = 0.3;
        leave(&mut sim, 9);
        sim.expect_within(8, "it is over", |sim| sim.host(9).running().leave_outcome().is_some());
        let outcome = sim.host(9).running().leave_outcome().expect("over");
        sim.kill(9);
        sim.run_rounds(20);
        if outcome.confirmed > 0 {
            confirmed += 1;
            assert!(sim.all_give("node-9", Some(NodeStatus::Left)), "{}", sim.describe());
        }
    }
    assert!(confirmed >= 18, "{confirmed} of 20");
}

#[test]
fn a_leave_that_nobody_hears_says_so() {
    let mut sim = Sim::cluster(1, 4);
    sim.run_rounds(10);
    sim.links.partition(&[3], &[0, 1, 2]);
    leave(&mut sim, 3);
    assert_eq!(sim.host(3).running().leave_outcome(), None);
    sim.run_rounds(4);
    assert_eq!(sim.host(3).running().leave_outcome(), None, "its peers are still alive");
    sim.run_rounds(26);
    let outcome = sim.host(3).running().leave_outcome().expect("over after 15 s");
    assert!(outcome.confirmed == 0 && outcome.needed > 0, "{outcome:?}");
    sim.run_rounds(10);
    assert!(sim.all_give("node-3", Some(NodeStatus::Dead)));
}

#[test]
fn a_node_alone_leaves_at_once() {
    let mut sim = Sim::cluster(2, 1);
    sim.run_rounds(3);
    leave(&mut sim, 0);
    let outcome = sim.host(0).running().leave_outcome().expect("nobody to wait for");
    assert_eq!((outcome.confirmed, outcome.needed), (0, 0));
}

#[test]
fn left_is_final_for_its_incarnation() {
    // Even if the process keeps running and sending.
    let mut sim = Sim::cluster(3, 6);
    sim.run_rounds(10);
    leave(&mut sim, 5);
    let rejected = sim.with(5, |node, now| node.set("key", "value", now));
    assert_eq!(rejected, Err(WriteError::Left));
    sim.run_rounds(3);
    for _ in 0..100 {
        sim.run_for(Duration::from_millis(200));
        assert!(sim.all_give("node-5", Some(NodeStatus::Left)), "{}", sim.describe());
    }
    let joiner = sim.add_host(Sim::config("joiner"), &[0]);
    sim.start(joiner);
    sim.run_rounds(5);
    assert!(!sim.host(joiner).lists_live("node-5"));
}

#[test]
fn a_replica_that_was_cut_off_during_the_leave_hears_of_it() {
    let mut sim = Sim::cluster(4, 6);
    sim.run_rounds(10);
    sim.links.partition(&[0], &[1, 2, 3, 4, 5]);
    sim.run_rounds(2);
    leave(&mut sim, 5);
    sim.run_rounds(3);
    sim.kill(5);
    sim.run_rounds(30);
    sim.links.heal();
    sim.expect_within(10, "it left", |sim| sim.all_give("node-5", Some(NodeStatus::Left)));
}

#[test]
fn whoever_left_can_come_back_as_a_new_incarnation() {
    for generation in [None, Some(3)] {
        let mut sim = Sim::cluster(5, 5);
        for host in 0..5 {
            sim.reconfigure(host, |config| config.reject_future_generations = false);
        }
        sim.kill(4);
        sim.reconfigure(4, |config| config.generation_id = generation);
        sim.start(4);
        sim.run_rounds(10);
        leave(&mut sim, 4);
        sim.run_rounds(3);
        sim.kill(4);
        sim.run_for(Duration::from_secs(3));
        sim.start(4);
        sim.set(4, "back", "again");
        sim.expect_within(6, "it is back", |sim| {
            sim.all_see_all() && sim.all_have(0..4, "node-4", "back", Some("again"))
        });
    }
}

#[test]
fn a_shutdown_without_a_leave_looks_like_a_failure() {
    let mut sim = Sim::cluster(6, 5);
    sim.run_rounds(20);
    sim.kill(4);
    sim.expect_within(12, "it failed", |sim| sim.all_give("node-4", Some(NodeStatus::Dead)));
}

#[test]
fn all_nodes_can_leave_one_after_another() {
    let mut sim = Sim::cluster(7, 6);
    sim.run_rounds(10);
    for host in (0..6).rev() {
        leave(&mut sim, host);
        sim.run_rounds(2);
        let outcome = sim.host(host).running().leave_outcome().expect("over");
        assert!(outcome.confirmed >= outcome.needed, "host {host}: {outcome:?}");
        sim.kill(host);
    }
}

#[test]
fn a_node_that_has_used_up_its_limits_can_leave() {
    let lower: [fn(&mut Limits); 2] =
        [|limits| limits.max_keys_per_node = 50, |limits| limits.max_bytes_per_node = 5_000];
    for lower in lower {
        let mut sim = Sim::cluster_with(8, 5, Default::default(), |config| {
            lower(&mut config.limits);
        });
        sim.run_rounds(5);
        let write = |number| sim.with(4, |node, now| node.set(&format!("{number}"), "", now).err());
        let full = (0..).find_map(write);
        let is_full =
            matches!(full, Some(WriteError::TooManyKeys { .. } | WriteError::StateTooLarge { .. }));
        assert!(is_full, "{full:?}");
        sim.run_rounds(5);
        leave(&mut sim, 4);
        sim.run_rounds(2);
        assert!(sim.all_give("node-4", Some(NodeStatus::Left)), "{}", sim.describe());
    }
}

/// An application may leave first, and then finish its work, for which it still looks up the others.
#[test]
fn a_node_that_has_left_does_not_take_the_others_for_dead() {
    for count in [2, 5, 20] {
        let mut sim = Sim::cluster(1, count);
        sim.run_rounds(30);
        leave(&mut sim, 1);
        sim.run_rounds(60);
        let live = sim.host(1).snapshot().live_nodes().count();
        assert_eq!(live, count - 1, "{}", sim.describe());
    }
}

/// Its peers answer, but it has nothing to give them.
#[test]
fn a_silenced_duplicate_leaves_soon_and_claims_no_confirmation() {
    let mut sim = Sim::cluster(3, 4);
    let twin = sim.add_host(Sim::config("node-3"), &[0]);
    sim.run_rounds(20);
    sim.start(twin);
    sim.expect_within(10, "the older process is silenced", |sim| {
        sim.host(3).status_of("node-3") == Some(NodeStatus::Duplicate)
    });
    leave(&mut sim, 3);
    sim.expect_within(3, "it is over", |sim| sim.host(3).running().leave_outcome().is_some());
    assert_eq!(sim.host(3).running().leave_outcome().map(|outcome| outcome.confirmed), Some(0));
    assert!(sim.host(0).lists_live("node-3"));
}

/// A cluster in which a large value takes much longer to transfer than a leave takes to confirm.
fn distant_cluster(seed: u64, count: usize) -> Sim {
    let mut sim = Sim::cluster(seed, count);
    sim.links.delay = Duration::from_millis(20)..Duration::from_millis(21);
    sim.run_rounds(10);
    sim
}

fn limit_downlink(sim: &mut Sim, host: HostId) {
    sim.links.downlinks.insert(host, Bottleneck::new(80, Duration::from_millis(250)));
}

/// Stops a leaving node as soon as its leave has an outcome.
fn finish_leave(sim: &mut Sim, host: HostId) -> LeaveOutcome {
    let outcome = |sim: &Sim| sim.host(host).running().leave_outcome();
    sim.expect_within(40, "the leave is over", |sim| outcome(sim).is_some());

    let outcome = outcome(sim).expect("over");
    sim.kill(host);
    outcome
}

#[test]
fn a_witness_whose_own_leave_is_behind_a_large_write_does_not_confirm() {
    for_seeds(10, |seed| {
        let mut sim = distant_cluster(seed, 2);
        sim.set(1, "last", &text_of(60_000, seed));
        leave(&mut sim, 1);
        leave(&mut sim, 0);

        assert_eq!(finish_leave(&mut sim, 0).confirmed, 0);
    });
}

#[test]
fn the_only_witness_of_a_leave_passes_it_on_before_it_leaves_too() {
    for_seeds(10, |seed| {
        let mut sim = distant_cluster(seed, 3);
        let value = text_of(60_000, seed);
        sim.links.partition(&[0], &[1, 2]);
        sim.set(2, "last", &value);
        leave(&mut sim, 2);
        assert_eq!(finish_leave(&mut sim, 2).confirmed, 1);

        sim.links.heal();
        leave(&mut sim, 1);
        assert_eq!(finish_leave(&mut sim, 1).confirmed, 1);
        assert_eq!(sim.host(0).status_of("node-2"), Some(NodeStatus::Left));
        assert!(sim.host(0).get("node-2", "last") == Some(&*value));
    });
}

#[test]
fn a_witness_that_restarts_during_a_leave_has_to_confirm_again() {
    for_seeds(10, |seed| {
        let mut sim = distant_cluster(seed, 3);
        let value = text_of(40_000, seed);
        sim.set(0, "last", &value);
        sim.expect_within(10, "all have the value", Sim::all_equal);

        // Node 1 confirms, and the leave keeps waiting for node 2.
        sim.kill(2);
        leave(&mut sim, 0);
        sim.run_for(Duration::from_millis(100));
        sim.kill(1);
        limit_downlink(&mut sim, 1);
        sim.start(1);

        assert_eq!(finish_leave(&mut sim, 0).confirmed, 1);
        assert!(sim.host(1).get("node-0", "last") == Some(&*value));
    });
}

#[test]
fn a_witness_that_keeps_writing_confirms_a_leave() {
    for_seeds(10, |seed| {
        let mut sim = distant_cluster(seed, 2);
        // The leaving node's copy of the witness always lags behind.
        limit_downlink(&mut sim, 0);
        leave(&mut sim, 0);
        for number in 0..100 {
            sim.set(1, "key", &text_of(10_000, number));
            sim.run_for(Duration::from_millis(100));
        }

        let outcome = sim.host(0).running().leave_outcome();
        assert_eq!(outcome.map(|outcome| outcome.confirmed), Some(1));
    });
}

#[test]
fn a_node_that_has_to_raise_its_generation_during_its_leave_still_leaves() {
    for_seeds(10, |seed| {
        let mut sim = distant_cluster(seed, 3);
        sim.kill(2);
        sim.start_as(2, 1);
        sim.set(2, "last", "word");
        leave(&mut sim, 2);
        assert!(finish_leave(&mut sim, 2).confirmed > 0);

        sim.run_rounds(4);
        assert!(sim.all_give("node-2", Some(NodeStatus::Left)), "{}", sim.describe());
        assert!(sim.all_have(0..2, "node-2", "last", Some("word")));
    });
}

#[test]
fn a_closed_port_is_no_failure_for_a_node_that_still_fetches_the_last_write() {
    for_seeds(10, |seed| {
        let mut sim = distant_cluster(seed, 7);
        limit_downlink(&mut sim, 0);
        sim.links.partition(&[1], &[2, 3, 4, 5, 6]);
        sim.set(6, "last", &text_of(60_000, seed));
        leave(&mut sim, 6);
        let is_over = |sim: &Sim| sim.host(6).running().leave_outcome().is_some();
        sim.expect_within(10, "the leave is over", is_over);
        sim.kill_process(6);

        // Node 1 has missed the leave, so it reports a crash to node 0.
        sim.links.heal();
        sim.links.partition(&[1], &[2, 3, 4, 5]);
        let status = |sim: &Sim| sim.host(0).status_of("node-6");
        sim.expect_within(30, "it is gone", |sim| status(sim) != Some(NodeStatus::Alive));
        assert_eq!(status(&sim), Some(NodeStatus::Left));
    });
}
