//! The settings of the QUIC transport.

use chitchat_transport::connections::ConnectionConfig;
use chitchat_transport::{SettingError, check_settings};

/// Settings of a [`QuicTransport`](crate::QuicTransport).
///
/// ```
/// let mut config = chitchat_transport_quic::QuicConfig::default();
/// config.connections.idle_timeout = std::time::Duration::from_secs(60);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuicConfig {
    /// Messages, queues and connections.
    pub connections: ConnectionConfig,
    /// Requested size of the operating system's buffers, in bytes, per socket and direction. The
    /// system may grant less. Default: 2 MiB. Limits: 0 (no request) to 1 GiB.
    pub socket_buffer_bytes: usize,
    /// Concurrent handshakes above which a new client must prove its address first, which costs it
    /// a round trip. Default: 64. Limits: 1 to
    /// [`max_handshakes`](ConnectionConfig::max_handshakes).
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
    /// Checks all settings.
    ///
    /// # Errors
    ///
    /// The first one that is out of its limits.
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
