//! The agent's certificates and secrets: at the start, in `--check`, and after SIGHUP.

use chitchat::tls::{NodeTls, TlsConfig, TlsError};

use crate::config::{Config, ConfigError, TlsFiles};

/// The credentials of a running node; none with a plain transport.
pub(super) struct Credentials(Option<TlsConfig>);

impl Credentials {
    pub(super) fn load(config: &Config) -> Result<Credentials, ConfigError> {
        Ok(Credentials(config.transport.tls().map(TlsFiles::load).transpose()?))
    }

    /// `None` with a plain transport, or if they are not valid for the node, which then cannot start.
    pub(super) fn of_node(&self, config: &Config) -> Option<NodeTls> {
        self.0.as_ref()?.bind(config.node.cluster_id(), config.node.node_id()).ok()
    }

    pub(super) fn tls(&self) -> Option<TlsConfig> {
        self.0.clone()
    }

    pub(super) fn reload(&self, files: Option<&TlsFiles>) -> Result<(), TlsError> {
        match (&self.0, files) {
            (Some(tls), Some(files)) => files.reload(tls),
            _ => Ok(()),
        }
    }
}

/// Checks the credentials as a start would, and passes on its warnings.
pub(super) fn check(config: &Config, warn: impl FnMut(String)) -> Result<(), ConfigError> {
    if let Some(files) = config.transport.tls() {
        files.check(&config.node, warn)?;
    } else {
        unused(config).into_iter().for_each(warn);
    }
    Ok(())
}

/// A warning if the configuration has credentials that its transport ignores.
pub(super) fn unused(config: &Config) -> Option<String> {
    (config.transport.tls().is_none() && config.values.has_credentials()).then(|| {
        format!(
            "{} ignores secrets and certificates, so nothing is protected; use quic, auto or \
             tcp-tls",
            config.transport.name()
        )
    })
}
