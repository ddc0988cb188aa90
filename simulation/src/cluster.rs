//! The simulation: hosts, links and the event queue.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat_protocol::{Config, LinkLimits, Node, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::balancer::Balancer;
use crate::chance::salted;
use crate::events::Queue;
use crate::streams::Stream;
use crate::{Captured, Checker, Host, HostId, Links, LivenessChecker, SimCa, Traffic};

/// Larger clusters are not checked by default, because that would dominate the run time.
const LARGE: usize = 50;

/// Larger clusters do not keep events with states, which would dominate memory.
const HUGE: usize = 500;

/// A cluster in virtual time.
pub struct Sim {
    seed: u64,
    pub(super) rng: StdRng,
    pub(super) now: Timestamp,
    pub(super) queue: Queue,
    pub(super) hosts: Vec<Host>,
    pub(super) by_addr: HashMap<SocketAddr, HostId>,
    pub(super) balancers: HashMap<SocketAddr, Balancer>,
    pub(super) streams: HashMap<(HostId, HostId), Stream>,
    /// The properties of the links.
    pub links: Links,
    /// Whether the transport authenticates senders.
    pub verified: bool,
    /// The CA for nodes that are started from now on. With one, their transports authenticate
    /// peers.
    pub ca: Option<Arc<SimCa>>,
    /// Traffic since this was last reset.
    pub traffic: Traffic,
    /// The wall clock at the start of the simulation.
    pub wall_clock_ms: u64,
    /// If set, records every sent message.
    pub tap: Option<Vec<Captured>>,
    /// Checks every published snapshot. Enabled by default in small clusters.
    pub checker: Option<Checker>,
    /// If set, checks which nodes are listed as live.
    pub liveness: Option<LivenessChecker>,
    /// The latest actions on the cluster, for messages of failed assertions.
    pub(super) trace: VecDeque<String>,
}

impl Sim {
    /// The limits of QUIC and TCP.
    pub const CONNECTED: LinkLimits =
        LinkLimits::new(64 << 10, (1 << 20) + (64 << 10)).with_max_peers(Some(12));

    /// Returns the limits of QUIC and TCP for reliable links, and otherwise those of UDP.
    pub fn limits_of(is_reliable: bool) -> LinkLimits {
        if is_reliable { Sim::CONNECTED } else { LinkLimits::default() }
    }

    /// Creates an empty cluster. The seed and [the salt](salted) determine all randomness.
    pub fn new(seed: u64) -> Sim {
        Sim {
            seed,
            rng: StdRng::seed_from_u64(salted(seed)),
            now: Timestamp::from_millis(1_000_000),
            queue: Queue::default(),
            hosts: Vec::new(),
            by_addr: HashMap::new(),
            balancers: HashMap::new(),
            streams: HashMap::new(),
            links: Links::default(),
            verified: false,
            ca: None,
            traffic: Traffic::default(),
            wall_clock_ms: 1_800_000_000_000,
            tap: None,
            checker: Some(Checker::default()),
            liveness: None,
            trace: VecDeque::new(),
        }
    }

    /// The seed, for messages of failed assertions.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The current time.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// The default configuration.
    pub fn config(node_id: &str) -> Config {
        Config::lan("sim", node_id)
    }

    /// Creates nodes `node-0` to `node-{count-1}` with the default configuration. They start at
    /// random times within one interval, with the first as seed.
    pub fn cluster(seed: u64, count: usize) -> Sim {
        Sim::cluster_with(seed, count, LinkLimits::default(), |_| {})
    }

    /// Like [`Sim::cluster`], with another link and changes to each configuration.
    pub fn cluster_with(
        seed: u64,
        count: usize,
        link: LinkLimits,
        change: impl Fn(&mut Config),
    ) -> Sim {
        let mut sim = Sim::new(seed);
        if count > LARGE {
            sim.checker = None;
        }
        let mut starts = Vec::new();
        for index in 0..count {
            let mut config = Sim::config(&format!("node-{index}"));
            change(&mut config);
            let interval = config.gossip_interval;
            let host = sim.add_host_with(config, link, &[0]);
            sim.hosts[host].frugal = count > HUGE;
            starts.push((sim.rng.random_range(Duration::ZERO..interval), host));
        }
        starts.sort();
        let begin = sim.now;
        for (offset, host) in starts {
            sim.run_to(begin + offset);
            sim.start(host);
        }
        sim
    }

    /// Adds a host with its own address, without starting a node.
    pub fn add_host(&mut self, config: Config, seeds: &[HostId]) -> HostId {
        self.add_host_with(config, LinkLimits::default(), seeds)
    }

    /// Like [`Sim::add_host`], with another link.
    pub fn add_host_with(
        &mut self,
        mut config: Config,
        link: LinkLimits,
        seeds: &[HostId],
    ) -> HostId {
        config.advertise_addrs = vec![Sim::addr_of(self.hosts.len())];
        self.add_host_as_is(config, link, seeds)
    }

    /// Like [`Sim::add_host_with`], but keeps the advertised addresses of the configuration.
    pub fn add_host_as_is(&mut self, config: Config, link: LinkLimits, seeds: &[HostId]) -> HostId {
        let addr = Sim::addr_of(self.hosts.len());
        let seeds = seeds.iter().map(|seed| Sim::addr_of(*seed)).collect();
        self.add_host_at(config, link, vec![addr], seeds)
    }

