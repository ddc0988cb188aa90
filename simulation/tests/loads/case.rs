//! A case is a line of words, `name=number` or `name`. It describes a cluster and its load.

use std::collections::BTreeMap;
use std::time::Duration;

use chitchat_simulation::{Bottleneck, Links, Sim, SimCa};

const MS: Duration = Duration::from_millis(1);

/// Pairs of regions, and the one-way delay between them in milliseconds.
const REGIONS: [(usize, usize, u32); 3] = [(0, 1, 75), (0, 2, 125), (1, 2, 40)];

/// All words with their defaults. Times are milliseconds, except `warm` and `secs`.
const WORDS: &[(&str, f64)] = &[
    ("nodes", 25.0),
    ("conn", 0.0), // connections with certificates, in place of datagrams
    ("quic", 0.0), // those connections are multiplexed
    ("warm", 3.0), // the load before the measurement, to which the nodes adapt
    ("secs", 5.0), // the length of the measurement
    ("interval", 500.0),
    ("fast", 0.0), // the number of nodes, from the first, that may push 4 MiB/s
    // The load.
    ("rate", 0.0),     // batches per second in the cluster
    ("writers", 0.0),  // 0 for all
    ("keys", 1.0),     // per batch
    ("distinct", 0.0), // a batch does not overwrite the keys of recent ones
    ("size", 16.0),    // bytes per value
    ("rare", 0.0),     // short writes per second by the other nodes; the delays are theirs
    // The network and the hosts.
    ("loss", 0.0),        // percent
    ("rtt", 0.0),         // between any two nodes
    ("jitter", 0.0),      // reorders messages
    ("regions", 1.0),     // up to three
    ("trunk", 100_000.0), // kbit/s between two regions
    ("hubs", 0.0),        // all other nodes are behind NAT
    ("nat", 0.0),         // the number of nodes behind NAT
    ("cut_off", 0.0),     // the number of nodes on the other side of a partition
    ("share", 0.0),       // each node has a core divided by this
    ("writer_kbit", 0.0), // the link from the first writer
    ("reader_kbit", 0.0), // the link to the last reader
    ("queue", 300.0),     // the time that a packet can wait for a limited link
    // Odd members are the last nodes, and count neither as writers nor as readers.
    ("odd", 0.0),
    ("odd_kbit", 0.0),    // the link from each
    ("odd_in_kbit", 0.0), // the link to each
    ("odd_share", 0.0),   // as `share`
    ("restart", 0.0),     // the time between two restarts
];

/// What the word `first` stands for: a single write, before which the cluster has only gossiped.
const FIRST: &str = "writers=1 rate=0.01 warm=0";

pub(crate) struct Case(BTreeMap<&'static str, f64>);

impl Case {
    /// If a word is repeated, the last one counts.
    pub(crate) fn parse(line: &str) -> Case {
        let mut words: BTreeMap<_, _> = WORDS.iter().copied().collect();
        for word in line.replace("first", FIRST).split_whitespace() {
            let (name, value) = word.split_once('=').unwrap_or((word, "1"));
            *words.get_mut(name).expect(word) = value.parse().expect(word);
        }
        Case(words)
    }

    pub(crate) fn number(&self, name: &str) -> f64 {
        self.0[name]
    }

    pub(crate) fn count(&self, name: &str) -> usize {
        self.number(name) as usize
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.number(name) > 0.0
    }

    fn time(&self, name: &str) -> Duration {
        MS.mul_f64(self.number(name))
    }

    fn link(&self, name: &str) -> Option<Bottleneck> {
        self.has(name).then(|| Bottleneck::new(self.count(name) as u64, self.time("queue")))
    }

    /// The number of members that are not odd.
    pub(crate) fn plain(&self) -> usize {
        self.count("nodes") - self.count("odd")
    }

    /// An idle cluster that has settled. Each seed gives other node ids, and so another tree.
    pub(crate) fn cluster(&self, seed: u64) -> Sim {
        let nodes = self.count("nodes");
        let mut sim = self.network(seed);
        let link = Sim::limits_of(self.has("conn"));
        let seeds = Vec::from_iter(0..self.count("hubs").max(1));
        for host in 0..nodes {
            let mut config = Sim::config(&format!("web{seed}-{host}"));
            config.gossip_interval = self.time("interval");
            if host < self.count("fast") {
                config.push_bytes_per_second = 4 << 20;
            }
            sim.add_host_with(config, link, &seeds);
            sim.start(host);
            sim.run_for(self.time("interval") / nodes as u32);
        }
        sim.expect_within(400, "all see all", Sim::all_see_all);
        self.limit_links(&mut sim.links);
        sim.run_rounds(40);
        self.impair(&mut sim);
        sim
    }

    /// Replaces the conditions of a running cluster without NAT with those of this case.
    pub(crate) fn impose(&self, sim: &mut Sim) {
        sim.links.heal();
        self.delay_links(&mut sim.links);
        self.limit_links(&mut sim.links);
        self.impair(sim);
    }

    fn delay_links(&self, links: &mut Links) {
        let local = Links::default().delay;
        links.jitter = self.time("jitter");
        let one_way = self.time("rtt") / 2;
        links.delay = local.start + one_way..local.end + one_way;
    }

    fn limit_links(&self, links: &mut Links) {
        links.uplinks.clear();
        links.downlinks.clear();
        links.uplinks.extend(self.link("writer_kbit").map(|link| (0, link)));
        links.downlinks.extend(self.link("reader_kbit").map(|link| (self.plain() - 1, link)));
        for host in self.plain()..self.count("nodes") {
            links.uplinks.extend(self.link("odd_kbit").map(|link| (host, link)));
            links.downlinks.extend(self.link("odd_in_kbit").map(|link| (host, link)));
        }
    }

    fn impair(&self, sim: &mut Sim) {
        let hosts = Vec::from_iter(0..self.count("nodes"));
        let (cut_off, others) = hosts.split_at(self.count("cut_off"));
        sim.links.partition(cut_off, others);
        for host in hosts {
            let share = if host < self.plain() { "share" } else { "odd_share" };
            sim.share_core(host, self.count(share) as u32);
        }
        sim.links.loss = self.number("loss") / 100.0;
    }

    fn network(&self, seed: u64) -> Sim {
        let nodes = self.count("nodes");
        let mut sim = Sim::new(seed);
        sim.checker = None;
        sim.ca = self.has("conn").then(|| SimCa::new("ca"));
        let links = &mut sim.links;
        links.is_reliable = self.has("conn");
        links.is_multiplexed = self.has("quic");
        self.delay_links(links);
        let public = if self.has("hubs") { self.count("hubs") } else { nodes - self.count("nat") };
        links.connections.put_behind_nat(public..nodes);
        links.sites.extend((0..nodes).map(|host| (host, host % self.count("regions"))));
        for (a, b, delay) in REGIONS {
            links.connect_sites(a, b, delay * MS, &self.link("trunk").expect("a rate"));
        }
        sim
    }
}
