//! The settings that all transports with connections share.

use std::time::Duration;

use crate::handshakes;
use crate::settings::{SettingError, check_settings, setting_millis};
use crate::streams::StreamLimits;

/// The maximum size of any message, in bytes, as fixed by the wire format.
///
/// It bounds the memory that a peer can tie up with an unfinished message.
pub const MESSAGE_LIMIT: usize = 4 << 20;

/// Limits and timeouts of a connection-based transport.
///
/// ```
/// let mut config = chitchat_transport::connections::ConnectionConfig::default();
/// // For firewalls that forget idle connections.
/// config.keep_alive = Some(std::time::Duration::from_secs(20));
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionConfig {
    /// Size up to which the node fills a message, in bytes.
    ///
    /// Default: 64 KiB, which a node handles in well under a millisecond. Limits: 1,024 to
    /// [`max_message_len`](Self::max_message_len).
    pub preferred_message_len: usize,
    /// Maximum size of an outgoing message, in bytes.
    ///
    /// Default: 1 MiB and 64 KiB, so that a value of 1 MiB fits. Limits: 1,024 to 4 MiB. Received
    /// messages may always have up to 4 MiB, so nodes with different settings work together.
    pub max_message_len: usize,
    /// Capacity of each peer's send queue, in bytes.
    ///
    /// Default: 4 MiB. Limits: 64 KiB to 1 GiB.
    pub send_queue_bytes: usize,
    /// Combined capacity of all send queues, in bytes.
    ///
    /// Default: 64 MiB. Limits: [`send_queue_bytes`](Self::send_queue_bytes) to 64 GiB.
    pub send_queue_bytes_total: usize,
    /// Capacity of the receive queue, which all peers share, in bytes.
    ///
    /// Default: 16 MiB. Limits: 64 KiB to 1 GiB.
    pub receive_queue_bytes: usize,
    /// Capacity of the receive queue, in messages and reports.
    ///
    /// Default: 8,192. Limits: 16 to 1,048,576.
    pub receive_queue_messages: usize,
    /// Target number of connections for gossip.
    ///
    /// With more live peers than this, the node dials a slowly changing set of about half as many,
    /// and other nodes dial it. It also keeps about five more connections open for pushes, or over
    /// QUIC up to 31 if its peers are distant.
    ///
    /// Default: 12. Limits: 8 to [`max_connections`](Self::max_connections).
    pub gossip_connections: usize,
    /// Number of open connections above which the least recently used are closed.
    ///
    /// It includes temporary connections, such as those of joining nodes. Busy ones are closed only
    /// above twice this number, and new clients are rejected at three times. Default: 256. Limits:
    /// 8 to 65,536.
    pub max_connections: usize,
    /// Time without messages after which a connection is closed.
    ///
    /// Default: 60 s. Limits: 10 s to 1 day.
    pub idle_timeout: Duration,
    /// Interval of keepalive probes, which preserve the mapping of a NAT or firewall.
    ///
    /// TCP probes all connections, and QUIC those that this node has dialled. Default: `None`, so
    /// an idle connection sends nothing. Limits: 1 s to half of
    /// [`idle_timeout`](Self::idle_timeout); 20 s suits most networks.
    pub keep_alive: Option<Duration>,
    /// Maximum number of concurrent incoming handshakes.
    ///
    /// At the limit, a new client replaces the oldest handshake if that is at least a second old,
    /// and is rejected otherwise. Default: 1,024. Limits: 1 to 65,536. Over TCP, at most an eighth
    /// of the files that the process may open (`ulimit -n`). Outgoing dials have a separate limit
    /// of the same size, but at least 64.
    pub max_handshakes: usize,
    /// Maximum number of concurrent handshakes from one IPv4 address or IPv6 /64.
    ///
    /// Default: 32. Limits: 1 to [`max_handshakes`](Self::max_handshakes).
    pub max_handshakes_per_network: usize,
    /// Maximum number of the application's streams, incoming and outgoing together.
    ///
    /// Default: 4,096. Limits: 1 to 1,048,576. Those over TCP take at most a quarter of the files
    /// that the process may open.
    pub max_streams: usize,
    /// Maximum number of those streams with one peer.
    ///
    /// Default: 256. Limits: 1 to 1,048,576. Those over TCP take at most an eighth of the files that
    /// the process may open.
    pub max_streams_per_peer: usize,
}

