//! The settings of the QUIC transport.

use chitchat_transport::__internal::check_settings;
use chitchat_transport::SettingError;
use chitchat_transport::connections::ConnectionConfig;

/// Settings of a [`QuicTransport`](crate::QuicTransport) or an `AutoTransport`.
///
/// ```
/// let mut config = chitchat_transport_quic::QuicConfig::default();
/// config.connections.idle_timeout = std::time::Duration::from_mins(2);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuicConfig {
    /// Limits and timeouts for messages, queues and connections.
    pub connections: ConnectionConfig,
    /// Requested size of each UDP socket's send and receive buffers, in bytes.
    ///
    /// The system may grant less. Default: 2 MiB. Limits: 0 (no request) to 1 GiB.
    pub socket_buffer_bytes: usize,
    /// Number of concurrent handshakes from which new clients must validate their address.
    ///
    /// Validation uses a QUIC Retry packet, and adds a round trip. `AutoTransport` caps this at
    /// half of `max_handshakes`. Default: 64. Limits: 1 to
    /// [`max_handshakes`](ConnectionConfig::max_handshakes).
    ///
    /// While handshakes keep stalling, all clients must validate their address.
    pub max_unproven_handshakes: usize,
}

impl Default for QuicConfig {
    fn default() -> Self {
        Self {
            connections: ConnectionConfig::default(),
            socket_buffer_bytes: 2 << 20,
            max_unproven_handshakes: 64,
        }
    }
}

impl QuicConfig {
    /// Checks that all settings are within their limits.
    ///
    /// # Errors
    ///
    /// Returns an error for the first setting that is out of range.
    pub fn validate(&self) -> Result<(), SettingError> {
        self.connections.validate()?;
        let max_handshakes = self.connections.max_handshakes;
        check_settings([
            ("socket_buffer_bytes", self.socket_buffer_bytes, 0..=1 << 30),
            ("max_unproven_handshakes", self.max_unproven_handshakes, 1..=max_handshakes),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_checked() {
        assert_eq!(QuicConfig::default().validate(), Ok(()));
        type Spoil = fn(&mut QuicConfig);
        let wrong: [(&str, Spoil); 3] = [
            ("max_connections", |config| config.connections.max_connections = 7),
            ("socket_buffer_bytes", |config| config.socket_buffer_bytes = usize::MAX),
            ("max_unproven_handshakes", |config| config.max_unproven_handshakes = 0),
        ];
        for (setting, spoil) in wrong {
            let mut config = QuicConfig::default();
            spoil(&mut config);
            assert_eq!(config.validate().unwrap_err().setting, setting, "{config:?}");
        }
    }
}
