//! Configuration of the protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::certificate::CertificateInfo;
use crate::error::ConfigError;
use crate::exceeded::SizeSetting;
use crate::id::{NodeId, is_from_the_future};
use crate::limits::{Limits, LinkLimits, MAX_KEY_LEN, MAX_PACKED_LEN};
use crate::liveness;
use crate::log::{MAX_ADDRS, MAX_VERSION, OwnLimits, OwnLog};
use crate::time::Timestamp;
use crate::tuning::{DEFAULT_PUSH_RATE, Headroom, Intervals};
use crate::wire::{MAX_CREDENTIAL_LEN, VersionRange, single_entry_overhead};

/// The default of `shared_silence_grace_period`. It covers an outage of ten intervals, and the time
/// that connections take to recover from it.
const SHARED_SILENCE: Intervals = Intervals(14);

/// The settings of the protocol's state machine.
///
/// Create one with [`Config::new`] or a preset, and change fields as needed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// Nodes gossip only with nodes of the same cluster id. 1 to 255 bytes. No default.
    pub cluster_id: Arc<str>,
    /// Name of this node, stable over restarts, unique in the cluster. No default.
    pub node_id: NodeId,
    /// Generation of this run, which must grow from run to run.
    ///
    /// `None`, the default, takes the wall clock in milliseconds at the start. See also
    /// [`Config::reject_future_generations`].
    pub generation_id: Option<u64>,
    /// Wall clock at the start, in milliseconds since 1970.
    ///
    /// Default: 0, unknown. Used for the default generation, to reject generations that lie in the
    /// future, and for the time since which a node has its status.
    pub wall_clock_ms: u64,
    /// Whether to reject generations that are more than a day ahead of the wall clock.
    ///
    /// No later restart could supersede them. Default: `true`.
    ///
    /// A generation may be a time since 1970 in seconds, milliseconds, microseconds or nanoseconds,
    /// or a small counter. Its magnitude tells the unit. If yours are large numbers of another
    /// kind, switch this off on every node.
    pub reject_future_generations: bool,
    /// Addresses at which peers reach this node: 0 to 8, IPv4, IPv6 or both.
    ///
    /// If empty, they are derived from `bound_addrs`, the host's routes, and what peers observe.
    pub advertise_addrs: Vec<SocketAddr>,
    /// Addresses that the transport is bound to.
    pub bound_addrs: Vec<SocketAddr>,
    /// The seeds as configured, for the snapshot.
    ///
    /// Set their addresses with [`Node::set_seed_addrs`](crate::Node::set_seed_addrs).
    pub seeds: Vec<String>,
    /// Time between two rounds of gossip (`T`).
    ///
    /// Default: 500 ms; 10 ms to 1 h. A shorter interval detects failures and repairs lost pushes
    /// sooner, but causes more traffic.
    pub gossip_interval: Duration,
    /// Maximum number of live peers to contact in a gossip round.
    ///
    /// Default: 3; 1 to 16. A round ends with the first peer that replies and has the same state,
    /// so an idle cluster uses one.
    pub fanout: usize,
    /// The redundancy of pushes in a partly connected cluster.
    ///
    /// Changes are pushed along a tree, to one member of each branch (docs/internals/algorithm.md,
    /// rules N1 to N4). A node that cannot reach all branches pushes to this many members of the
    /// others. Default: 3; 0 to 16. With 0 the node neither pushes nor reacts to pushes with
    /// requests, and changes spread by rounds only.
    pub push_fanout: usize,
    /// Minimum time between pushes of this node's writes. Default: 20 ms; 1 ms to 1 s.
    pub push_delay: Duration,
    /// Maximum time for which a fast writer or a busy node holds back changes.
    ///
    /// With `None`, the default, a node under heavy load relies on gossip rounds. The minimum is
    /// `push_delay`. At twice that or less, the node keeps pushing under any load.
    pub max_push_delay: Option<Duration>,
    /// Traffic budget for pushes and the requests that follow from them, in bytes per second.
    ///
    /// When it runs low, changes are only offered, and their recipients pull them. Above the
    /// default, it declares a fast network: the node pushes at higher write rates, to more peers
    /// directly, and sends more of a large write before it is confirmed (docs/internals/algorithm.md,
    /// rules N7 and N8). On a slower link, writes then take longer, and can cause false positives.
    /// Default: 65,536; at least 1,024.
    pub push_bytes_per_second: u64,
    /// A node is marked dead when its phi exceeds this.
    ///
    /// Default: 8, which tolerates three intervals more than the usual time between heartbeats.
    /// Detection time is proportional to it.
    pub phi_threshold: f64,
    /// Maximum heartbeat interval that the failure detector adapts to.
    ///
    /// `None`, the default: 10 s, or 10 gossip intervals if that is longer. At least two gossip
    /// intervals.
    pub max_interval: Option<Duration>,
    /// Maximum extension of the timeout when several members go silent together.
    ///
    /// A single silent member gets no extension, and the full period applies when a quarter of the
    /// cluster is silent. `None`, the default, means 14 gossip intervals. The maximum is half of
    /// [`dead_node_grace_period`](Config#structfield.dead_node_grace_period).
    pub shared_silence_grace_period: Option<Duration>,
    /// Whether to detect a crashed process by its closed port. Default: `true`.
    ///
    /// If disabled, this node waits for the heartbeat timeout, and does not report a quick restart
    /// as a failure.
    pub detect_closed_ports: bool,
    /// How long tombstones are kept. Default: 2 h.
    ///
    /// A node that was disconnected for longer needs more traffic to catch up, but deleted keys
    /// stay deleted regardless.
    pub marked_for_deletion_grace_period: Duration,
    /// How long a dead node is kept, counted from its last heartbeat.
    ///
    /// It is gossiped for half of that time. At least 8 times the [detection
    /// time](Config::expected_detection_time). `None`, the default: 24 h, or that minimum if it is
    /// longer.
    pub dead_node_grace_period: Option<Duration>,
    /// Key-values that the node starts with. Peers see the node with all of them or not at all.
    pub initial_key_values: Vec<(String, String)>,
    /// What the node announces about its certificate.
    ///
    /// Default: `None`. See [`Node::set_certificate`](crate::Node::set_certificate).
    pub certificate: Option<CertificateInfo>,
    /// Limits on the resources that the node uses.
    pub limits: Limits,
    /// Wire versions that the node reads and writes: all that the build supports, except in tests.
    pub(crate) wire_versions: VersionRange,
    /// A mask for the hashes in digests. It has all bits set, except in tests of collisions.
    pub(crate) digest_hash_mask: u64,
}

