//! The properties that must hold in every run, and the defects that show that each can fail.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

use super::network::{Endpoint, FAMILIES, Network, Path};
use super::node::Node;
use crate::TransportSender as _;

/// The configured capacity of a peer's send queue.
pub(super) const QUEUE_BYTES: usize = 64 << 10;
/// One in use, and one that drains.
const CONNECTIONS_PER_PEER: usize = 2;
/// The dial of a failover outlives its connection, and times out after about seven rounds. A peer
/// whose connections all stall can cause one in each round.
const FAILOVERS_PER_PEER: usize = 7;
const PORTS: usize = FAMILIES * 2;
/// Each port may be dialled for a node and for a seed. A failover dials all but the silent one.
const DIALS_PER_PEER: usize = 2 * PORTS + FAILOVERS_PER_PEER * (PORTS - 1);
/// There are fewer tasks for dialling than dials. The others serve connections and listen.
const TASKS_PER_PEER: usize =
    DIALS_PER_PEER + CONNECTIONS_PER_PEER * TASKS_PER_CONNECTION + TASKS_PER_NODE;
/// One carries it, and one waits for an answer.
const TASKS_PER_CONNECTION: usize = 2;
/// The janitor, the listener and the gossip.
const TASKS_PER_NODE: usize = 3;
/// A dial that began before a port recovered can miss that until it times out, after 3 s. Its last
/// refusal is then held for up to a second.
const REFUSALS_END_WITHIN: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Check {
    NoFalseRefusal,
    BoundedConnections,
    BoundedDials,
    BoundedTasks,
    BoundedQueues,
    Settles,
    MessagesArrive,
    UsesExpectedPath,
}

/// A deliberate bug in the scripted transport.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Defect {
    ReportsEveryClosedPort,
    NeverCloses,
    LeaksDials,
    LeaksTasks,
    IgnoresQueueLimit,
    NeverDialsPreferred,
    LosesMessages,
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) check: Check,
    pub(super) detail: String,
}

impl Check {
    pub(super) fn fail(self, detail: String) -> Result<(), Violation> {
        Err(Violation { check: self, detail })
    }

    fn at_most(self, count: usize, limit: usize) -> Result<(), Violation> {
        if count > limit { self.fail(format!("{count} exceeds {limit}")) } else { Ok(()) }
    }
}

/// A refusal must not be reported for an address at which the peer answers over any carrier.
pub(super) fn refusal(network: &Network, from: usize, to: Endpoint) -> Result<(), Violation> {
    let mut paths = network.carriers.list().iter().map(|&carrier| Path {
        from,
        to,
        carrier,
        has_temporary_port: false,
    });
    match paths.find(|path| network.has_answered_for(*path, REFUSALS_END_WITHIN)) {
        Some(path) => Check::NoFalseRefusal.fail(format!("{path} answers")),
        None => Ok(()),
    }
}

/// Checks what must hold at all times.
pub(super) fn invariants(node: &Node, peers: usize) -> Result<(), Violation> {
    if let Some(violation) = node.false_refusal.lock().unwrap().take() {
        return Err(violation);
    }

    let stats = node.sender.stats();
    Check::BoundedConnections.at_most(stats.connections, peers * CONNECTIONS_PER_PEER)?;
    Check::BoundedDials.at_most(node.running_dials.load(Relaxed), peers * DIALS_PER_PEER)?;
    Check::BoundedQueues.at_most(stats.send_queue_bytes, peers * QUEUE_BYTES)?;

    let tasks_per_node = Handle::current().metrics().num_alive_tasks() / (peers + 1);
    Check::BoundedTasks.at_most(tasks_per_node, peers * TASKS_PER_PEER)
}

/// Returns whether a node has one connection to each peer, over the preferred carrier, and no dial.
pub(super) fn is_settled(node: &Node, peers: usize) -> bool {
    let stats = node.sender.stats();
    let is_dialling = node.running_dials.load(Relaxed) > 0;
    stats.connections == peers && stats.peers_on_fallback == 0 && !is_dialling
}

/// Once the nodes have settled, no task of a dial or a closed connection may remain.
pub(super) fn remaining_tasks(nodes: usize) -> Result<(), Violation> {
    let limit = nodes * (TASKS_PER_NODE + (nodes - 1) * TASKS_PER_CONNECTION);
    Check::BoundedTasks.at_most(Handle::current().metrics().num_alive_tasks(), limit)
}

/// Every request that was sent during `period` must have its reply.
pub(super) fn replies(node: &Node, period: &Range<Instant>) -> Result<(), Violation> {
    let unanswered = node.unanswered.lock().unwrap();
    let Some(((peer, round), _)) = unanswered.iter().find(|(_, at)| period.contains(at)) else {
        return Ok(());
    };
    Check::MessagesArrive.fail(format!("n{} lacks reply {round} from n{peer}", node.index))
}
