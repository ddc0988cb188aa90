//! The builder for a node's configuration.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::{Config, Limits, NodeId};

use crate::system::host::NamedZone;
use crate::types::config::{ChitchatConfig, FailureDetectorConfig};
use crate::types::error::ConfigError;

/// A builder for a node's configuration.
///
/// Create one with [`ChitchatConfig::builder`], and finish it with [`build`](Self::build), which is
/// the only method that can fail.
///
/// Methods that take a list replace the previous list instead of extending it.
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
    warns_of_value_limit: bool,
    wall_clock_ms: Option<u64>,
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
            warns_of_value_limit: true,
            wall_clock_ms: None,
        }
    }

    /// Sets the addresses to listen on. This setting is required.
    ///
    /// Pass IPv4 or IPv6 addresses with ports, as strings or as [`SocketAddr`]. Port 0 picks a free
    /// port, which [`local_addrs`](crate::ChitchatHandle::local_addrs) returns.
    pub fn listen<T: ToString>(mut self, addrs: impl IntoIterator<Item = T>) -> Self {
        self.listen = texts(addrs);
        self
    }

    /// Sets up to 8 addresses that peers use to reach this node.
    ///
    /// Pass strings or [`SocketAddr`]s. This is mainly needed with port forwarding.
    ///
    /// By default, the node advertises its listen addresses. In place of `0.0.0.0` or `[::]`, it
    /// advertises the source address of its route to the cluster or, behind NAT, the address that
    /// peers observe.
    pub fn advertise<T: ToString>(mut self, addrs: impl IntoIterator<Item = T>) -> Self {
        self.advertise = texts(addrs);
        self
    }

    /// Sets the nodes to contact in order to join the cluster.
    ///
    /// Each seed is `host:port`, with a DNS name or an IP address (IPv6 in brackets). Names are
    /// resolved periodically, and all their addresses are used. The list may include this node, so
    /// all nodes can share it.
    ///
    /// Default: none, so the node waits for others to contact it.
    pub fn seeds<T: ToString>(mut self, seeds: impl IntoIterator<Item = T>) -> Self {
        self.seeds = texts(seeds);
        self
    }

    /// Sets the time between DNS lookups of the seeds.
    ///
    /// While a name does not resolve, no other node is alive, or no live node has a seed's address,
    /// lookups start 1 s apart and back off to this interval.
    ///
    /// Default: 30 s. Range: 1 s to 1 day.
    pub fn seeds_interval(mut self, interval: Duration) -> Self {
        self.seeds_interval = interval;
        self
    }

    /// Sets the key-value pairs that the node starts with.
    ///
    /// They are already present when peers first see the node. Default: none.
    pub fn initial_key_values<K: Into<String>, V: Into<String>>(
        mut self,
        key_values: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        self.protocol.initial_key_values =
            key_values.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        self
    }

    /// Sets a gossip interval of 500 ms (the default), for one or several nearby data centres.
    pub fn lan(mut self) -> Self {
        self.protocol.gossip_interval = Config::lan("", "").gossip_interval;
        self
    }

    /// Sets a gossip interval of 1 s, for a cluster that spans distant data centres.
    pub fn wan(mut self) -> Self {
        self.protocol.gossip_interval = Config::wan("", "").gossip_interval;
        self
    }

    /// Sets a gossip interval of 100 ms, for tests and demos on one machine.
    pub fn local(mut self) -> Self {
        self.protocol.gossip_interval = Config::local("", "").gossip_interval;
        self
    }

    /// Lowers the latency of writes, if every node has about 1 Gbit/s in both directions.
    ///
    /// The node then pushes each write at up to 1,000 writes per second in the cluster. Except over
    /// TCP, it sends a write to up to 31 peers itself, instead of through relays. Over QUIC, it keeps
    /// connections to them, and sends large writes without first measuring the link.
    ///
    /// This costs memory and CPU time. On a slower link, or if an uplink suddenly slows down, writes
    /// take several times as long as with the default, and a node can wrongly be marked dead.
    ///
    /// It sets [`push_bytes_per_second`](Self::push_bytes_per_second) to 4 MiB, and can be combined
    /// with [`lan`](Self::lan) or [`wan`](Self::wan).
    ///
    /// ```
    /// # use chitchat::ChitchatConfig;
    /// let builder = ChitchatConfig::builder("prod", "a").wan().fast_network();
    /// ```
    pub fn fast_network(self) -> Self {
        self.push_bytes_per_second(4 << 20)
    }

    /// Sets the time between gossip rounds.
    ///
    /// A shorter interval detects failures and repairs lost pushes sooner, but uses more bandwidth
    /// and CPU time. Nodes normally use the same interval, but may differ by a factor of ten.
    ///
    /// Default: 500 ms. Range: 10 ms to 1 h.
    pub fn gossip_interval(mut self, interval: Duration) -> Self {
        self.protocol.gossip_interval = interval;
        self
    }

    /// Sets the maximum number of live peers to contact in a gossip round.
    ///
    /// A round stops at the first peer that replies with the same state, so nodes in an idle
    /// cluster contact only one. Raise this on lossy networks.
    ///
    /// Default: 3. Range: 1 to 16.
    pub fn fanout(mut self, peers: usize) -> Self {
        self.protocol.fanout = peers;
        self
    }

    /// Sets the redundancy of pushes in a partly connected cluster, or disables them.
    ///
    /// Writes are normally pushed along a tree, to one member of each branch. A node that cannot
    /// reach all branches pushes to this many members of the others.
    ///
    /// With 0, writes spread only through gossip rounds. They then cause no extra messages, but
    /// take a few gossip intervals to reach all nodes.
    ///
    /// Default: 3. Range: 0 to 16.
    pub fn push_fanout(mut self, peers: usize) -> Self {
        self.protocol.push_fanout = peers;
        self
    }

    /// Sets the minimum time between pushes of this node's writes.
    ///
    /// The first write after a pause is pushed immediately. A higher value saves messages, but
    /// slows recovery from lost pushes.
    ///
    /// Default: 20 ms. Range: 1 ms to 1 s.
    pub fn push_delay(mut self, delay: Duration) -> Self {
        self.protocol.push_delay = delay;
        self
    }

    /// Limits how long a fast writer or a busy node holds back changes before pushing them.
    ///
    /// Without a limit, a node under heavy load stops pushing and relies on gossip rounds. At twice
    /// `push_delay` or less, it keeps pushing within its
    /// [byte budget](Self::push_bytes_per_second), at the cost of more traffic.
    ///
    /// Default: unlimited. Minimum: [`push_delay`](Self::push_delay).
    pub fn max_push_delay(mut self, delay: Duration) -> Self {
        self.protocol.max_push_delay = Some(delay);
        self
    }

    /// Sets the bandwidth budget for pushes and the requests that they trigger.
    ///
    /// When the budget runs low, the node only announces changes. Peers then pull them, which adds
    /// a round trip.
    ///
    /// A value above the default declares a [fast network](Self::fast_network). Its benefits and
    /// its risks on slow links grow with the value, up to 4 MiB/s.
    ///
    /// Default: 65,536 bytes per second. Minimum: 1,024.
    pub fn push_bytes_per_second(mut self, bytes: u64) -> Self {
        self.protocol.push_bytes_per_second = bytes;
        self
    }

    /// Applies a [`FailureDetectorConfig`].
    ///
    /// This overwrites [`phi_threshold`](Self::phi_threshold), [`max_interval`](Self::max_interval)
    /// and [`dead_node_grace_period`](Self::dead_node_grace_period).
    pub fn failure_detector(mut self, config: FailureDetectorConfig) -> Self {
        self.protocol.phi_threshold = config.phi_threshold;
        self.protocol.max_interval = config.max_interval;
        self.protocol.dead_node_grace_period = config.dead_node_grace_period;
        self
    }

    /// Sets the suspicion level above which an unresponsive node is marked dead.
    ///
    /// The detection time is proportional to this threshold. Raise it for overloaded nodes or an
    /// unreliable network. [Closed-port detection](Self::detect_closed_ports) does not depend on
    /// it.
    ///
    /// Default: 8. Range: 1 to 1,000.
    pub fn phi_threshold(mut self, phi: f64) -> Self {
        self.protocol.phi_threshold = phi;
        self
    }

    /// Sets the maximum heartbeat interval that the failure detector adapts to.
    ///
    /// Longer gaps between heartbeats are capped at this value.
    ///
    /// Default: 10 s, or 10 gossip intervals if that is longer. Minimum: two gossip intervals.
    pub fn max_interval(mut self, interval: Duration) -> Self {
        self.protocol.max_interval = Some(interval);
        self
    }

    /// Sets how far the timeout can be extended when several nodes go silent together.
    ///
    /// In that case, the network is the likely cause. A single silent node gets no extension, and
    /// the full period applies when a quarter of the cluster is silent. With zero, the loss of many
    /// nodes is detected as quickly as the loss of one, but short network outages cause false
    /// positives.
    ///
    /// Default: 14 gossip intervals. Maximum: half of
    /// [`dead_node_grace_period`](Self::dead_node_grace_period).
    pub fn shared_silence_grace_period(mut self, period: Duration) -> Self {
        self.protocol.shared_silence_grace_period = Some(period);
        self
    }

    /// Sets whether to detect a crashed process by its closed port.
    ///
    /// This usually takes up to four gossip intervals. The host must stay up and refuse requests,
    /// and a node with several peers needs one of them to confirm that. Over UDP and QUIC, it works
    /// only on Linux.
    ///
    /// If disabled, a crash is detected by the heartbeat timeout, so a quick restart is not
    /// reported as a failure. Each node detects failures independently, so use the same setting on
    /// all of them.
    ///
    /// Default: `true`.
    pub fn detect_closed_ports(mut self, detect: bool) -> Self {
        self.protocol.detect_closed_ports = detect;
        self
    }

    /// Sets how long the tombstones of deleted keys are kept.
    ///
    /// A node that was disconnected for longer needs more traffic to catch up, but deleted keys
    /// stay deleted regardless.
    ///
    /// Default: 2 h. Minimum: one gossip interval.
    pub fn marked_for_deletion_grace_period(mut self, period: Duration) -> Self {
        self.protocol.marked_for_deletion_grace_period = period;
        self
    }

    /// Sets how long a dead node is kept after its last heartbeat.
    ///
    /// It is gossiped for the first half of this period. Lower it if node ids are never reused.
    ///
    /// Default: 24 h, or the minimum if that is longer. Minimum: 8 times the expected detection
    /// time.
    pub fn dead_node_grace_period(mut self, period: Duration) -> Self {
        self.protocol.dead_node_grace_period = Some(period);
        self
    }

    /// Sets the node's generation, which should increase with every restart.
    ///
    /// Use a persistent counter, or a Unix timestamp in seconds, milliseconds, microseconds or
    /// nanoseconds. A running node may raise its generation; see [`ChitchatId`](crate::ChitchatId).
    ///
    /// Default: the Unix time at startup, in milliseconds.
    pub fn generation_id(mut self, generation_id: u64) -> Self {
        self.protocol.generation_id = Some(generation_id);
        self
    }

    /// Sets whether to reject generations that are more than a day ahead of the wall clock.
    ///
    /// No later restart could supersede such a generation. The check accepts small counters, and
    /// infers the unit of a Unix timestamp from its magnitude. If your generations are large
    /// numbers of another kind, disable it on every node.
    ///
    /// Default: `true`.
    pub fn reject_future_generations(mut self, reject: bool) -> Self {
        self.protocol.reject_future_generations = reject;
        self
    }

    /// Sets the limits on the number of members, the size of states, and buffers.
    ///
    /// Use the same limits on all nodes. Default: [`Limits::default`].
    pub fn limits(mut self, limits: Limits) -> Self {
        self.protocol.limits = limits;
        self
    }

    /// Sets how many [events](crate::ChitchatHandle::events) are buffered for slow readers.
    ///
    /// A reader that falls further behind receives [`Lagged`](crate::Lagged). All readers share one
    /// buffer. Each event takes about 100 bytes, and keeps its value in memory even if the key has
    /// changed since.
    ///
    /// Default: 4,096. Range: 1 to 1,048,576.
    pub fn event_capacity(mut self, events: usize) -> Self {
        self.event_capacity = events;
        self
    }

    /// Seeds the node's random number generator, for reproducible tests.
    ///
    /// Never use this in production, because peers could predict the node's nonces. By default, the
    /// seed comes from the operating system.
    pub fn random_seed(mut self, seed: u64) -> Self {
        #[cfg(feature = "__test-hooks")]
        let seed = chitchat_transport::__internal::salted(seed);

        self.random_seed = Some(seed);
        self
    }

    /// Uses tokio's clock instead of the system's, so that tests can pause time.
    ///
    /// Use this with `#[tokio::test(start_paused = true)]`. Otherwise the node follows real time, so
    /// it marks no peer dead and expires no key, and it logs a warning at startup.
    ///
    /// It is unsuitable for production, because tokio's clock may stop while the machine is
    /// suspended.
    pub fn tokio_clock(mut self) -> Self {
        self.tokio_clock = true;
        self
    }

    /// Validates the settings and returns the configuration.
    ///
    /// Checks that depend on the network or the transport are left to [`spawn`](crate::spawn).
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] that names the invalid setting.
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

        let intervals = Duration::from_secs(1)..=Duration::from_hours(24);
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
            warns_of_value_limit: self.warns_of_value_limit,
            wall_clock_ms: self.wall_clock_ms,
        })
    }
}

