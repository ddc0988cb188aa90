//! The validated configuration of a node.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::builder::ChitchatConfigBuilder;

/// The failure detector's settings, grouped so that they can be passed around or deserialized.
///
/// ```
/// use chitchat::{ChitchatConfig, FailureDetectorConfig};
///
/// fn configure(detector: FailureDetectorConfig) -> Result<ChitchatConfig, chitchat::ConfigError> {
///     ChitchatConfig::builder("prod", "node-1")
///         .listen(["0.0.0.0:7280"])
///         .failure_detector(detector)
///         .build()
/// }
///
/// let config = configure(FailureDetectorConfig { phi_threshold: 12.0, ..Default::default() })?;
/// assert_eq!(config.protocol().phi_threshold, 12.0);
/// # Ok::<(), chitchat::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureDetectorConfig {
    /// See [`ChitchatConfigBuilder::phi_threshold`].
    pub phi_threshold: f64,
    /// See [`ChitchatConfigBuilder::max_interval`]; `None` for the default.
    pub max_interval: Option<Duration>,
    /// See [`ChitchatConfigBuilder::dead_node_grace_period`]; `None` for the default.
    pub dead_node_grace_period: Option<Duration>,
}

impl Default for FailureDetectorConfig {
    fn default() -> Self {
        let defaults = chitchat_protocol::Config::new("", "");
        Self {
            phi_threshold: defaults.phi_threshold,
            max_interval: defaults.max_interval,
            dead_node_grace_period: defaults.dead_node_grace_period,
        }
    }
}

/// The validated configuration of a node. Create it with [`ChitchatConfig::builder`].
#[derive(Clone, Debug)]
pub struct ChitchatConfig {
    pub(crate) protocol: chitchat_protocol::Config,
    pub(crate) listen: Vec<SocketAddr>,
    pub(crate) seeds: Vec<String>,
    pub(crate) seeds_interval: Duration,
    pub(crate) event_capacity: usize,
    pub(crate) random_seed: Option<u64>,
    pub(crate) tokio_clock: bool,
    /// Whether to log a warning at startup if `max_value_len` cannot be reached.
    pub(crate) warns_of_value_limit: bool,
    /// A simulated Unix time at startup in milliseconds, or `None` to use the host's wall clock.
    pub(crate) wall_clock_ms: Option<u64>,
}

impl ChitchatConfig {
    /// Creates a builder for the given cluster id and node id.
    ///
    /// - `cluster_id` names the cluster, in 1 to 255 bytes. Nodes of other clusters are rejected.
    /// - `node_id` names this node, in 1 to 255 bytes. It must be unique in the cluster, and should
    ///   stay the same across restarts.
    ///
    /// ```
    /// use chitchat::ChitchatConfig;
    ///
    /// let config = ChitchatConfig::builder("prod-cluster", "indexer-1")
    ///     .listen(["0.0.0.0:7280", "[::]:7280"])
    ///     .seeds(["seed-1.example.org:7280", "seed-2.example.org:7280"])
    ///     .initial_key_values([("role", "indexer")])
    ///     .build()?;
    /// assert_eq!(config.listen_addrs().len(), 2);
    /// # Ok::<(), chitchat::ConfigError>(())
    /// ```
    pub fn builder(
        cluster_id: impl Into<String>,
        node_id: impl Into<String>,
    ) -> ChitchatConfigBuilder {
        ChitchatConfigBuilder::new(cluster_id.into(), node_id.into())
    }

    /// Returns the cluster id.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.protocol.cluster_id
    }

    /// Returns the node id.
    #[must_use]
    pub fn node_id(&self) -> &str {
        &self.protocol.node_id
    }

    /// Returns the addresses to listen on.
    #[must_use]
    pub fn listen_addrs(&self) -> &[SocketAddr] {
        &self.listen
    }

    /// Returns the seeds, as `host:port`.
    #[must_use]
    pub fn seeds(&self) -> &[String] {
        &self.seeds
    }

    /// Returns the protocol's settings, such as intervals, grace periods and limits.
    #[must_use]
    pub fn protocol(&self) -> &chitchat_protocol::Config {
        &self.protocol
    }
}
