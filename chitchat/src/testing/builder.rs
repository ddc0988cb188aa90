//! The builder for test clusters.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use chitchat_transport::memory::{Conditions, MemoryNetwork, MemoryTransport};
use tokio::time::{Instant, sleep_until};

use super::cluster::Cluster;
use super::node::TestNode;
use super::runtime::require_virtual_time;
use crate::types::builder::ChitchatConfigBuilder;
use crate::types::config::ChitchatConfig;

/// The wall clock at the start of a cluster, in milliseconds since 1970: a day in 2027.
const START_MS: u64 = 1_800_000_000_000;
/// Number of seed nodes.
const SEED_NODES: usize = 3;
const PORT: u16 = 7280;
/// With more nodes, a test takes minutes.
const MAX_NODES: usize = 1_000;

type Configure = dyn Fn(usize, ChitchatConfigBuilder) -> ChitchatConfigBuilder;
type ConfigureTransport = dyn Fn(usize, MemoryTransport) -> MemoryTransport;

/// A builder for a simulated [`Cluster`].
///
/// Start it with [`start`](Self::start) or [`start_with`](Self::start_with).
///
/// ```
/// use std::time::Duration;
/// use chitchat::testing::{ClusterBuilder, for_each_seed};
/// use chitchat::transport::memory::Conditions;
///
/// for_each_seed(2, async |seed| {
///     let latency = Duration::from_millis(1)..=Duration::from_millis(10);
///     let mut cluster = ClusterBuilder::new(seed, 5)
///         .configure(|index, node| {
///             node.local().initial_key_values([("zone", format!("zone-{}", index % 2))])
///         })
///         .conditions(Conditions::default().with_latency(latency).with_loss(0.1))
///         .deadline(Duration::from_secs(20))
///         .start()
///         .await;
///     cluster.until_converged().await;
/// });
/// ```
#[must_use = "a builder does nothing until `start` is called"]
pub struct ClusterBuilder {
    pub(super) seed: u64,
    pub(super) nodes: usize,
    pub(super) deadline: Duration,
    pub(super) pace: Duration,
    pub(super) conditions: Conditions,
    configure: Box<Configure>,
    configure_transport: Box<ConfigureTransport>,
    clock_skew_ms: Box<dyn Fn(usize) -> i64>,
}

impl ClusterBuilder {
    /// Creates a builder for `nodes` nodes, named `node-0`, `node-1` and so on.
    ///
    /// `seed` determines everything random: when the nodes start, which peers they choose, and what
    /// the network does.
    ///
    /// Each node has its own address. The first three are the seed nodes, through which all join.
    ///
    /// # Panics
    ///
    /// Panics unless `nodes` is between 1 and 1,000.
    #[track_caller]
    pub fn new(seed: u64, nodes: usize) -> Self {
        assert!(
            (1..=MAX_NODES).contains(&nodes),
            "a test cluster has 1 to {MAX_NODES} nodes, not {nodes}"
        );
        Self {
            seed,
            nodes,
            deadline: Duration::from_mins(2),
            pace: Duration::from_millis(10),
            conditions: default_conditions(),
            configure: Box::new(|_, builder| builder),
            configure_transport: Box::new(|_, transport| transport),
            clock_skew_ms: Box::new(|_| 0),
        }
    }

    /// Changes the configuration of each node.
    ///
    /// The closure receives the node's number, and is called again at every restart. Default: that
    /// of [`ChitchatConfig::builder`].
    ///
    /// The cluster sets addresses, clock, randomness and generation, so these cannot be configured.
    pub fn configure(
        mut self,
        configure: impl Fn(usize, ChitchatConfigBuilder) -> ChitchatConfigBuilder + 'static,
    ) -> Self {
        self.configure = Box::new(configure);
        self
    }

    /// Changes the transport of each node, such as its message and queue sizes.
    ///
    /// Default: the limits of UDP. [`MemoryTransport::with_connections`] makes it behave like TCP
    /// and QUIC. For loss and latency, see [`Conditions`].
    pub fn transport(
        mut self,
        configure_transport: impl Fn(usize, MemoryTransport) -> MemoryTransport + 'static,
    ) -> Self {
        self.configure_transport = Box::new(configure_transport);
        self
    }

    /// Skews the nodes' wall clocks.
    ///
    /// The closure receives a node's number when it starts, and returns the milliseconds by which
    /// its clock is ahead, or behind if negative. Default: 0.
    ///
    /// The wall clock determines generations, and the order of concurrent broadcasts.
    pub fn clock_skew_ms(mut self, skew: impl Fn(usize) -> i64 + 'static) -> Self {
        self.clock_skew_ms = Box::new(skew);
        self
    }

    /// Sets latency, loss and other network conditions.
    ///
    /// Default: a latency of 1 to 10 ms, without loss or duplicates. Messages can overtake each
    /// other within that range. [`Cluster::set_conditions`] changes them later.
    ///
    /// This replaces all conditions, and [`Conditions::default`] has no latency. To add only loss,
    /// set the latency too, as in the [example](ClusterBuilder).
    pub fn conditions(mut self, conditions: Conditions) -> Self {
        self.conditions = conditions;
        self
    }

