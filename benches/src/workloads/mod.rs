//! The measurements.

pub(crate) mod broadcast;
pub(crate) mod churn;
pub(crate) mod converge;
pub(crate) mod detect;
pub(crate) mod false_positives;
pub(crate) mod join;
pub(crate) mod memory;
pub(crate) mod peers;
pub(crate) mod slow_link;
pub(crate) mod steady;

use std::time::Duration;

/// Timeout. Nothing takes this long unless there is a fault.
const PATIENCE: Duration = Duration::from_mins(10);

use crate::report::Line;
use crate::subject::KeyValueStore;
use crate::world::{Cost, World};

/// What it costs each node in each second and in each round.
fn cost_per_node<S: KeyValueStore>(line: &mut Line, world: &World<S>, cost: &Cost) {
    let nodes = world.nodes.len() as f64;
    let seconds = cost.length.as_secs_f64();
    let rounds = seconds / world.interval.as_secs_f64();
    line.figure("bytes_per_node_s", cost.traffic.bytes as f64 / nodes / seconds);
    line.figure("messages_per_node_s", cost.traffic.messages as f64 / nodes / seconds);
    if let Some(wire) = cost.wire {
        line.figure("wire_bytes_per_node_s", wire.bytes as f64 / nodes / seconds);
        line.figure("packets_per_node_s", wire.packets as f64 / nodes / seconds);
    }
    line.count("longest_message", cost.traffic.longest);
    line.count("messages_not_sent", cost.traffic.errors);
    line.figure("cpu_ms_per_node_round", cost.cpu.as_secs_f64() * 1e3 / nodes / rounds);
    if let Some((before, after)) = cost.heap {
        let allocations = (after.allocations - before.allocations) as f64;
        let kib = (after.bytes - before.bytes) as f64 / 1_024.0;
        line.figure("allocations_per_node_round", allocations / nodes / rounds);
        line.figure("allocated_kib_per_node_round", kib / nodes / rounds);
    }
}