impl Config {
    /// The minimum gossip interval.
    pub const MIN_INTERVAL: Duration = Duration::from_millis(10);
    /// The maximum gossip interval.
    pub const MAX_INTERVAL: Duration = Duration::from_hours(1);

    /// Creates the default configuration, which suits one data centre or several nearby ones.
    pub fn new(cluster_id: impl Into<Arc<str>>, node_id: impl Into<NodeId>) -> Config {
        Config {
            cluster_id: cluster_id.into(),
            node_id: node_id.into(),
            generation_id: None,
            wall_clock_ms: 0,
            reject_future_generations: true,
            advertise_addrs: Vec::new(),
            bound_addrs: Vec::new(),
            seeds: Vec::new(),
            gossip_interval: Duration::from_millis(500),
            fanout: 3,
            push_fanout: 3,
            push_delay: Duration::from_millis(20),
            max_push_delay: None,
            push_bytes_per_second: DEFAULT_PUSH_RATE,
            phi_threshold: 8.0,
            max_interval: None,
            shared_silence_grace_period: None,
            detect_closed_ports: true,
            marked_for_deletion_grace_period: Duration::from_hours(2),
            dead_node_grace_period: None,
            initial_key_values: Vec::new(),
            certificate: None,
            limits: Limits::default(),
            wire_versions: VersionRange::BUILD,
            digest_hash_mask: u64::MAX,
        }
    }

    /// Creates the preset for one data centre, which equals the defaults.
    pub fn lan(cluster_id: impl Into<Arc<str>>, node_id: impl Into<NodeId>) -> Config {
        Config::new(cluster_id, node_id)
    }

