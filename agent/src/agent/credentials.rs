//! The agent's certificates and secrets: at the start, in `--check`, and after SIGHUP.

use std::time::{Duration, SystemTime};

use chitchat::tls::{IdentityError, TlsConfig, TlsError};

use crate::config::{Config, ConfigError, TlsFiles};
use crate::output::brief;

/// How long to wait for a certificate to become valid. Some issuers do not backdate, and their
/// clock may be ahead. systemd gives a service 90 s to start.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The credentials of a running node; none with a plain transport.
#[derive(Default)]
pub(super) struct Credentials(Option<TlsConfig>);

impl Credentials {
    /// Loads the credentials, and waits if the certificate is about to become valid.
    pub(super) async fn load(
        &mut self,
        files: &TlsFiles,
        config: &Config,
    ) -> Result<TlsConfig, ConfigError> {
        let tls = files.load()?;
        // The transport reports any other fault when it opens.
        while let Ok(Some(wait)) = time_until_valid(&tls, config) {
            tracing::warn!("{}", waiting(wait));
            tokio::time::sleep(wait).await;
        }
        Ok(self.0.insert(tls).clone())
    }

    /// Whether [`reload`](Self::reload) applies a change of this setting.
    pub(super) fn reloads(&self, setting: &str) -> bool {
        self.0.is_some()
            && matches!(setting, "secret_file" | "tls.ca" | "tls.cert" | "tls.key" | "tls.crls")
    }

    pub(super) fn reload(&self, config: &Config) -> Result<(), TlsError> {
        match (&self.0, config.transport.tls()) {
            (Some(tls), Some(files)) => tls.reconfigure(files.builder()),
            _ => Ok(()),
        }
    }
}

/// Checks the credentials as a start would, and returns its warnings.
pub(super) fn check(config: &Config) -> Result<Vec<String>, ConfigError> {
    let Some(files) = config.transport.tls() else {
        return Ok(unused(config).into_iter().collect());
    };
    let tls = files.load()?;
    let wait = time_until_valid(&tls, config)?;
    Ok(tls.warnings().into_iter().chain(wait.map(waiting)).collect())
}

/// A warning if the configuration has credentials that its transport ignores.
pub(super) fn unused(config: &Config) -> Option<String> {
    (config.transport.tls().is_none() && config.values.has_credentials()).then(|| {
        format!(
            "{} ignores secrets and certificates, so nothing is protected; use quic or tcp-tls",
            config.transport.name()
        )
    })
}

/// `None` if peers accept the node's certificate now.
fn time_until_valid(tls: &TlsConfig, config: &Config) -> Result<Option<Duration>, TlsError> {
    let Err(error) = tls.bind(config.node.cluster_id(), config.node.node_id()) else {
        return Ok(None);
    };
    if let TlsError::OwnCertificate {
        error: IdentityError::NotYetValid { not_before, .. }, ..
    } = &error
    {
        let wait = not_before.duration_since(SystemTime::now()).unwrap_or_default();
        if wait <= MAX_WAIT {
            return Ok(Some(wait));
        }
    }
    Err(error)
}

fn waiting(wait: Duration) -> String {
    format!("this node's certificate is not valid yet: the start waits for {}", brief(wait))
}
