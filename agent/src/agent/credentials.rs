//! The agent's certificates and secrets: at the start, in `--check`, and after SIGHUP.

use chitchat::tls::__internal::unchanged_warning;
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

    /// Applies the credentials of `new`, and returns the warnings about them.
    pub(super) fn reload(&self, running: &Config, new: &Config) -> Result<Vec<String>, TlsError> {
        let files = running.credentials_after_reload(new);
        let Some((tls, files)) = self.0.as_ref().zip(files) else { return Ok(Vec::new()) };

        let previous_epoch = self.of_node(running).map(|node| node.current().epoch());
        files.reload(tls)?;

        let mut warnings = tls.warnings();
        match tls.bind(running.node.cluster_id(), running.node.node_id()) {
            // A reload tolerates that the node's unchanged certificate has expired or is revoked.
            Err(error) => warnings.push(error.to_string()),
            Ok(node) if Some(node.current().epoch()) == previous_epoch => {
                warnings.extend(unchanged_warning(tls));
            }
            Ok(_) => {}
        }
        Ok(warnings)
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
