//! The ordinary ways in which nodes start.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_simulation::{Balancing, HostId, Sim};

use crate::harness::{BALANCER, Harness, MS, SECOND, first};

pub(crate) type Case = (&'static str, fn(&mut Harness));

pub(crate) const ALL: &[Case] = &[
    ("first node, without seeds", |harness| _ = harness.start_new(&[])),
    ("first node, its own seed", |harness| _ = harness.start_new(&first(1))),
    ("first node, its own seed through a foreign address", |harness| {
        behind_balancer(harness, 1, MS)
    }),
    ("new cluster of 5, one seed", |harness| harness.start_in_turn(5, &first(1), 100 * MS)),
    ("new cluster of 2, a node that starts 6 s before its seed", early_node),
    ("new cluster of 3 seeds, together", |harness| harness.start_in_turn(3, &first(3), 20 * MS)),
    ("new cluster of 3 seeds, 1 s apart", |harness| {
        harness.start_in_turn(3, &first(3), 1_010 * MS)
    }),
    ("new cluster of 2 seeds, the one that starts 10 s later", late_seed),
    ("join", |harness| join_after(harness, 0, Sim::kill, SECOND)),
    ("join, 2 of 10 left 10 s ago", |harness| join_after(harness, 2, leave, 10 * SECOND)),
    ("join, 1 of 10 crashed 5 s ago", |harness| join_after(harness, 1, Sim::kill, 5 * SECOND)),
    ("join, 4 of 10 crashed 5 s ago", |harness| join_after(harness, 4, Sim::kill, 5 * SECOND)),
    ("join, 4 of 10 crashed 1 min ago", |harness| join_after(harness, 4, Sim::kill, 60 * SECOND)),
    ("join, 4 of 10 crashed 3 min ago", |harness| join_after(harness, 4, Sim::kill, 180 * SECOND)),
    ("join, 2 of 5 partitioned from the seed for 1 min", |harness| {
        join_across(harness, 60 * SECOND)
    }),
    ("join, 2 of 5 partitioned from the seed for 3 min", |harness| {
        join_across(harness, 180 * SECOND)
    }),
    ("join, a second seed is its own foreign address", |harness| {
        join_through(harness, &[3], &[Sim::addr_of(0), BALANCER]);
    }),
    ("rolling restart of 5 with 3 seeds, after leaves", |harness| rolling_restart(harness, leave)),
    ("rolling restart of 5 with 3 seeds, after crashes", |harness| {
        rolling_restart(harness, Sim::kill)
    }),
    ("restart of the only seed of 5", restart_of_only_seed),
    ("join, the only seed has just restarted", |harness| {
        restart_of_only_seed(harness);
        harness.start_new(&first(1));
    }),
    ("load balancer, join", |harness| join_through(harness, &[0, 1, 2, 3], &[BALANCER])),
    ("load balancer, join, sent to itself first", |harness| {
        join_through(harness, &[3, 0, 1, 2], &[BALANCER]);
    }),
    ("load balancer, new cluster of 3, together", |harness| behind_balancer(harness, 3, 100 * MS)),
    ("load balancer, new cluster of 3, 2 s apart", |harness| {
        behind_balancer(harness, 3, 2 * SECOND)
    }),
];

/// A way to stop a node.
type Stop = fn(&mut Sim, HostId);

fn leave(sim: &mut Sim, host: HostId) {
    sim.with(host, |node, now| node.leave(now));
    sim.expect_within(10, "it leaves", |sim| sim.host(host).running().leave_outcome().is_some());
    sim.kill(host);
}

fn early_node(harness: &mut Harness) {
    let seed = harness.add(&first(1));
    harness.start_new(&first(1));
    harness.run_for(6_010 * MS);
    harness.start_unrecorded(seed);
}

fn late_seed(harness: &mut Harness) {
    let early = harness.add(&first(2));
    harness.start_unrecorded(early);
    harness.run_for(10_100 * MS);
    harness.start_new(&first(2));
}

fn join_after(harness: &mut Harness, stopped: usize, stop: Stop, wait: Duration) {
    harness.settle(10, &first(1));
    (1..=stopped).for_each(|host| stop(&mut harness.sim, host));
    harness.run_for(wait);
    harness.start_new(&first(1));
}

/// The new node reaches both sides of a partition.
fn join_across(harness: &mut Harness, wait: Duration) {
    harness.settle(5, &first(1));
    harness.sim.links.partition(&[0, 1, 2], &[3, 4]);
    harness.run_for(wait);
    harness.start_new(&first(1));
}

/// Host 3 joins the first three.
fn join_through(harness: &mut Harness, backends: &[HostId], seeds: &[SocketAddr]) {
    harness.balance(Balancing::RoundRobin, backends);
    harness.settle(3, &first(1));
    harness.start_new(seeds);
}

fn rolling_restart(harness: &mut Harness, stop: Stop) {
    harness.settle(5, &first(3));
    for host in 0..5 {
        stop(&mut harness.sim, host);
        harness.run_for(SECOND);
        harness.start(host);
        harness.run_for(5 * SECOND);
    }
}

fn restart_of_only_seed(harness: &mut Harness) {
    harness.settle(5, &first(1));
    harness.sim.kill(0);
    harness.run_for(5 * SECOND);
    harness.start(0);
}

fn behind_balancer(harness: &mut Harness, count: usize, gap: Duration) {
    harness.balance(Balancing::RoundRobin, &Vec::from_iter(0..count));
    harness.start_in_turn(count, &[BALANCER], gap);
}
