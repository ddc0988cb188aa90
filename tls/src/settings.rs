//! The settings that stay the same while credentials are replaced.

use std::sync::Arc;
use std::time::Duration;

use rustls::Tls13CipherSuite;
use rustls::crypto::CryptoProvider;

use crate::name::san::SanTemplate;

/// The options of [`TlsConfigBuilder`](crate::TlsConfigBuilder), which documents them.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) provider: Arc<CryptoProvider>,
    /// For hashes and derived keys outside TLS.
    pub(crate) suite: &'static Tls13CipherSuite,
    pub(crate) template: SanTemplate,
    pub(crate) crl_required: bool,
    pub(crate) warn_before_expiry: Option<Duration>,
    pub(crate) watch_files: bool,
    pub(crate) watch_interval: Duration,
}