impl Default for ConnectionConfig {
    fn default() -> Self {
        Self {
            preferred_message_len: 64 << 10,
            max_message_len: (1 << 20) + (64 << 10),
            send_queue_bytes: 4 << 20,
            send_queue_bytes_total: 64 << 20,
            receive_queue_bytes: 16 << 20,
            receive_queue_messages: 8_192,
            gossip_connections: 12,
            max_connections: 256,
            idle_timeout: Duration::from_mins(1),
            keep_alive: None,
            max_handshakes: 1_024,
            max_handshakes_per_network: handshakes::DEFAULT_PER_NETWORK,
            max_streams: StreamLimits::DEFAULT.total,
            max_streams_per_peer: StreamLimits::DEFAULT.per_peer,
        }
    }
}

impl ConnectionConfig {
    /// Checks that all settings are within their limits.
    ///
    /// # Errors
    ///
    /// Returns an error for the first setting that is out of range.
    pub fn validate(&self) -> Result<(), SettingError> {
        const QUEUE: std::ops::RangeInclusive<usize> = 64 << 10..=1 << 30;
        let idle = setting_millis(self.idle_timeout);

        check_settings([
            ("max_message_len", self.max_message_len, 1_024..=MESSAGE_LIMIT),
            ("preferred_message_len", self.preferred_message_len, 1_024..=self.max_message_len),
            ("send_queue_bytes", self.send_queue_bytes, QUEUE),
            (
                "send_queue_bytes_total",
                self.send_queue_bytes_total,
                self.send_queue_bytes..=usize::try_from(64_u64 << 30).unwrap_or(usize::MAX),
            ),
            ("receive_queue_bytes", self.receive_queue_bytes, QUEUE),
            ("receive_queue_messages", self.receive_queue_messages, 16..=1 << 20),
            ("max_connections", self.max_connections, 8..=65_536),
            ("gossip_connections", self.gossip_connections, 8..=self.max_connections),
            ("idle_timeout", idle, 10_000..=86_400_000),
            ("keep_alive", self.keep_alive.map_or(1_000, setting_millis), 1_000..=idle / 2),
            ("max_handshakes", self.max_handshakes, 1..=65_536),
            (
                "max_handshakes_per_network",
                self.max_handshakes_per_network,
                1..=self.max_handshakes,
            ),
            ("max_streams", self.max_streams, 1..=1 << 20),
            ("max_streams_per_peer", self.max_streams_per_peer, 1..=1 << 20),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_checked_and_the_error_says_what_is_allowed() {
        assert_eq!(ConnectionConfig::default().validate(), Ok(()));
        type Spoil = fn(&mut ConnectionConfig);
        let wrong: [(&str, Spoil); 14] = [
            ("max_message_len", |config| config.max_message_len = MESSAGE_LIMIT + 1),
            ("preferred_message_len", |config| config.preferred_message_len = 1_023),
            ("send_queue_bytes", |config| config.send_queue_bytes = 1),
            ("send_queue_bytes_total", |config| config.send_queue_bytes_total = 1 << 20),
            ("receive_queue_bytes", |config| config.receive_queue_bytes = 1),
            ("receive_queue_messages", |config| config.receive_queue_messages = 0),
            ("max_connections", |config| config.max_connections = 7),
            ("gossip_connections", |config| config.gossip_connections = 257),
            ("idle_timeout", |config| config.idle_timeout = Duration::from_secs(9)),
            ("keep_alive", |config| config.keep_alive = Some(Duration::from_secs(31))),
            ("max_handshakes", |config| config.max_handshakes = 0),
            ("max_handshakes_per_network", |config| config.max_handshakes_per_network = 2_000),
            ("max_streams", |config| config.max_streams = 0),
            ("max_streams_per_peer", |config| config.max_streams_per_peer = 0),
        ];
        for (setting, spoil) in wrong {
            let mut config = ConnectionConfig::default();
            spoil(&mut config);
            assert_eq!(config.validate().unwrap_err().setting, setting, "{config:?}");
        }
        let config = ConnectionConfig { max_message_len: 2_000, ..ConnectionConfig::default() };
        assert_eq!(
            config.validate().unwrap_err().to_string(),
            "preferred_message_len is 65536; set it to between 1024 and 2000"
        );
    }
}
