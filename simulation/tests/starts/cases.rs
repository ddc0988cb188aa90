//! The ordinary ways in which nodes start.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_simulation::{Balancing, HostId, Sim};

use crate::stage::{BALANCER, MS, SECOND, Stage, first};

pub(crate) type Case = (&'static str, fn(&mut Stage));

pub(crate) const ALL: &[Case] = &[
    ("first node, without seeds", |stage| _ = stage.start_new(&[])),
    ("first node, its own seed", |stage| _ = stage.start_new(&first(1))),
    ("first node, its own seed through a foreign address", |stage| behind_balancer(stage, 1, MS)),
    ("new cluster of 5, one seed", |stage| stage.start_in_turn(5, &first(1), 100 * MS)),
    ("new cluster of 2, a node that starts 6 s before its seed", early_node),
    ("new cluster of 3 seeds, together", |stage| stage.start_in_turn(3, &first(3), 20 * MS)),
    ("new cluster of 3 seeds, 1 s apart", |stage| stage.start_in_turn(3, &first(3), 1_010 * MS)),
    ("new cluster of 2 seeds, the one that starts 10 s later", late_seed),
    ("join", |stage| join_after(stage, 0, Sim::kill, SECOND)),
    ("join, 2 of 10 left 10 s ago", |stage| join_after(stage, 2, leave, 10 * SECOND)),
    ("join, 1 of 10 crashed 5 s ago", |stage| join_after(stage, 1, Sim::kill, 5 * SECOND)),
    ("join, 4 of 10 crashed 5 s ago", |stage| join_after(stage, 4, Sim::kill, 5 * SECOND)),
    ("join, 4 of 10 crashed 1 min ago", |stage| join_after(stage, 4, Sim::kill, 60 * SECOND)),
    ("join, 4 of 10 crashed 3 min ago", |stage| join_after(stage, 4, Sim::kill, 180 * SECOND)),
    ("join, 2 of 5 partitioned from the seed for 1 min", |stage| join_across(stage, 60 * SECOND)),
    ("join, 2 of 5 partitioned from the seed for 3 min", |stage| join_across(stage, 180 * SECOND)),
    ("join, a second seed is its own foreign address", |stage| {
        join_through(stage, &[3], &[Sim::addr_of(0), BALANCER]);
    }),
    ("rolling restart of 5 with 3 seeds, after leaves", |stage| rolling_restart(stage, leave)),
    ("rolling restart of 5 with 3 seeds, after crashes", |stage| rolling_restart(stage, Sim::kill)),
    ("load balancer, join", |stage| join_through(stage, &[0, 1, 2, 3], &[BALANCER])),
    ("load balancer, join, sent to itself first", |stage| {
        join_through(stage, &[3, 0, 1, 2], &[BALANCER]);
    }),
    ("load balancer, new cluster of 3, together", |stage| behind_balancer(stage, 3, 100 * MS)),
    ("load balancer, new cluster of 3, 2 s apart", |stage| behind_balancer(stage, 3, 2 * SECOND)),
];

/// A way to stop a node.
type Stop = fn(&mut Sim, HostId);

fn leave(sim: &mut Sim, host: HostId) {
    sim.with(host, |node, now| node.leave(now));
    sim.expect_within(10, "it leaves", |sim| sim.host(host).running().leave_outcome().is_some());
    sim.kill(host);
}

fn early_node(stage: &mut Stage) {
    let seed = stage.add(&first(1));
    stage.start_new(&first(1));
    stage.run_for(6_010 * MS);
    stage.start_unrecorded(seed);
}

fn late_seed(stage: &mut Stage) {
    let early = stage.add(&first(2));
    stage.start_unrecorded(early);
    stage.run_for(10_100 * MS);
    stage.start_new(&first(2));
}

fn join_after(stage: &mut Stage, stopped: usize, stop: Stop, wait: Duration) {
    stage.settle(10, &first(1));
    (1..=stopped).for_each(|host| stop(&mut stage.sim, host));
    stage.run_for(wait);
    stage.start_new(&first(1));
}

/// The new node reaches both sides of a partition.
fn join_across(stage: &mut Stage, wait: Duration) {
    stage.settle(5, &first(1));
    stage.sim.links.partition(&[0, 1, 2], &[3, 4]);
    stage.run_for(wait);
    stage.start_new(&first(1));
}

/// Host 3 joins the first three.
fn join_through(stage: &mut Stage, backends: &[HostId], seeds: &[SocketAddr]) {
    stage.balance(Balancing::RoundRobin, backends);
    stage.settle(3, &first(1));
    stage.start_new(seeds);
}

fn rolling_restart(stage: &mut Stage, stop: Stop) {
    stage.settle(5, &first(3));
    for host in 0..5 {
        stop(&mut stage.sim, host);
        stage.run_for(SECOND);
        stage.start(host);
        stage.run_for(5 * SECOND);
    }
}

fn behind_balancer(stage: &mut Stage, count: usize, gap: Duration) {
    stage.balance(Balancing::RoundRobin, &Vec::from_iter(0..count));
    stage.start_in_turn(count, &[BALANCER], gap);
}