    /// Creates the preset for several data centres, with a gossip interval of 1 s.
    pub fn wan(cluster_id: impl Into<Arc<str>>, node_id: impl Into<NodeId>) -> Config {
        let gossip_interval = Duration::from_secs(1);
        Config { gossip_interval, ..Config::new(cluster_id, node_id) }
    }

    /// Creates the preset for tests and demos on one machine, with a gossip interval of 100 ms.
    pub fn local(cluster_id: impl Into<Arc<str>>, node_id: impl Into<NodeId>) -> Config {
        let gossip_interval = Duration::from_millis(100);
        Config { gossip_interval, ..Config::new(cluster_id, node_id) }
    }

    /// Returns the time needed to detect a single unresponsive node on a stable network.
    pub fn expected_detection_time(&self) -> Duration {
        liveness::steady_timeout(self.gossip_interval, self.phi_threshold)
    }

    /// Returns the configured [maximum interval](Config#structfield.max_interval), or its default.
    pub fn max_interval(&self) -> Duration {
        let default = || Duration::from_secs(10).max(self.gossip_interval * 10);
        self.max_interval.unwrap_or_else(default)
    }

    /// Returns the configured [extra time](Config#structfield.shared_silence_grace_period), or its
    /// default.
    pub fn shared_silence_grace_period(&self) -> Duration {
        self.shared_silence_grace_period.unwrap_or(SHARED_SILENCE.of(self.gossip_interval))
    }

    /// Returns the configured [grace period](Config#structfield.dead_node_grace_period), or its
    /// default.
    pub fn dead_node_grace_period(&self) -> Duration {
        let default = || Duration::from_hours(24).max(self.min_dead_node_grace_period());
        self.dead_node_grace_period.unwrap_or_else(default)
    }

    /// Returns the maximum age of an acceptable heartbeat, which is half of the grace period.
    ///
    /// A node that is silent for longer is no longer gossiped (rule L6).
    pub(crate) fn max_heartbeat_age(&self) -> Duration {
        self.dead_node_grace_period() / 2
    }

    pub(crate) fn headroom(&self) -> Headroom {
        Headroom::of(self.push_bytes_per_second)
    }

    /// Returns the minimum grace period, which lets all nodes detect a failure before the removal.
    fn min_dead_node_grace_period(&self) -> Duration {
        self.expected_detection_time() * 8
    }

