//! The 0.13 configuration, and its translation into the native one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use chitchat::__internal::{ID_KEY, without_value_limit_warning};
use chitchat::{ChitchatConfigBuilder, ConfigError, Limits, protocol};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{ChitchatId, NodeState};

/// The type of [`ChitchatConfig::catchup_callback`].
pub type CatchupCallback = Box<dyn Fn() + Send>;

pub(crate) type Predicate = Box<dyn Fn(&NodeState) -> bool + Send>;

/// The settings of a node. A time or threshold outside the range that the library supports is
/// replaced by the nearest one within it, with a warning.
pub struct ChitchatConfig {
    /// This run of this node.
    pub chitchat_id: ChitchatId,
    /// Nodes gossip only within one cluster id. 1 to 255 bytes.
    pub cluster_id: String,
    /// Time between two rounds of gossip.
    pub gossip_interval: Duration,
    /// Where to listen. `[::]` stands for both address families.
    pub listen_addr: SocketAddr,
    /// Where to find the cluster, each as `host:port`. Others are skipped with a warning.
    pub seed_nodes: Vec<String>,
    /// When a node is marked dead, and when it is removed.
    pub failure_detector_config: FailureDetectorConfig,
    /// How long tombstones are kept, and how long keys with a time to live last.
    pub marked_for_deletion_grace_period: Duration,
    /// **Never called**: a node catches up by itself. A callback is dropped with a warning.
    pub catchup_callback: Option<Box<dyn Fn() + Send>>,
    /// The watchers of live nodes show only nodes for which this is true.
    pub extra_liveness_predicate: Option<Predicate>,
    /// Used only by the old node of a bridge. Other nodes negotiate their format.
    pub protocol_version: ProtocolVersion,
}

/// The settings of the failure detector.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FailureDetectorConfig {
    /// The time until a silent node is marked dead is proportional to this. Default: 8.
    pub phi_threshold: f64,
    /// Used only by the old node of a bridge. Default: 1,000.
    pub sampling_window_size: usize,
    /// The longest time between two heartbeats that the detector learns; longer ones count as this.
    /// Default: 10 s.
    pub max_interval: Duration,
    /// Used only by the old node of a bridge. Default: 5 s.
    pub initial_interval: Duration,
    /// How long a dead node is kept. Default: 24 h.
    pub dead_node_grace_period: Duration,
}

impl FailureDetectorConfig {
    /// The settings from all their fields.
    pub fn new(
        phi_threshold: f64,
        sampling_window_size: usize,
        max_interval: Duration,
        initial_interval: Duration,
        dead_node_grace_period: Duration,
    ) -> Self {
        FailureDetectorConfig {
            phi_threshold,
            sampling_window_size,
            max_interval,
            initial_interval,
            dead_node_grace_period,
        }
    }
}

impl Default for FailureDetectorConfig {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        FailureDetectorConfig::new(8.0, 1_000, seconds(10), seconds(5), seconds(86_400))
    }
}

/// A wire format of 0.13.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum ProtocolVersion {
    /// With plain digests.
    V0,
    /// With compressed digests.
    V1,
}

impl ProtocolVersion {
    /// The version with this number, if there is one.
    pub fn from_code(code: u8) -> Option<Self> {
        [Self::V0, Self::V1].get(usize::from(code)).copied()
    }

    /// The number of this version.
    pub fn to_code(self) -> u8 {
        self as u8
    }
}

/// Where a node gossips.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    pub(crate) listen: SocketAddr,
    pub(crate) advertise: SocketAddr,
    pub(crate) seeds: Vec<String>,
}

/// A [`ChitchatConfig`] without its callbacks, plus the initial key-values.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) id: ChitchatId,
    pub(crate) cluster_id: String,
    pub(crate) gossip_interval: Duration,
    pub(crate) addresses: Addresses,
    pub(crate) detector: FailureDetectorConfig,
    pub(crate) grace_period: Duration,
    #[cfg(feature = "bridge")]
    pub(crate) protocol_version: ProtocolVersion,
    pub(crate) key_values: Vec<(String, String)>,
}

impl ChitchatConfig {
    pub(crate) fn split(self, key_values: Vec<(String, String)>) -> (Settings, Option<Predicate>) {
        if self.catchup_callback.is_some() {
            warn!("catchup_callback is never called, because nodes catch up by themselves");
        }
        let advertise = self.chitchat_id.gossip_advertise_addr;
        let settings = Settings {
            id: self.chitchat_id,
            cluster_id: self.cluster_id,
            gossip_interval: self.gossip_interval,
            addresses: Addresses { listen: self.listen_addr, advertise, seeds: self.seed_nodes },
            detector: self.failure_detector_config,
            grace_period: self.marked_for_deletion_grace_period,
            #[cfg(feature = "bridge")]
            protocol_version: self.protocol_version,
            key_values,
        };
        (settings, self.extra_liveness_predicate)
    }
}

