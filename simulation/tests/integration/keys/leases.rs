//! Keys with a time to live expire in time on all nodes, even without their owner.

use std::assert_matches;
use std::time::Duration;

use chitchat_protocol::message::Content;
use chitchat_protocol::{DeltaOp, Event, Head, Lease, NodeStatus, WriteError};
use chitchat_simulation::{HostId, Puppet, Sim, SimCa, fixed_seeds};

const LEASE: Duration = Duration::from_secs(10);

/// A chain of nodes, in which each can only reach its neighbours.
fn line(seed: u64, count: usize) -> Sim {
    let mut sim = Sim::cluster(seed, count);
    for host in 0..count {
        let seeds = [host.wrapping_sub(1), host + 1];
        sim.set_seeds(host, seeds.into_iter().filter(|it| *it < count).map(Sim::addr_of).collect());
        let far: Vec<HostId> = (0..count).filter(|other| other.abs_diff(host) > 1).collect();
        sim.links.partition(&[host], &far);
    }
    sim.expect_within(60, "all see all", Sim::all_see_all);
    sim.run_rounds(10);
    sim
}

fn lease(sim: &mut Sim, value: &str, ttl: Duration) {
    let written = sim.with(0, |node, now| node.set_with_ttl("lease", value, ttl, now));
    assert_matches!(written, Ok(Some(_)));
}

fn has(sim: &Sim, host: HostId) -> bool {
    sim.host(host).get("node-0", "lease").is_some()
}

#[test]
fn a_lease_ends_in_time_everywhere_although_its_owner_crashed() {
    // Each of six hops may only add its transit time.
    for seed in fixed_seeds(5) {
        let mut sim = line(seed, 7);
        let begin = sim.now();
        lease(&mut sim, "me", LEASE);
        sim.run_for(Duration::from_secs(3));
        sim.kill(0);
        sim.run_for(LEASE - Duration::from_secs(3) - Duration::from_millis(100));
        let holders = (1..7).filter(|host| has(&sim, *host)).count();
        assert!(holders >= 4, "seed {seed}: {holders} have it just before its end");
        sim.run_for(Duration::from_millis(150));
        for host in 1..7 {
            assert!(!has(&sim, host), "seed {seed}: host {host} has an ended lease");
            let ended = sim.host(host).times_of(|event| matches!(event, Event::KeyDeleted { .. }));
            for at in ended {
                let after = at.since(begin);
                assert!(after >= LEASE && after < LEASE + Duration::from_millis(50), "{after:?}");
            }
        }
        // No node may restore it.
        for _ in 0..100 {
            sim.run_for(Duration::from_millis(100));
            assert!((1..7).all(|host| !has(&sim, host)), "seed {seed}: {}", sim.describe());
        }
        let joiner = sim.add_host(Sim::config("joiner"), &[3]);
        sim.start(joiner);
        sim.run_rounds(6);
        assert!(!has(&sim, joiner));
    }
}

#[test]
fn a_lease_that_is_renewed_with_the_same_value_lives_on_everywhere() {
    // A renewal is a new version. Readers must never miss the key.
    let mut sim = Sim::cluster(1, 6);
    sim.run_rounds(5);
    lease(&mut sim, "me", LEASE);
    sim.run_rounds(5);
    for _ in 0..12 {
        for _ in 0..50 {
            sim.run_for(Duration::from_millis(100));
            assert!((0..6).all(|host| has(&sim, host)), "{}", sim.describe());
        }
        lease(&mut sim, "me", LEASE);
    }
    sim.run_for(LEASE + Duration::from_millis(50));
    assert!((0..6).all(|host| !has(&sim, host)), "it ends when it is renewed no more");
    sim.expect_within(5, "all agree", Sim::all_equal);
}