/// Disables the warning that `max_value_len` cannot be reached.
///
/// `chitchat-compat` raises that limit on purpose, so that only the transport's applies.
pub fn without_value_limit_warning(builder: ChitchatConfigBuilder) -> ChitchatConfigBuilder {
    ChitchatConfigBuilder { warns_of_value_limit: false, ..builder }
}

/// Replaces the host's wall clock with one that reads this Unix time at startup.
#[cfg(feature = "__test-hooks")]
pub fn with_wall_clock_ms(builder: ChitchatConfigBuilder, start_ms: u64) -> ChitchatConfigBuilder {
    ChitchatConfigBuilder { wall_clock_ms: Some(start_ms), ..builder }
}

/// Parses socket addresses, including those with a named zone. `option` names the setting in
/// errors.
fn parse_addrs(option: &'static str, texts: Vec<String>) -> Result<Vec<SocketAddr>, ConfigError> {
    let parse = |text: String| match (text.parse(), NamedZone::parse(&text)) {
        (Ok(addr), _) => Ok(addr),
        (_, Some(zone)) => zone.resolve().ok_or(ConfigError::UnknownZone { option, text }),
        _ => Err(ConfigError::BadAddress { option, text }),
    };
    texts.into_iter().map(parse).collect()
}

/// Checks that a seed is a `host:port` that can be dialled, without resolving it.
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

    let (host, port) = match seed.rsplit_once(':') {
        // In `[::1]`, the last colon belongs to the address.
        Some(parts) if !seed.ends_with(']') => parts,
        _ => return Err(ConfigError::SeedWithoutPort { seed: seed.to_owned() }),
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
