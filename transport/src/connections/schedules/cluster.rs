//! Applies a schedule to running nodes, and calls the checks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, sleep_until};

use super::SECOND;
use super::checks::{self, Check, Defect, QUEUE_BYTES, Violation};
use super::network::{Endpoint, Network};
use super::node::{Node, destination};
use super::port::Port;
use super::schedule::{Change, Expected, Schedule};
use super::trace::Trace;
use crate::connections::jitter;
use crate::{Destination, TransportSender as _};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Covers a dial that is under way, the 30 s until a retry of the preferred carrier, and the 15 s
/// for which the fallback may then drain.
const SETTLES_WITHIN: Duration = Duration::from_secs(50);
/// How long the connections must stay the same. A broken one would be closed in this time.
const STABLE_FOR: Duration = Duration::from_secs(6);
/// How long the paths are observed. Any planned close would be carried out in this time.
const OBSERVED_FOR: Duration = Duration::from_secs(20);

struct Process {
    node: Arc<Node>,
    gossip: JoinHandle<()>,
}

pub(super) struct Cluster {
    network: Arc<Network>,
    /// `None` for a node that has crashed.
    processes: Vec<Option<Process>>,
    stagger: Duration,
}

impl Cluster {
    pub(super) fn start(schedule: &Schedule, defect: Option<Defect>) -> Self {
        let mut cluster = Self {
            network: Arc::new(Network::new(schedule, defect)),
            processes: (0..schedule.nodes).map(|_| None).collect(),
            stagger: schedule.stagger,
        };
        cluster.start_missing_nodes();
        cluster
    }

    pub(super) fn into_trace(self) -> Trace {
        std::mem::take(&mut self.network.trace.lock().unwrap())
    }

    /// Runs the schedule, repairs the network, and waits for the nodes to settle.
    pub(super) async fn follow(&mut self, schedule: &Schedule) -> Result<(), Violation> {
        for step in &schedule.steps {
            jitter::FIXED.set(Some(step.jitter));
            self.apply(step.change);
            self.run_for(step.pause).await?;
            if let Some(expected) = step.expected {
                self.observe(expected).await?;
            }
        }

        for node in 0..schedule.nodes {
            self.apply(Change::Repair(node));
        }
        self.apply(Change::Restart);
        self.settle().await
    }

    fn apply(&mut self, change: Change) {
        self.network.record(format!("{change:?}"));
        match change {
            Change::SetPort(at, carrier, port) => self.network.set_port(at, carrier, port),
            Change::SetPorts(node, carrier, port) => {
                for at in Endpoint::all_of(node) {
                    self.network.set_port(at, carrier, port);
                }
            }
            Change::StickFlows(node) => self.network.set_stuck_flows(node, true),
            Change::MoveTo(family) => *self.network.moved_to.lock().unwrap() = Some(family),
            Change::Repair(node) => {
                self.network.set_stuck_flows(node, false);
                for &carrier in self.network.carriers.list() {
                    self.apply(Change::SetPorts(node, carrier, Port::Open));
                }
            }
            Change::Crash(node) => {
                self.network.set_listener(node, None);
                if let Some(process) = self.processes[node].take() {
                    process.gossip.abort();
                }
            }
            Change::Restart => self.start_missing_nodes(),
            Change::ContactSeed { from, seed, is_fresh } => {
                let to = Destination::addr(seed.addr()).with_fresh_dial(is_fresh);
                self.send(from, &to, "request 0".into());
            }
            Change::Flood { from, to } => {
                for len in [QUEUE_BYTES / 10, QUEUE_BYTES / 2].repeat(5) {
                    self.send(from, &destination(&self.network, to), vec![b'x'; len].into());
                }
            }
        }
    }

    fn send(&self, from: usize, to: &Destination, message: Bytes) {
        if let Some(process) = &self.processes[from] {
            process.node.send(to, message);
        }
    }

    fn start_missing_nodes(&mut self) {
        let mut first_round = Instant::now();
        for (index, process) in self.processes.iter_mut().enumerate() {
            process.get_or_insert_with(|| {
                let (node, inbox) = Node::open(&self.network, index);
                let node = Arc::new(node);
                let gossip = tokio::spawn(Arc::clone(&node).gossip(inbox, first_round));
                Process { node, gossip }
            });
            first_round += self.stagger;
        }
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.processes.iter().flatten().map(|process| &*process.node)
    }

    fn peers_per_node(&self) -> usize {
        self.processes.len() - 1
    }

    async fn run_for(&self, duration: Duration) -> Result<(), Violation> {
        let end = Instant::now() + duration;
        loop {
            sleep_until(end.min(Instant::now() + CHECK_INTERVAL)).await;
            // Let the nodes finish what is due at this instant.
            yield_now().await;

            self.nodes().try_for_each(|node| checks::invariants(node, self.peers_per_node()))?;
            if Instant::now() >= end {
                return Ok(());
            }
        }
    }

    /// Checks that all requests succeed for a while, and only over the expected paths.
    async fn observe(&self, expected: Expected) -> Result<(), Violation> {
        self.network.used_paths.lock().unwrap().clear();
        let begun = Instant::now();
        self.run_for(OBSERVED_FOR).await?;

        let used_paths = self.network.used_paths.lock().unwrap();
        if let Some(path) = used_paths.iter().find(|path| !expected.includes(**path)) {
            return Check::UsesExpectedPath.fail(format!("{path} is not {expected:?}"));
        }

        let period = begun..Instant::now() - SECOND;
        self.nodes().try_for_each(|node| checks::replies(node, &period))
    }

    async fn settle(&self) -> Result<(), Violation> {
        let opened =
            || self.nodes().map(|node| node.sender.stats().connections_opened).sum::<u64>();
        let deadline = Instant::now() + SETTLES_WITHIN;

        let mut unsettled_at = Instant::now();
        while unsettled_at.elapsed() < STABLE_FOR {
            let opened_before = opened();
            self.run_for(SECOND).await?;

            let is_settled =
                self.nodes().all(|node| checks::is_settled(node, self.peers_per_node()));
            if !is_settled || opened() != opened_before {
                unsettled_at = Instant::now();
            }
            if unsettled_at > deadline {
                return Check::Settles.fail(format!("not within {SETTLES_WITHIN:?}"));
            }
        }

        checks::remaining_tasks(self.processes.len())?;

        // It starts with the first settled sample, and leaves the latest replies time to arrive.
        let period = unsettled_at + SECOND..Instant::now() - SECOND;
        self.nodes().try_for_each(|node| checks::replies(node, &period))
    }
}