impl Settings {
    /// Returns the native configuration. It accepts what 0.13 accepts, as far as that is possible.
    pub(crate) fn native(&self) -> ChitchatConfigBuilder {
        let Addresses { listen, advertise, seeds } = &self.addresses;

        // 0.13 serves both families with one socket on `[::]`. The library needs a socket for each.
        let both_families = listen.ip() == Ipv6Addr::UNSPECIFIED;
        let ipv4 =
            both_families.then_some(SocketAddr::from((Ipv4Addr::UNSPECIFIED, listen.port())));
        let can_be_dialled = !advertise.ip().is_unspecified() && advertise.port() != 0;
        let id = (ID_KEY.to_owned(), self.id.announcement());
        let intervals = protocol::Config::MIN_INTERVAL..=protocol::Config::MAX_INTERVAL;

        let builder = chitchat::ChitchatConfig::builder(&self.cluster_id, &*self.id.node_id);
        let builder = without_value_limit_warning(builder)
            .generation_id(self.id.generation_id)
            .reject_future_generations(false)
            .detect_closed_ports(false)
            .listen([*listen].into_iter().chain(ipv4))
            .advertise(can_be_dialled.then_some(advertise))
            .seeds(seeds.iter().filter_map(|seed| usable_seed(seed)))
            .gossip_interval(clamped("gossip_interval", self.gossip_interval, intervals))
            .phi_threshold(clamped("phi_threshold", self.detector.phi_threshold, 1.0..=1_000.0))
            .max_interval(self.detector.max_interval)
            .dead_node_grace_period(self.detector.dead_node_grace_period)
            .marked_for_deletion_grace_period(self.grace_period)
            .limits(limits());

        raise_short_times(builder).initial_key_values(self.key_values.iter().cloned().chain([id]))
    }
}

/// Raises the limits on a node's state as far as possible. 0.13 has no limits, so its `set` has no
/// way to report that one is exceeded.
fn limits() -> Limits {
    let mut limits = Limits::default();
    limits.max_key_len = 32 << 10;
    limits.max_value_len = limits.max_decompressed_len;
    limits.max_keys_per_node = usize::MAX >> 2;
    limits.max_bytes_per_node = usize::MAX >> 1;
    limits
}

fn clamped<T: PartialOrd + std::fmt::Debug>(
    setting: &str,
    value: T,
    range: RangeInclusive<T>,
) -> T {
    let (min, max) = range.into_inner();
    let used = match value {
        _ if value < min => min,
        _ if value > max => max,
        _ => return value,
    };
    warn!(configured = ?value, ?used, "{setting} is out of range");
    used
}

/// Raises each time that is too short to its minimum, with a warning. The minimum depends on other
/// settings, so it is read from the library's validation error.
fn raise_short_times(mut builder: ChitchatConfigBuilder) -> ChitchatConfigBuilder {
    use protocol::ConfigError::TooShort;
    while let Err(ConfigError::Protocol(TooShort { field, value, needed, .. })) =
        builder.clone().build()
    {
        builder = match field {
            "max_interval" => builder.max_interval(needed),
            "dead_node_grace_period" => builder.dead_node_grace_period(needed),
            "marked_for_deletion_grace_period" => builder.marked_for_deletion_grace_period(needed),
            _ => break,
        };
        warn!(configured = ?value, used = ?needed, "{field} is too short");
    }
    builder
}

/// Converts a seed for the library. Skips a malformed one with a warning, because 0.13 starts in
/// spite of it.
fn usable_seed(seed: &str) -> Option<String> {
    let seed = match seed.parse::<SocketAddr>() {
        // 0.13 accepts `0.0.0.0` and `[::]` as seeds, and the kernel delivers to localhost.
        Ok(addr) if addr.ip().is_unspecified() => {
            let ip: IpAddr = if addr.is_ipv4() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                Ipv6Addr::LOCALHOST.into()
            };
            SocketAddr::new(ip, addr.port()).to_string()
        }
        _ => seed.to_owned(),
    };

    let test_config =
        chitchat::ChitchatConfig::builder("c", "n").listen(["0.0.0.0:0"]).seeds([&seed]);
    if let Err(error) = test_config.build() {
        warn!(%error, "seed skipped");
        return None;
    }
    Some(seed)
}