    /// Like [`Sim::add_host_as_is`], with these addresses, of one or both families.
    pub fn add_host_at(
        &mut self,
        config: Config,
        link: LinkLimits,
        addrs: Vec<SocketAddr>,
        seeds: Vec<SocketAddr>,
    ) -> HostId {
        let id = self.hosts.len();
        self.by_addr.extend(addrs.iter().map(|addr| (*addr, id)));
        self.hosts.push(Host::new(addrs, config, link, seeds));
        id
    }

    /// The present time, in milliseconds since 1970.
    pub fn wall_clock(&self) -> u64 {
        let elapsed = self.now.since(Timestamp::from_millis(1_000_000)).as_millis();
        self.wall_clock_ms + u64::try_from(elapsed).expect("short runs")
    }

    /// Starts the node of a host. Unless a generation is configured, it comes from the wall clock.
    pub fn start(&mut self, host: HostId) {
        self.hosts[host].config.wall_clock_ms = self.wall_clock();
        let seed = self.rng.random();
        let clock = self.hosts[host].clock(self.now);
        let node_id = self.hosts[host].config.node_id.clone();
        let notary = self.ca.as_ref().map(|ca| ca.notary(&node_id));
        self.hosts[host].start(seed, clock, notary);
        self.check_snapshot(host, None);
        self.hosts[host].wake_at = Timestamp::MAX;
        self.after(host);
    }

    /// Starts the node of a host with this generation.
    pub fn start_as(&mut self, host: HostId, generation_id: u64) {
        self.hosts[host].config.generation_id = Some(generation_id);
        self.start(host);
    }

    /// Kills the node of a host.
    pub fn kill(&mut self, host: HostId) {
        let Some(node) = self.hosts[host].node.take() else { return };
        self.links.connections.close_all(host);
        if let Some(liveness) = &mut self.liveness {
            liveness.ended(self.now, node.id().node_id, node.incarnation());
        }
    }

    /// Changes the configuration of a host's node for its next start.
    pub fn reconfigure(&mut self, host: HostId, change: impl FnOnce(&mut Config)) {
        change(&mut self.hosts[host].config);
    }

    /// Changes the seeds of a host, even while its node is running.
    pub fn set_seeds(&mut self, host: HostId, seeds: Vec<SocketAddr>) {
        self.hosts[host].seeds = seeds.clone();
        if self.hosts[host].node.is_some() {
            self.with(host, |node, _| node.set_seed_addrs(seeds));
        }
    }

    /// A host.
    pub fn host(&self, id: HostId) -> &Host {
        &self.hosts[id]
    }

    /// All hosts.
    pub fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter()
    }

    /// Hosts with a running node.
    pub fn running(&self) -> impl Iterator<Item = (HostId, &Host)> {
        self.hosts.iter().enumerate().filter(|(_, host)| host.node.is_some())
    }

    /// Calls `act` with the node of a host. Panics if none is running.
    pub fn with<T>(&mut self, host: HostId, act: impl FnOnce(&mut Node, Timestamp) -> T) -> T {
        let clock = self.hosts[host].clock(self.now);
        let node = self.hosts[host].node.as_mut().expect("a node runs on this host");
        let result = act(node, clock);
        self.after(host);
        result
    }

    /// Sets a key of a host's node.
    pub fn set(&mut self, host: HostId, key: &str, value: &str) {
        self.with(host, |node, now| node.set(key, value, now)).expect("a valid write");
    }

    /// Deletes a key of a host's node.
    pub fn delete(&mut self, host: HostId, key: &str) {
        self.with(host, |node, now| node.delete(key, now)).expect("a valid write");
    }

    /// Advances time.
    pub fn run_for(&mut self, duration: Duration) {
        self.run_to(self.now + duration);
    }

    /// Advances time by a number of the first host's intervals.
    pub fn run_rounds(&mut self, rounds: u32) {
        let interval = self.hosts[0].interval();
        self.run_for(interval * rounds);
    }

    fn run_to(&mut self, end: Timestamp) {
        while self.step(end) {}
        self.now = self.now.max(end);
    }

    /// Advances time until a condition holds, and returns how long that took, or `None` after
    /// `limit`. Checks it ten times per interval of the first host.
    pub fn run_until(
        &mut self,
        limit: Duration,
        condition: impl Fn(&Sim) -> bool,
    ) -> Option<Duration> {
        let begin = self.now;
        let pace = self.hosts[0].interval() / 10;
        loop {
            if condition(self) {
                return Some(self.now.since(begin));
            }
            if self.now.since(begin) >= limit {
                return None;
            }
            self.run_for(pace);
        }
    }

    /// Like [`Sim::run_until`], but panics with the seed and `what` if the condition does not hold
    /// in time.
    #[track_caller]
    pub fn expect_within(
        &mut self,
        rounds: u32,
        what: &str,
        condition: impl Fn(&Sim) -> bool,
    ) -> Duration {
        let limit = self.hosts[0].interval() * rounds;
        match self.run_until(limit, condition) {
            Some(taken) => taken,
            None => {
                panic!("seed {}: not within {rounds} rounds: {what}{}", self.seed, self.trace())
            }
        }
    }
}