#[test]
fn a_lease_can_be_shortened_and_made_permanent() {
    let mut sim = Sim::cluster(2, 4);
    sim.run_rounds(5);
    lease(&mut sim, "me", LEASE);
    sim.run_rounds(4);
    lease(&mut sim, "me", Duration::from_secs(4));
    sim.run_rounds(4);
    assert!((0..4).all(|host| has(&sim, host)));
    sim.run_for(Duration::from_millis(2_050));
    assert!((0..4).all(|host| !has(&sim, host)), "it was shortened");
    lease(&mut sim, "me", LEASE);
    sim.run_rounds(4);
    sim.set(0, "lease", "me");
    sim.run_for(LEASE * 2);
    assert!((0..4).all(|host| has(&sim, host)), "a plain set makes it permanent");
    let set = sim.with(0, |node, now| node.delete_after_ttl("lease", Duration::from_secs(3), now));
    assert_matches!(set, Ok(Some(_)));
    sim.run_for(Duration::from_millis(3_050));
    assert!((0..4).all(|host| !has(&sim, host)), "and this ends it");
    let none = sim.with(0, |node, now| node.delete_after_ttl("none", LEASE, now));
    assert_eq!(none, Err(WriteError::NoSuchKey));
    let zero = sim.with(0, |node, now| node.set_with_ttl("k", "v", Duration::ZERO, now));
    assert_eq!(zero, Err(WriteError::ZeroTtl));
}

#[test]
fn an_expired_key_is_set_again_as_a_new_one() {
    let mut sim = Sim::cluster(3, 4);
    sim.run_rounds(5);
    for round in 0..5 {
        lease(&mut sim, "same", Duration::from_secs(2));
        sim.expect_within(4, "all have it", |sim| (0..4).all(|host| has(sim, host)));
        sim.run_for(Duration::from_secs(2));
        assert!((0..4).all(|host| !has(&sim, host)), "round {round}");
    }
    sim.expect_within(5, "all agree", Sim::all_equal);
}

#[test]
fn a_lease_in_a_partition_ends_on_both_sides() {
    let mut sim = Sim::cluster(4, 6);
    sim.run_rounds(5);
    lease(&mut sim, "me", LEASE);
    sim.run_rounds(4);
    sim.links.partition(&[0, 1, 2], &[3, 4, 5]);
    // Renewed on only one side of the partition.
    sim.run_for(Duration::from_secs(5));
    lease(&mut sim, "me", LEASE);
    sim.run_for(Duration::from_secs(4));
    assert!((0..3).all(|host| has(&sim, host)));
    assert!((3..6).all(|host| !has(&sim, host)), "the other side did not hear of the renewal");
    sim.links.heal();
    sim.run_for(Duration::from_secs(3));
    assert!((0..6).all(|host| has(&sim, host)), "it did now: {}", sim.describe());
    sim.run_for(Duration::from_secs(4));
    assert!((0..6).all(|host| !has(&sim, host)));
    assert!(sim.host(0).status_of("node-5") == Some(NodeStatus::Alive));
}

#[test]
fn expiry_reaches_watchers_as_a_deletion() {
    let mut sim = Sim::cluster(5, 4);
    sim.run_rounds(5);
    let begin = sim.now();
    lease(&mut sim, "me", LEASE);
    sim.run_for(LEASE + Duration::from_secs(2));
    for host in 0..4 {
        let deleted = sim
            .host(host)
            .times_of(|event| matches!(event, Event::KeyDeleted { key, .. } if &**key == "lease"));
        assert_eq!(deleted.len(), 1, "host {host}");
        assert!(deleted[0].since(begin) < LEASE + Duration::from_millis(50));
    }
}

#[test]
fn a_lease_ends_as_it_was_told_first_and_never_after_its_whole_time() {
    // Rule E1: the remaining time is hearsay, but the original time to live is signed.
    for (left, ends) in [(8, 8), (60, 60)] {
        let mut sim = Sim::cluster(6, 2);
        sim.run_rounds(4);
        sim.checker = None;
        let mut relay = Puppet::new("relay", 1);
        relay.join(&mut sim, 1, &[]);
        let begin = sim.now();
        for left in [left, 4, 60] {
            let mut delta = Puppet::delta("owner", relay.incarnation, 1, 0, &[("lease", "me")]);
            let lease = Some(Lease { ttl_ms: 60_000, left_ms: left * 1_000 });
            delta.entries[0].op = DeltaOp::Set { value: "me".into(), lease };
            delta.head = Head::of_state(1, &delta.entries);
            let push = relay.push(vec![delta]);
            relay.say(&mut sim, 1, &push);
        }
        sim.run_for(Duration::from_millis(ends * 1_000 - 10));
        assert_eq!(sim.host(1).get("owner", "lease"), Some("me"), "{left} s left");
        sim.run_for(Duration::from_millis(20));
        assert_eq!(sim.host(1).get("owner", "lease"), None, "{left} s left");
        let deleted = sim.host(1).times_of(|event| matches!(event, Event::KeyDeleted { .. }));
        assert_eq!(deleted.len(), 1);
        assert!(deleted[0].since(begin) >= Duration::from_secs(ends));
    }
}

