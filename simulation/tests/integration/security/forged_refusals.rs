//! The limits on what a forged refusal can achieve (rules R1 to R3).
//!
//! A *refusal* reports that a member's port is closed. It starts a *check*, in which the node sends
//! requests to that member, and marks it dead without waiting for the timeout if none is answered.

use std::collections::BTreeSet;
use std::time::Duration;

use chitchat_simulation::{HostId, Puppet, Sim};

const ROUND_TRIP: Duration = Duration::from_millis(100);

fn cluster(count: usize) -> Sim {
    let mut sim = Sim::cluster(0, count);
    sim.links.distances.extend([((0, 1), ROUND_TRIP / 2), ((1, 0), ROUND_TRIP / 2)]);
    sim.run_rounds(20);
    sim
}

/// Tells host 0 that the port of `victim` is closed.
fn forge_refusal(sim: &mut Sim, victim: HostId) {
    let node_id = format!("node-{victim}");
    sim.with(0, |node, now| node.handle_refusal(&node_id, Sim::addr_of(victim), now));
}

/// Makes host 1 unresponsive, forges a refusal for it, and returns the time until it is marked dead.
fn time_until_marked_dead(sim: &mut Sim) -> Duration {
    sim.links.cut(1, 0);
    sim.run_for(ROUND_TRIP);
    forge_refusal(sim, 1);

    let forged_at = sim.now();
    while sim.host(0).lists_live("node-1") {
        assert!(sim.now().since(forged_at).as_secs() < 60, "it is never marked dead");
        sim.run_for(Duration::from_millis(5));
    }
    sim.now().since(forged_at)
}

#[test]
fn a_refused_member_has_three_round_trips_plus_60_ms_to_reply() {
    let time = time_until_marked_dead(&mut cluster(2));

    let minimum = ROUND_TRIP * 3 + Duration::from_millis(60);
    assert!((minimum..minimum * 2).contains(&time), "{time:?}");
}

#[test]
fn refusals_are_ignored_for_a_minute_after_one_was_disproved() {
    for (seconds_later, is_ignored) in [(55, true), (65, false)] {
        let mut sim = cluster(2);
        forge_refusal(&mut sim, 1);
        sim.run_for(Duration::from_secs(seconds_later));

        let time = time_until_marked_dead(&mut sim);
        assert_eq!(time > Duration::from_secs(1), is_ignored, "{time:?}");
    }
}

#[test]
fn refusals_start_at_most_eight_checks_per_round() {
    let mut sim = cluster(12);
    sim.tap = Some(Vec::new());

    for victim in 1..12 {
        forge_refusal(&mut sim, victim);
    }
    sim.run_for(Duration::from_micros(1));

    let checked: BTreeSet<_> = sim.tap.iter().flatten().map(|request| request.to).collect();
    assert_eq!(checked.len(), 8);
}

#[test]
fn an_inconclusive_check_ends_after_three_requests() {
    let messages_sent = |is_refused| {
        let mut sim = Sim::cluster(0, 1);
        sim.checker = None;
        sim.run_rounds(2);

        // The second address neither replies nor refuses.
        let mut member = Puppet::new("member", 1);
        let addrs = format!("{},192.0.2.1:7280", member.addr);
        member.join(&mut sim, 0, &[("\0addrs", &addrs)]);
        if is_refused {
            sim.with(0, |node, now| node.handle_refusal("member", member.addr, now));
        }
        sim.run_rounds(5);
        sim.traffic.messages
    };

    assert_eq!(messages_sent(true) - messages_sent(false), 3);
}

#[test]
fn a_refusal_from_an_address_that_is_not_the_members_starts_no_check() {
    let mut sim = cluster(3);
    sim.tap = Some(Vec::new());

    sim.with(0, |node, now| node.handle_refusal("node-1", Sim::addr_of(2), now));
    sim.run_for(Duration::from_micros(1));

    assert_eq!(sim.tap.iter().flatten().count(), 0);
}

#[test]
fn a_refused_member_is_not_marked_dead_while_its_own_requests_arrive() {
    let mut sim = cluster(2);
    sim.checker = None;
    sim.links.cut(1, 0);
    let mut member = Puppet::new("node-1", 1);
    member.addr = Sim::addr_of(1);
    member.incarnation = sim.host(1).running().incarnation();
    member.beat(&mut sim, 0);

    // This takes less than the timeout, because the requests have no new heartbeat.
    for step in 0..160 {
        forge_refusal(&mut sim, 1);
        if step % 40 == 0 {
            member.beat(&mut sim, 0);
        }
        sim.run_for(Duration::from_millis(10));
        assert!(sim.host(0).lists_live("node-1"), "step {step}");
    }
}

/// Rule D7: the refusals are not confirmed, and explain only the silence since they began.
#[test]
fn a_member_that_is_refused_during_a_partition_keeps_part_of_its_extra_time() {
    let rounds_until_dead = |first_refused_round| {
        let mut sim = cluster(4);
        sim.links.partition(&[0], &[1, 2, 3]);

        let mut steps = 0;
        while sim.host(0).lists_live("node-1") {
            if steps / 10 >= first_refused_round {
                forge_refusal(&mut sim, 1);
            }
            sim.run_for(sim.host(0).interval() / 10);
            steps += 1;
            assert!(steps < 1_000, "it is never marked dead");
        }
        steps / 10
    };

    assert!(rounds_until_dead(3) >= rounds_until_dead(0) + 2);
}