    /// Validates everything that does not depend on the transport.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.validate_ids()?;
        self.validate_generation()?;
        self.validate_ranges()?;
        self.validate_periods()?;
        self.validate_limits()?;
        self.validate_advertise_addrs()
    }

    fn validate_ids(&self) -> Result<(), ConfigError> {
        let max_len = NodeId::MAX_LEN;

        if self.cluster_id.is_empty() {
            return Err(ConfigError::EmptyClusterId);
        }
        if self.cluster_id.len() > max_len {
            let len = self.cluster_id.len();
            return Err(ConfigError::ClusterIdTooLong { len, limit: max_len });
        }

        if self.node_id.is_empty() {
            return Err(ConfigError::EmptyNodeId);
        }
        if self.node_id.len() > max_len {
            return Err(ConfigError::NodeIdTooLong { len: self.node_id.len(), limit: max_len });
        }
        if !NodeId::is_valid(&self.node_id) {
            return Err(ConfigError::NodeIdNotPrintable { node_id: self.node_id.clone() });
        }
        Ok(())
    }

    fn validate_advertise_addrs(&self) -> Result<(), ConfigError> {
        for addr in &self.advertise_addrs {
            let ip = addr.ip().to_canonical();
            let reason = if ip.is_unspecified() {
                "it is an unspecified address"
            } else if addr.port() == 0 {
                "its port is 0"
            } else if ip.is_multicast() {
                "it is a multicast address"
            } else {
                continue;
            };
            return Err(ConfigError::BadAdvertiseAddr { addr: *addr, reason });
        }

        if self.advertise_addrs.len() > MAX_ADDRS {
            return Err(ConfigError::TooManyAdvertiseAddrs { count: self.advertise_addrs.len() });
        }
        Ok(())
    }

    fn validate_generation(&self) -> Result<(), ConfigError> {
        let generation = self.generation_id.unwrap_or(self.wall_clock_ms);
        if generation > MAX_VERSION {
            return out_of_range("generation_id", generation.to_string(), "at most 2^62");
        }

        if self.reject_future_generations && is_from_the_future(generation, self.wall_clock_ms) {
            let expected = "a time since 1970 (in s, ms, µs or ns) that is at most a day ahead of \
                the wall clock, or reject_future_generations must be off on every node";
            return out_of_range("generation_id", generation.to_string(), expected);
        }
        Ok(())
    }

    /// Validates the settings for gossip rounds, pushes and failure detection.
    fn validate_ranges(&self) -> Result<(), ConfigError> {
        let interval = self.gossip_interval;
        if !(Config::MIN_INTERVAL..=Config::MAX_INTERVAL).contains(&interval) {
            let value = format!("{interval:?}");
            return out_of_range("gossip_interval", value, "between 10 ms and 1 h");
        }
        if !(1..=16).contains(&self.fanout) {
            return out_of_range("fanout", self.fanout.to_string(), "between 1 and 16");
        }

        if self.push_fanout > 16 {
            return out_of_range("push_fanout", self.push_fanout.to_string(), "at most 16");
        }
        if !(Duration::from_millis(1)..=Duration::from_secs(1)).contains(&self.push_delay) {
            let value = format!("{:?}", self.push_delay);
            return out_of_range("push_delay", value, "between 1 ms and 1 s");
        }
        if let Some(delay) = self.max_push_delay.filter(|delay| *delay < self.push_delay) {
            return out_of_range("max_push_delay", format!("{delay:?}"), "at least push_delay");
        }
        if self.push_bytes_per_second < 1_024 {
            let value = self.push_bytes_per_second.to_string();
            return out_of_range("push_bytes_per_second", value, "at least 1024");
        }

        if !(self.phi_threshold.is_finite() && (1.0..=1_000.0).contains(&self.phi_threshold)) {
            let value = self.phi_threshold.to_string();
            return out_of_range("phi_threshold", value, "between 1 and 1000");
        }
        Ok(())
    }

    /// Validates the durations whose bounds follow from the settings in [`Self::validate_ranges`].
    fn validate_periods(&self) -> Result<(), ConfigError> {
        let interval = self.gossip_interval;
        let with_interval = format!("a gossip_interval of {interval:?}");
        let with_detection =
            format!("{with_interval} and a phi_threshold of {}", self.phi_threshold);

        check_min_duration("max_interval", self.max_interval(), interval * 2, &with_interval)?;
        check_min_duration(
            "marked_for_deletion_grace_period",
            self.marked_for_deletion_grace_period,
            interval,
            &with_interval,
        )?;
        check_min_duration(
            "dead_node_grace_period",
            self.dead_node_grace_period(),
            self.min_dead_node_grace_period(),
            &with_detection,
        )?;

        if let Some(grace) = self.shared_silence_grace_period
            && grace > self.max_heartbeat_age()
        {
            let expected = "at most half of dead_node_grace_period";
            return out_of_range("shared_silence_grace_period", format!("{grace:?}"), expected);
        }
        Ok(())
    }

    fn validate_limits(&self) -> Result<(), ConfigError> {
        let limits = &self.limits;
        let minimums = [
            ("limits.max_nodes", limits.max_nodes, 2, "at least 2"),
            ("limits.max_key_len", limits.max_key_len, 1, "at least 1"),
            ("limits.max_value_len", limits.max_value_len, 1, "at least 1"),
            ("limits.max_keys_per_node", limits.max_keys_per_node, 8, "at least 8"),
            ("limits.max_bytes_per_node", limits.max_bytes_per_node, 4096, "at least 4096"),
            ("limits.max_pending_exchanges", limits.max_pending_exchanges, 8, "at least 8"),
            ("limits.max_train_bytes", limits.max_train_bytes, 16_384, "at least 16384"),
            ("limits.max_decompressed_len", limits.max_decompressed_len, 65_536, "at least 65536"),
        ];
        for (field, value, min, expected) in minimums {
            if value < min {
                return out_of_range(field, value.to_string(), expected);
            }
        }

        if limits.max_key_len > MAX_KEY_LEN {
            let value = limits.max_key_len.to_string();
            return out_of_range("limits.max_key_len", value, "at most 32768");
        }
        Ok(())
    }

    /// Validates the configuration against the limits of the transport.
    ///
    /// # Errors
    ///
    /// Fails like [`Config::validate`], and also if the transport's messages are too small, or the
    /// initial key-values are invalid or exceed a limit.
    pub fn validate_with(&self, link: LinkLimits) -> Result<(), ConfigError> {
        self.validate()?;

        let preferred = link.preferred_message_len;
        if preferred < LinkLimits::MIN_PREFERRED || link.max_message_len < preferred {
            return Err(ConfigError::LinkTooSmall {
                preferred,
                max: link.max_message_len,
                needed: LinkLimits::MIN_PREFERRED,
            });
        }

        let limits = self.own_limits(link);
        for (key, value) in &self.initial_key_values {
            limits
                .check_entry(key, value)
                .map_err(|error| ConfigError::InitialKeyValue { key: key.clone(), error })?;
        }
        OwnLog::new(limits, [], Timestamp::ZERO)
            .check_room_for_all(&self.initial_key_values)
            .map_err(|error| ConfigError::InitialKeyValues { error })
    }

    /// Returns the limits on this node's writes over a transport.
    pub(crate) fn own_limits(&self, link: LinkLimits) -> OwnLimits {
        OwnLimits {
            settings: self.limits,
            max_entry_len: max_entry_len(self.limits.usable(link), &self.node_id),
            message: SizeSetting::of_message(&self.limits, link),
            grace_period: self.marked_for_deletion_grace_period,
        }
    }
}