/// Longer than the driver's clock can count.
#[test]
fn a_time_to_live_without_end_reaches_all_peers_among_many_keys() {
    let mut sim = Sim::cluster(1, 3);
    for number in 0..40 {
        sim.set(0, &format!("key-{number}"), "v");
    }
    lease(&mut sim, "me", Duration::MAX);
    sim.expect_within(8, "all have it", |sim| sim.all_equal() && has(sim, 2));
    sim.delete(0, "lease");
    sim.expect_within(8, "it is deleted", |sim| sim.all_equal() && !has(sim, 2));
}

/// Whoever passes on a log says how much of a time to live is left.
#[test]
fn nobody_can_renew_the_lease_of_a_node_that_was_forgotten() {
    let mut sim = Sim::new(1);
    sim.ca = Some(SimCa::new("ca"));
    for index in 0..4 {
        let host = sim.add_host(Sim::config(&format!("node-{index}")), &[1]);
        sim.start(host);
    }
    sim.expect_within(8, "all see all", Sim::all_see_all);
    lease(&mut sim, "me", LEASE);
    sim.expect_within(8, "all have it", |sim| sim.all_equal() && has(sim, 1));
    let mut mallory = Puppet::new("mallory", 1);
    sim.checker = None;
    mallory.verified = Some("mallory".into());
    mallory.notary = sim.ca.as_ref().map(|ca| ca.notary("mallory") as _);
    mallory.join(&mut sim, 1, &[]);
    let request = mallory.request(Vec::new());
    let replies = mallory.say(&mut sim, 1, &request);
    let logs = replies.iter().flat_map(|it| match it.message().content {
        Content::Gossip(gossip) => gossip.give,
        Content::Rejected { .. } => Vec::new(),
    });
    let mut log = logs.into_iter().find(|it| it.node_id == "node-0").expect("it is known");
    sim.kill(0);
    sim.run_for(LEASE);
    assert!((1..4).all(|host| !has(&sim, host)));
    sim.expect_within(20, "it is dead", |sim| !sim.host(1).lists_live("node-0"));
    sim.with(1, |node, now| node.forget("node-0", now)).expect("it is dead");
    sim.expect_within(20, "it is forgotten", |sim| sim.host(1).state_of("node-0").is_none());
    for entry in &mut log.entries {
        if let DeltaOp::Set { lease: Some(lease), .. } = &mut entry.op {
            lease.left_ms = lease.ttl_ms;
        }
    }
    log.heartbeat += 1_000;
    log.age = Some(Duration::ZERO);
    let push = mallory.follow_up(vec![log]);
    mallory.say(&mut sim, 1, &push);
    assert!(sim.host(1).state_of("node-0").is_some(), "heartbeats are hearsay");
    assert!(!has(&sim, 1), "the lease is back");
}

#[test]
fn the_deletion_of_an_expired_key_is_pushed_like_any_write() {
    let mut sim = Sim::cluster(0, 2);
    sim.run_rounds(20);
    let version = |sim: &Sim, host| sim.host(host).state_of("node-0").map(|own| own.max_version());

    // The deadlines fall on different phases of the rounds, which would also spread the deletion.
    for _ in 0..5 {
        sim.with(0, |node, now| node.set_with_ttl("key", "value", LEASE, now)).unwrap();
        sim.run_for(LEASE + sim.host(0).interval() / 5);

        assert_eq!(sim.host(0).get("node-0", "key"), None);
        assert_eq!(version(&sim, 1), version(&sim, 0));
    }
}