    /// Sets the timeout of the `until` methods, in virtual time. Default: 120 s.
    ///
    /// Each wait adds the
    /// [`shared_silence_grace_period`](ChitchatConfigBuilder::shared_silence_grace_period) of node
    /// 0, because a partition is detected that much later than a crash. [`Cluster::until_within`]
    /// does not add it.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Sets how often to check conditions and [invariants](Cluster::always), in virtual time.
    ///
    /// Default: 10 ms; at least 1 ms, the resolution of tokio's timers.
    pub fn pace(mut self, pace: Duration) -> Self {
        self.pace = pace.max(Duration::from_millis(1));
        self
    }

    /// Starts the cluster without an application. See [`start_with`](Self::start_with).
    ///
    /// # Panics
    ///
    /// Panics like [`start_with`](Self::start_with).
    #[track_caller]
    pub fn start(self) -> impl Future<Output = Cluster> {
        self.start_with(|_| ())
    }

    /// Starts the cluster, and runs your application on each node.
    ///
    /// `application` is called whenever a node starts or restarts, and should start its tasks with
    /// [`TestNode::spawn`]. Its return value is available through [`Cluster::app`] until the node
    /// stops.
    ///
    /// The nodes start at random times within one gossip interval. This does not wait until they
    /// have discovered each other; see [`until_converged`](Cluster::until_converged).
    ///
    /// # Panics
    ///
    /// Panics if the tokio runtime is not single-threaded with paused time, if a node's
    /// configuration is invalid, or if its transport does not start.
    #[track_caller]
    pub fn start_with<A>(
        mut self,
        application: impl Fn(&TestNode) -> A + 'static,
    ) -> impl Future<Output = Cluster<A>> {
        require_virtual_time();
        let nodes = self.nodes;
        let first = self.config(0, 0, 1, Duration::ZERO).protocol;
        let interval = first.gossip_interval;
        self.deadline = self.deadline.saturating_add(first.shared_silence_grace_period());

        // Stagger the starts, so that the nodes' gossip rounds are not aligned.
        let offset = |index: usize| {
            let nanos = mix(self.seed, index as u64, u64::MAX) % interval.as_nanos().max(1) as u64;
            (Duration::from_nanos(nanos), index)
        };
        let mut starts: Vec<_> = (0..nodes).map(offset).collect();
        starts.sort();

        for index in 0..nodes {
            // Validate each configuration here, so that a panic points to the caller.
            self.config(index, 0, 1, Duration::ZERO);
        }

        async move {
            let network = MemoryNetwork::new(mix(self.seed, u64::MAX, u64::MAX));
            network.set_conditions(self.conditions.clone());
            let mut cluster = Cluster::new(self, network, interval, Box::new(application));

            let begin = Instant::now();
            for (offset, index) in starts {
                sleep_until(begin + offset).await;
                cluster.launch(index, None).await;
            }
            cluster
        }
    }

    /// Returns the configuration of node `index` after `run` restarts, `elapsed` into the test.
    #[track_caller]
    pub(super) fn config(
        &self,
        index: usize,
        run: u64,
        generation: u64,
        elapsed: Duration,
    ) -> ChitchatConfig {
        let seeds = (0..self.nodes.min(SEED_NODES)).map(addr_of);
        let builder = ChitchatConfig::builder("test-cluster", node_id(index)).seeds(seeds);
        let builder = (self.configure)(index, builder)
            .listen([addr_of(index)])
            .advertise([addr_of(index)])
            .generation_id(generation)
            .random_seed(mix(self.seed, index as u64, run))
            .tokio_clock();

        let config = builder
            .build()
            .unwrap_or_else(|error| panic!("invalid configuration of {}: {error}", node_id(index)));
        ChitchatConfig { wall_clock_ms: Some(self.wall_clock_ms(index, elapsed)), ..config }
    }

    /// Returns a node's wall clock at the time `elapsed` after the start of the cluster.
    pub(super) fn wall_clock_ms(&self, index: usize, elapsed: Duration) -> u64 {
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        START_MS.saturating_add(elapsed_ms).saturating_add_signed((self.clock_skew_ms)(index))
    }

    pub(super) fn transport_of(&self, index: usize, network: &MemoryNetwork) -> MemoryTransport {
        (self.configure_transport)(index, network.transport())
    }
}

/// Returns the conditions of a healthy local network, whose jitter still reorders messages.
fn default_conditions() -> Conditions {
    Conditions::default().with_latency(Duration::from_millis(1)..=Duration::from_millis(10))
}

pub(super) fn node_id(index: usize) -> String {
    format!("node-{index}")
}

/// Returns a node's address, counting up from 10.0.0.1.
pub(super) fn addr_of(index: usize) -> SocketAddr {
    let host = u32::try_from(index).unwrap_or(u32::MAX).saturating_add(1);
    let [_, high, middle, low] = host.to_be_bytes();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, high, middle, low)), PORT)
}

/// Derives a seed from three numbers with SplitMix64 (Steele, Lea, Flood 2014).
pub(super) fn mix(seed: u64, a: u64, b: u64) -> u64 {
    #[cfg(feature = "__test-hooks")]
    let seed = chitchat_transport::__internal::salted(seed);

    [seed, a, b].into_iter().fold(0, |state: u64, number| {
        let z = (state ^ number).wrapping_add(0x9E37_79B9_7F4A_7C15);
        let z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    })
}