/// Returns a warning if `max_value_len` was raised, but no value of that size fits into a message.
///
/// The default causes no warning, although it cannot be reached over UDP either.
#[must_use]
pub fn value_limit_warning(config: &Config, link: LinkLimits) -> Option<String> {
    let OwnLimits { max_entry_len, message, .. } = config.own_limits(link);
    let max_value_len = config.limits.max_value_len;
    let is_raised = max_value_len > Limits::default().max_value_len;
    // A key takes at least one byte.
    let is_reachable = max_value_len < max_entry_len;
    if !is_raised || is_reachable {
        return None;
    }

    let (name, ceiling) = (message.name(), message.ceiling());
    Some(format!(
        "`limits.max_value_len` cannot be reached: it is {max_value_len} bytes, but `{name}` \
         allows only {max_entry_len} for a key and its value; on all nodes, lower it, or set \
         `{name}` 64 KiB above it{ceiling}"
    ))
}

fn out_of_range(
    field: &'static str,
    value: String,
    expected: &'static str,
) -> Result<(), ConfigError> {
    Err(ConfigError::OutOfRange { field, value, expected })
}

/// Rejects a duration below `min`. `derived_from` names the settings from which `min` follows.
fn check_min_duration(
    field: &'static str,
    value: Duration,
    min: Duration,
    derived_from: &str,
) -> Result<(), ConfigError> {
    if value >= min {
        return Ok(());
    }

    // Round up to milliseconds, for the error message.
    let millis = min.as_nanos().div_ceil(1_000_000);
    let needed = Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX));
    Err(ConfigError::TooShort { field, value, needed, beside: derived_from.to_owned() })
}

/// Returns the maximum combined size of a key and a value of `owner` that any peer can relay.
///
/// The entry must fit into one message, possibly together with the owner's credential. Room for
/// that is only reserved in messages larger than a datagram, because plain UDP has no credentials.
fn max_entry_len(link: LinkLimits, owner: &NodeId) -> usize {
    let max = link.max_message_len;
    let credential = max.saturating_sub(MAX_PACKED_LEN).min(MAX_CREDENTIAL_LEN);
    max.saturating_sub(single_entry_overhead(owner.len()) + credential)
}
