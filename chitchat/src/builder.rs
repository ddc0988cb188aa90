//! The builder for a node's configuration.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::{Config, Limits, NodeId};

use crate::config::{ChitchatConfig, FailureDetectorConfig};
use crate::error::ConfigError;
use crate::host::NamedZone;

/// Builds the configuration of a node. Create one with [`ChitchatConfig::builder`], and finish it
/// with [`build`](Self::build), which is the only method that can fail.
///
/// Methods that take several values replace earlier ones.
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct ChitchatConfigBuilder {
    protocol: Config,
    listen: Vec<String>,
    advertise: Vec<String>,
    seeds: Vec<String>,
    seeds_interval: Duration,
    event_capacity: usize,
    random_seed: Option<u64>,
    tokio_clock: bool,
}

/// Converts each item to a string.
pub(crate) fn texts<T: ToString>(items: impl IntoIterator<Item = T>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

impl ChitchatConfigBuilder {
    pub(crate) fn new(cluster_id: String, node_id: String) -> Self {
        Self {
            protocol: Config::new(cluster_id, NodeId::from(node_id)),
            listen: Vec::new(),
            advertise: Vec::new(),
            seeds: Vec::new(),
            seeds_interval: Duration::from_secs(30),
            event_capacity: 4_096,
            random_seed: None,
            tokio_clock: false,
        }
    }

    /// Addresses to listen on: IP addresses with ports, as text or as [`SocketAddr`], IPv4, IPv6 or
    /// both. Required. Port 0 picks a free port; see
    /// [`ChitchatHandle::local_addrs`](crate::ChitchatHandle::local_addrs).
    pub fn listen<T: ToString>(mut self, addrs: impl IntoIterator<Item = T>) -> Self {
        self.listen = texts(addrs);
        self
    }

    /// Addresses at which peers reach this node, as text or as [`SocketAddr`]: at most 8.
    ///
    /// Default: specific listen addresses, and for unspecified ones (`0.0.0.0`, `[::]`) the source
    /// of the route to the cluster, or behind NAT the address that peers see.
    pub fn advertise<T: ToString>(mut self, addrs: impl IntoIterator<Item = T>) -> Self {
        self.advertise = texts(addrs);
        self
    }

    /// Where to find the cluster: `host:port`, with a DNS name or an IP address (IPv6 in brackets).
    /// Default: none, for a node that others find.
    ///
    /// All nodes can share one list, even if it contains them. Names are resolved regularly, and
    /// all their addresses are used.
    pub fn seeds<T: ToString>(mut self, seeds: impl IntoIterator<Item = T>) -> Self {
        self.seeds = texts(seeds);
        self
    }

    /// How often to resolve the seeds' names. Default: 30 s; 1 s to 1 day. While a name does not
    /// resolve, no other node is alive, or no live node has a seed's address, lookups start 1 s
    /// apart and slow down to this.
    pub fn seeds_interval(mut self, interval: Duration) -> Self {
        self.seeds_interval = interval;
        self
    }

    /// Key-values that the node starts with. Other nodes see the node with all of them or not at
    /// all. Default: none.
    pub fn initial_key_values<K: Into<String>, V: Into<String>>(
        mut self,
        key_values: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        self.protocol.initial_key_values =
            key_values.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        self
    }

    /// Preset for one data centre or several nearby ones: gossip every 500 ms. The default.
    pub fn lan(mut self) -> Self {
        self.protocol.gossip_interval = Config::lan("", "").gossip_interval;
        self
    }

    /// Preset across data centres: gossip every second.
    pub fn wan(mut self) -> Self {
        self.protocol.gossip_interval = Config::wan("", "").gossip_interval;
        self
    }

    /// Preset for one machine, for tests and demos: gossip every 100 ms.
    pub fn local(mut self) -> Self {
        self.protocol.gossip_interval = Config::local("", "").gossip_interval;
        self
    }

    /// Time between two rounds of gossip. Default: 500 ms; 10 ms to 1 h. A shorter interval spreads
    /// changes and detects failures faster, and causes more traffic. Use the same one on all nodes.
    pub fn gossip_interval(mut self, interval: Duration) -> Self {
        self.protocol.gossip_interval = interval;
        self
    }

    /// How many live peers to gossip with in a round at most. Default: 3; 1 to 16. A round ends
    /// with the first peer that replies and has the same state, so an idle cluster uses one.
    pub fn fanout(mut self, peers: usize) -> Self {
        self.protocol.fanout = peers;
        self
    }

    /// Writes are pushed along a tree, to one member of each branch. A node that cannot reach all
    /// branches pushes to this many members of the others. Default: 3; 0 to 16. With 0, writes spread
    /// by rounds only: they take a few gossip intervals to reach all nodes, and cause no messages of
    /// their own.
    pub fn push_fanout(mut self, peers: usize) -> Self {
        self.protocol.push_fanout = peers;
        self
    }

    /// The least time between two pushes of this node's writes; the first is pushed at once.
    /// Default: 20 ms; 1 ms to 1 s.
    pub fn push_delay(mut self, delay: Duration) -> Self {
        self.protocol.push_delay = delay;
        self
    }

    /// Bounds the time for which a fast writer, or a node under load, collects changes.
    /// Default: no bound, so that under heavy load only rounds remain. At least
    /// [`push_delay`](Self::push_delay); up to twice that, the node keeps pushing at any load.
    pub fn max_push_delay(mut self, delay: Duration) -> Self {
        self.protocol.max_push_delay = Some(delay);
        self
    }

    /// Traffic budget for pushes and the requests that follow from them, in bytes per second.
    /// When it runs low, changes are only offered, and their recipients pull them.
    /// Default: 65,536; at least 1,024.
    pub fn push_bytes_per_second(mut self, bytes: u64) -> Self {
        self.protocol.push_bytes_per_second = bytes;
        self
    }

    /// Sets [`phi_threshold`](Self::phi_threshold), [`max_interval`](Self::max_interval) and
    /// [`dead_node_grace_period`](Self::dead_node_grace_period) at once.
    pub fn failure_detector(mut self, config: FailureDetectorConfig) -> Self {
        self.protocol.phi_threshold = config.phi_threshold;
        self.protocol.max_interval = config.max_interval;
        self.protocol.dead_node_grace_period = config.dead_node_grace_period;
        self
    }

    /// Above this level of suspicion, a node is marked dead. Default: 8; 1 to 1,000. The time to
    /// notice a silent node is proportional to it. A [closed port](Self::detect_closed_ports) is
    /// noticed at once, whatever this is.
    pub fn phi_threshold(mut self, phi: f64) -> Self {
        self.protocol.phi_threshold = phi;
        self
    }

    /// The longest time between two heartbeats that the failure detector learns; longer ones count
    /// as this. Default: 10 s, or 10 gossip intervals if that is longer; at least two gossip
    /// intervals.
    pub fn max_interval(mut self, interval: Duration) -> Self {
        self.protocol.max_interval = Some(interval);
        self
    }

    /// The maximum extra time that a silent node gets when others are silent too, because then the
    /// network has probably failed. A single silent node gets no extra time. If a quarter of the
    /// cluster is silent, each gets all of it.
    ///
    /// Default: 14 gossip intervals; at most half of the
    /// [`dead_node_grace_period`](Self::dead_node_grace_period). With zero, the loss of many nodes
    /// is noticed as fast as that of one, and so is a short outage of a link.
    pub fn shared_silence_grace_period(mut self, period: Duration) -> Self {
        self.protocol.shared_silence_grace_period = Some(period);
        self
    }

    /// Whether a node is marked dead at once when its host answers that nobody listens at its port,
    /// and a peer has found the same. Default: true. With false, a crash takes as long as any
    /// silence, so a quick restart goes unseen. Each node decides for itself, so set it on all.
    pub fn detect_closed_ports(mut self, detect: bool) -> Self {
        self.protocol.detect_closed_ports = detect;
        self
    }

    /// How long tombstones of deleted keys are kept. Default: 2 h; at least one gossip interval. A
    /// node that was cut off for longer needs more traffic to catch up, but loses nothing.
    pub fn marked_for_deletion_grace_period(mut self, period: Duration) -> Self {
        self.protocol.marked_for_deletion_grace_period = period;
        self
    }

    /// How long a dead node is kept, counted from its last heartbeat. It is gossiped for half of
    /// that time. At least 8 times the expected detection time. Default: 24 h, or that minimum if
    /// it is longer.
    pub fn dead_node_grace_period(mut self, period: Duration) -> Self {
        self.protocol.dead_node_grace_period = Some(period);
        self
    }

    /// The generation of this run, which must grow from run to run. Default: the wall clock in
    /// milliseconds at the start. Seconds, microseconds and nanoseconds since 1970 work as well.
    ///
    /// A running node may raise it: see [`ChitchatId`](crate::ChitchatId).
    pub fn generation_id(mut self, generation_id: u64) -> Self {
        self.protocol.generation_id = Some(generation_id);
        self
    }

    /// Whether to reject generations that are more than a day ahead of the wall clock, because no
    /// later start could supersede them. Default: true.
    ///
    /// A generation may be a small counter, or a time since 1970 in seconds, milliseconds,
    /// microseconds or nanoseconds. The unit is inferred from its magnitude. If yours are large
    /// numbers of another kind, switch this off on every node.
    pub fn reject_future_generations(mut self, reject: bool) -> Self {
        self.protocol.reject_future_generations = reject;
        self
    }

    /// The former name of [`reject_future_generations`](Self::reject_future_generations).
    #[deprecated(note = "use `reject_future_generations`")]
    pub fn refuse_future_generations(self, refuse: bool) -> Self {
        self.reject_future_generations(refuse)
    }

    /// Limits for everything that peers or the application could make grow. Default:
    /// [`Limits::default`].
    pub fn limits(mut self, limits: Limits) -> Self {
        self.protocol.limits = limits;
        self
    }

    /// How many events are kept for slow readers of [`events`](crate::ChitchatHandle::events). A
    /// reader that falls further behind misses some, and gets an error. Default: 4,096; 1 to
    /// 1,048,576. All readers share one buffer. Each event takes about 100 bytes, and keeps its
    /// value in memory even if the key has changed since.
    pub fn event_capacity(mut self, events: usize) -> Self {
        self.event_capacity = events;
        self
    }

    /// The seed of the node's random number generator, for repeatable tests. Default: from the
    /// operating system. Never set it in production, because peers could predict the node's nonces.
    pub fn random_seed(mut self, seed: u64) -> Self {
        self.random_seed = Some(seed);
        self
    }

    /// Uses tokio's clock instead of the system's, so that tests can pause time
    /// (`#[tokio::test(start_paused = true)]`). Do not use it in production: it stands still while
    /// the machine is suspended. Default: the system's clock.
    pub fn tokio_clock(mut self) -> Self {
        self.tokio_clock = true;
        self
    }

    /// Validates everything that does not depend on the network.
    ///
    /// # Errors
    ///
    /// [`ConfigError`], which names the option and the remedy.
    pub fn build(self) -> Result<ChitchatConfig, ConfigError> {
        let mut protocol = self.protocol;
        protocol.advertise_addrs = parse_addrs("advertise", self.advertise)?;
        protocol.seeds.clone_from(&self.seeds);
        protocol.validate()?;
        let listen = parse_addrs("listen", self.listen)?;
        if listen.is_empty() {
            return Err(ConfigError::NoListenAddress);
        }
        self.seeds.iter().try_for_each(|seed| check_seed(seed))?;
        let intervals = Duration::from_secs(1)..=Duration::from_secs(86_400);
        if !intervals.contains(&self.seeds_interval) {
            return Err(ConfigError::OutOfRange {
                option: "seeds_interval",
                value: format!("{:?}", self.seeds_interval),
                expected: "1 s to 1 day",
            });
        }
        if !(1..=1 << 20).contains(&self.event_capacity) {
            return Err(ConfigError::OutOfRange {
                option: "event_capacity",
                value: self.event_capacity.to_string(),
                expected: "1 to 1048576",
            });
        }
        Ok(ChitchatConfig {
            protocol,
            listen,
            seeds: self.seeds,
            seeds_interval: self.seeds_interval,
            event_capacity: self.event_capacity,
            random_seed: self.random_seed,
            tokio_clock: self.tokio_clock,
            wall_clock_ms: None,
        })
    }
}

fn parse_addrs(option: &'static str, texts: Vec<String>) -> Result<Vec<SocketAddr>, ConfigError> {
    let parse = |text: String| match (text.parse(), NamedZone::parse(&text)) {
        (Ok(addr), _) => Ok(addr),
        (_, Some(zone)) => zone.resolve().ok_or(ConfigError::UnknownZone { option, text }),
        _ => Err(ConfigError::BadAddress { option, text }),
    };
    texts.into_iter().map(parse).collect()
}

pub(crate) fn check_seed(seed: &str) -> Result<(), ConfigError> {
    let bad = |reason| Err(ConfigError::BadSeed { seed: seed.to_owned(), reason });
    if let Ok(addr) = seed.parse::<SocketAddr>() {
        return if addr.port() == 0 {
            bad("port 0 cannot be dialled")
        } else if addr.ip().is_unspecified() {
            bad("an unspecified address cannot be dialled")
        } else {
            Ok(())
        };
    }
    // Do not look the interface up yet: like a DNS name, it may appear later.
    if let Some(zone) = NamedZone::parse(seed) {
        return if zone.port == 0 { bad("port 0 cannot be dialled") } else { Ok(()) };
    }
    if seed.contains('%') && seed.contains("::") {
        return bad(
            "only a link-local address in brackets has a zone, such as [fe80::1%eth0]:7280",
        );
    }
    let Some((host, port)) = seed.rsplit_once(':').filter(|_| !seed.ends_with(']')) else {
        return Err(ConfigError::SeedWithoutPort { seed: seed.to_owned() });
    };
    if host.contains(':') || host.contains('[') {
        return bad("write IPv6 addresses in brackets, such as [2001:db8::7]:7280");
    }
    if host.is_empty() {
        return bad("the host is missing");
    }
    match port.parse::<u16>() {
        Ok(0) => bad("port 0 cannot be dialled"),
        Ok(_) => Ok(()),
        Err(_) => bad("its port is not a number between 1 and 65535"),
    }
}
