//! Starts nodes, and records when each is synced and what it sees at that moment.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use chitchat_protocol::{HostAddr, NodeStatus, Timestamp};
use chitchat_simulation::{Balancing, HostId, Sim, SimCa};

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const BALANCER: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 8, 0, 1)), 7280);

#[derive(Debug)]
pub(crate) struct Start {
    pub(crate) took: Duration,
    pub(crate) ready_after: Duration,
    pub(crate) is_correct: bool,
}

impl Start {
    /// Whether the node of a new cluster was ready within `limit`, and synced soon after the six
    /// intervals in which it waits for a running one.
    pub(crate) fn is_prompt(&self, limit: Duration) -> bool {
        self.ready_after <= limit && self.took <= 4_100 * MS
    }
}

/// A node that is not synced yet.
struct Starting {
    host: HostId,
    since: Timestamp,
    ready_at: Option<Timestamp>,
    /// The nodes that were running at its start.
    older: Vec<HostId>,
}

pub(crate) struct Harness {
    pub(crate) sim: Sim,
    starting: Vec<Starting>,
    starts: Vec<Start>,
}

impl Harness {
    /// Even seeds use connections with certificates, and odd ones plain datagrams.
    pub(crate) fn new(seed: u64) -> Harness {
        let mut harness = Harness { sim: Sim::new(seed), starting: Vec::new(), starts: Vec::new() };
        harness.sim.checker = None;
        if seed.is_multiple_of(2) {
            harness.use_connections();
        }
        harness
    }

    fn use_connections(&mut self) {
        self.sim.links.is_reliable = true;
        self.sim.ca.get_or_insert_with(|| SimCa::new("ca"));
    }

    /// Puts a load balancer at [`BALANCER`]. It distributes connections, so the nodes use those.
    pub(crate) fn balance(&mut self, balancing: Balancing, backends: &[HostId]) {
        self.use_connections();
        self.sim.balance(BALANCER, balancing, backends);
    }

    /// Adds a host whose node listens on `0.0.0.0`, as it does by default.
    pub(crate) fn add(&mut self, seeds: &[SocketAddr]) -> HostId {
        let host = self.sim.hosts().count();
        let addr = Sim::addr_of(host);
        let mut config = Sim::config(&format!("node-{host}"));
        config.bound_addrs = vec![(Ipv4Addr::UNSPECIFIED, addr.port()).into()];
        let link = Sim::limits_of(self.sim.links.is_reliable);
        self.sim.add_host_at(config, link, vec![addr], seeds.to_vec())
    }

    pub(crate) fn start(&mut self, host: HostId) {
        let older = self.sim.running().map(|(host, _)| host).collect();
        self.starting.push(Starting { host, since: self.sim.now(), ready_at: None, older });
        self.start_unrecorded(host);
    }

    pub(crate) fn start_unrecorded(&mut self, host: HostId) {
        self.sim.start(host);
        let addr = HostAddr::new(Sim::addr_of(host).ip(), false);
        self.sim.with(host, |node, _| node.set_host_addrs(&[addr]));
    }

    pub(crate) fn start_new(&mut self, seeds: &[SocketAddr]) -> HostId {
        let host = self.add(seeds);
        self.start(host);
        host
    }

    /// Starts `count` new nodes, one after the other.
    pub(crate) fn start_in_turn(&mut self, count: usize, seeds: &[SocketAddr], gap: Duration) {
        let hosts: Vec<HostId> = (0..count).map(|_| self.add(seeds)).collect();
        for host in hosts {
            self.start(host);
            self.run_for(gap);
        }
    }

    /// Sets up a cluster that has run for a while. Its starts are not recorded.
    pub(crate) fn settle(&mut self, count: usize, seeds: &[SocketAddr]) {
        self.start_in_turn(count, seeds, 70 * MS);
        self.finish();
        self.run_for(20 * SECOND);
        assert!(self.sim.all_see_all(), "{}", self.sim.describe());
    }

    pub(crate) fn run_for(&mut self, duration: Duration) {
        let end = self.sim.now() + duration;
        while !self.starting.is_empty() && self.sim.now() < end {
            self.step();
        }
        self.sim.run_for(end.since(self.sim.now()));
    }

    /// Runs until all nodes are synced, and returns the starts since the last call.
    pub(crate) fn finish(&mut self) -> Vec<Start> {
        let deadline = self.sim.now() + 60 * SECOND;
        while !self.starting.is_empty() {
            assert!(self.sim.now() < deadline, "never synced: {}", self.sim.describe());
            self.step();
        }
        std::mem::take(&mut self.starts)
    }

    /// Checks that all nodes are synced within `limit`, and with a correct view. Returns their starts.
    #[track_caller]
    pub(crate) fn expect_correct_starts(&mut self, limit: Duration) -> Vec<Start> {
        let starts = self.finish();
        for start in &starts {
            assert!(start.is_correct && start.took <= limit, "{start:?}: {}", self.sim.describe());
        }
        starts
    }

    fn step(&mut self) {
        let Harness { sim, starting, starts } = self;
        sim.run_for(MS);
        starting.retain_mut(|starting| {
            let host = sim.host(starting.host);
            if !host.is_ready() {
                return true;
            }

            let ready_after = starting.ready_at.get_or_insert(sim.now()).since(starting.since);
            let is_synced = host.is_synced();
            if is_synced {
                let took = sim.now().since(starting.since);
                starts.push(Start {
                    took,
                    ready_after,
                    is_correct: has_correct_view(sim, starting),
                });
            }
            !is_synced
        });
    }
}

fn has_correct_view(sim: &Sim, starting: &Starting) -> bool {
    sim.hosts().enumerate().all(|(index, other)| {
        let is_running = other.node().is_some();
        match sim.host(starting.host).status_of(other.node_id()) {
            Some(status) => (status == NodeStatus::Alive) == is_running,
            None => !starting.older.contains(&index),
        }
    })
}

/// The addresses of the first `count` hosts.
pub(crate) fn first(count: usize) -> Vec<SocketAddr> {
    (0..count).map(Sim::addr_of).collect()
}

#[test]
fn a_view_is_wrong_if_it_lacks_a_member_or_has_a_wrong_status() {
    let faults: [fn(&mut Harness); 3] = [
        |harness| harness.sim.set_seeds(2, Vec::new()),
        |harness| harness.sim.kill(1),
        |harness| {
            harness.sim.links.partition(&[1], &[0, 2]);
            harness.run_for(20 * SECOND);
        },
    ];
    for fault in faults {
        let mut harness = Harness::new(0);
        harness.settle(2, &first(1));
        let host = harness.add(&first(1));
        fault(&mut harness);
        harness.start(host);
        assert!(!harness.finish()[0].is_correct);
    }
}
