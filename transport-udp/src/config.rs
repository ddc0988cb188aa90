//! The configuration, and its limits.

use std::ops::RangeInclusive;

use chitchat_transport::__internal::check_settings;
use chitchat_transport::SettingError;

/// The maximum payload of a UDP datagram over IPv4: 65,535 minus 20 bytes for the IP header and 8
/// for the UDP header. IPv6 would allow 20 bytes more, but one limit for both families is simpler.
pub(crate) const MAX_DATAGRAM: usize = 65_507;

/// Settings of a [`PlainUdpTransport`](crate::PlainUdpTransport).
///
/// ```
/// let mut config = chitchat_transport_udp::PlainUdpConfig::default();
/// config.preferred_message_len = 1_200; // behind a tunnel
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlainUdpConfig {
    /// The target size of a message, in bytes.
    ///
    /// Use the smallest MTU between any two nodes, minus 48. The default of 1,400 fits into an
    /// Ethernet frame with IPv6 and a tunnel's header.
    ///
    /// Range: 1 to [`max_message_len`](Self::max_message_len), but a node needs at least 1,024 to
    /// start.
    pub preferred_message_len: usize,
    /// The maximum size of an outgoing message, in bytes.
    ///
    /// Only a message with a single large entry exceeds the preferred size. If your network drops
    /// IP fragments, set both to the same value. Incoming messages are always accepted up to 65,507
    /// bytes, so nodes with different settings interoperate.
    ///
    /// Default and maximum: 65,507.
    pub max_message_len: usize,
    /// The size of each socket's send queue, in bytes.
    ///
    /// Default: 4 MiB. Range: 64 KiB to 1 GiB.
    pub send_queue_bytes: usize,
    /// The size of the receive queue that all sockets share, in bytes.
    ///
    /// Default: 8 MiB. Range: 64 KiB to 1 GiB.
    pub receive_queue_bytes: usize,
    /// The maximum number of messages and reports in the receive queue.
    ///
    /// Default: 8,192. Range: 16 to 1,048,576.
    pub receive_queue_messages: usize,
    /// The socket buffer size to request from the operating system, in bytes.
    ///
    /// This applies to each socket and direction, and the system may grant less.
    ///
    /// Default: 2 MiB. Range: 0 (keep the system's default) to 1 GiB.
    pub socket_buffer_bytes: usize,
}

impl Default for PlainUdpConfig {
    fn default() -> Self {
        Self {
            preferred_message_len: 1_400,
            max_message_len: MAX_DATAGRAM,
            send_queue_bytes: 4 << 20,
            receive_queue_bytes: 8 << 20,
            receive_queue_messages: 8_192,
            socket_buffer_bytes: 2 << 20,
        }
    }
}

impl PlainUdpConfig {
    pub(crate) fn validate(&self) -> Result<(), SettingError> {
        const QUEUE: RangeInclusive<usize> = 64 << 10..=1 << 30;
        check_settings([
            ("max_message_len", self.max_message_len, 1..=MAX_DATAGRAM),
            ("preferred_message_len", self.preferred_message_len, 1..=self.max_message_len),
            ("send_queue_bytes", self.send_queue_bytes, QUEUE),
            ("receive_queue_bytes", self.receive_queue_bytes, QUEUE),
            ("receive_queue_messages", self.receive_queue_messages, 16..=1 << 20),
            ("socket_buffer_bytes", self.socket_buffer_bytes, 0..=1 << 30),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_checked_and_the_error_says_what_is_allowed() {
        assert_eq!(PlainUdpConfig::default().validate(), Ok(()));
        let wrong: [fn(&mut PlainUdpConfig); 7] = [
            |config| config.max_message_len = 65_508,
            |config| config.max_message_len = 0,
            |config| config.preferred_message_len = 0,
            |config| config.send_queue_bytes = 1,
            |config| config.receive_queue_bytes = 1,
            |config| config.receive_queue_messages = 0,
            |config| config.socket_buffer_bytes = usize::MAX,
        ];
        for spoil in wrong {
            let mut config = PlainUdpConfig::default();
            spoil(&mut config);
            assert!(config.validate().is_err(), "{config:?}");
        }
        let config = PlainUdpConfig { max_message_len: 1_000, ..PlainUdpConfig::default() };
        assert_eq!(
            config.validate().unwrap_err().to_string(),
            "preferred_message_len is 1400; set it to between 1 and 1000"
        );
    }
}
