//! A cluster with random faults and writes.

mod faults;
mod writes;

use std::collections::BTreeSet;
use std::time::Duration;

use chitchat_protocol::__internal::Inspector;
use chitchat_protocol::{Config, LinkLimits};
use chitchat_simulation::{HostId, Links, LivenessChecker, Sim, chosen_nodes, exceeded, salted};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// All kinds of faults and writes. A test checks that they all occur.
pub(crate) const KINDS: [&str; 28] = [
    "slow uplink",
    "slow downlink",
    "distance",
    "nat",
    "streams",
    "connection limit",
    "loss",
    "delay",
    "log-normal delays",
    "pareto delays",
    "partition",
    "one-way partition",
    "cut",
    "flapping",
    "heal",
    "kill",
    "leave",
    "restart",
    "restart with the same generation",
    "restart with a lower generation",
    "restart with a higher generation",
    "join",
    "pause",
    "suspend, clock jumps",
    "suspend, clock stands still",
    "starve",
    "burst",
    "delete storm",
];

/// Settings that differ between storms, but are the same for all nodes.
#[derive(Clone, Debug)]
struct Character {
    link: LinkLimits,
    tombstone_grace: Duration,
    dead_grace: Duration,
    /// Limits so low that writes reach them.
    tight: bool,
}

impl Character {
    fn apply(&self, config: &mut Config) {
        config.marked_for_deletion_grace_period = self.tombstone_grace;
        config.dead_node_grace_period = Some(self.dead_grace);
        config.reject_future_generations = false;
        if self.tight {
            config.limits.max_keys_per_node = 48;
            config.limits.max_bytes_per_node = 32 << 10;
            config.limits.max_value_len = 2_000;
            config.limits.max_early_bytes = 16 << 10;
            config.limits.max_pending_exchanges = 16;
            config.limits.max_train_bytes = 16_384;
        }
    }
}

/// A cluster with random faults.
pub(crate) struct Storm {
    pub(crate) sim: Sim,
    pub(crate) rng: StdRng,
    /// Hosts whose node is currently killed.
    down: BTreeSet<HostId>,
    /// The number of the next write, so that all values are unique.
    writes: u64,
    /// Maximum number of hosts.
    most_hosts: usize,
    character: Character,
    /// The kinds that have occurred.
    pub(crate) kinds: BTreeSet<&'static str>,
}

impl Storm {
    pub(crate) fn new(seed: u64) -> Storm {
        let mut rng = StdRng::seed_from_u64(salted(seed ^ 0x5EED));
        let count = chosen_nodes().unwrap_or_else(|| rng.random_range(5..=7));
        let links = [
            LinkLimits::default(),
            LinkLimits::new(1_024, 1_024),
            LinkLimits::new(1_200, 9_000),
            LinkLimits::new(65_507, 65_507),
            LinkLimits::new(65_507, 65_507).with_max_peers(Some(4.max(count / 3))),
        ];
        let character = Character {
            link: *links.choose(&mut rng).expect("some links"),
            // Either shorter than the longest delays, so that old deltas meet later watermarks, or
            // longer.
            tombstone_grace: Duration::from_millis([600, 2_000, 8_000][rng.random_range(0..3)]),
            // Sometimes dead nodes are removed during the storm.
            dead_grace: Duration::from_secs(if rng.random_bool(0.25) { 35 } else { 3_600 }),
            tight: rng.random_bool(0.25),
        };
        let mut sim =
            Sim::cluster_with(seed, count, character.link, |config| character.apply(config));
        if sim.checker.is_none() {
            sim.check_from_now();
        }
        sim.liveness = Some(LivenessChecker::new(Duration::from_secs(30)));
        let most_hosts = count + rng.random_range(2..=3);
        Storm {
            sim,
            rng,
            down: BTreeSet::new(),
            writes: 0,
            most_hosts,
            character,
            kinds: BTreeSet::new(),
        }
    }

    /// The length of the storm: shorter with more nodes.
    pub(crate) fn length(&mut self) -> Duration {
        let longest = match self.sim.hosts().count() {
            0..10 => 80,
            10..50 => 25,
            _ => 12,
        };
        Duration::from_secs(self.rng.random_range(longest / 4..longest))
    }

    fn happens(&mut self, kind: &'static str, more: impl std::fmt::Debug) {
        self.kinds.insert(kind);
        self.sim.note(|| format!("{kind} {more:?}"));
    }

    /// Hosts with a running node that is not suspended.
    fn awake(&self) -> Vec<HostId> {
        let running = self.sim.running().map(|(host, _)| host);
        running.filter(|host| !self.sim.is_stopped(*host)).collect()
    }

    pub(crate) fn rage(&mut self, length: Duration) {
        let end = self.sim.now() + length;
        while self.sim.now() < end {
            if self.rng.random_bool(0.35) {
                self.fault();
            }
            for _ in 0..self.rng.random_range(0..4) {
                self.write();
            }
            let pause = Duration::from_millis(self.rng.random_range(20..1_000));
            self.sim.run_for(pause);
            self.check_limits();
        }
    }

    /// Checks that every node is within its limits, and has no leftover state.
    pub(crate) fn check_limits(&self) {
        let node_ids = self.sim.hosts().count();
        for (id, host) in self.sim.running() {
            let node = host.running();
            let held = Inspector::new(node).footprint();
            if let Some(complaint) = exceeded(&held, &node.config().limits, node_ids) {
                panic!("host {id}: {complaint}: {}", self.sim.describe());
            }
        }
    }

    /// The longest time that any node currently waits for a heartbeat. After bad network
    /// conditions, nodes tolerate longer silence, and detect failures later.
    pub(crate) fn longest_wait(&self) -> Duration {
        let now = self.sim.now();
        let waits = self.sim.running().flat_map(|(_, host)| {
            let live = host.snapshot().live_nodes();
            live.filter_map(move |peer| host.running().node_health(&peer.id().node_id, now))
        });
        let longest = waits.map(|health| health.tolerated_silence).max().unwrap_or_default();
        // Rules D3 and D4: intervals count for at most ten seconds. So neither their mean nor twice
        // their deviation can be larger.
        assert!(longest <= Duration::from_secs(10 + 12 * 5), "it waits for {longest:?}");
        longest
    }

    pub(crate) fn calm_down(&mut self) {
        self.sim.links = Links::default();
        for host in 0..self.sim.hosts().count() {
            self.sim.starve(host, None);
        }
        while let Some(host) = self.down.pop_first() {
            // Some never return, and must not be listed as live again.
            if host < 2 || self.rng.random_bool(0.7) {
                self.restart(host);
            }
        }
        // Longer than any remaining pause or delay.
        self.sim.run_for(Duration::from_secs(8));
    }
}
