//! Reloads the configuration on request, and applies what can change at run time.

use std::sync::Arc;

use chitchat::__internal::{run_blocking, warn_if_hung};
use chitchat::protocol::ConfigError;
use chitchat::{Batch, ChitchatHandle};
use chitchat_admin::__internal::reconfigure;
use chitchat_admin::Admin;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::credentials::Credentials;
use super::file_checks::FileChecks;
use super::log::LogLevel;
use crate::config::{Config, Part};
use crate::output;
use crate::state::{Change, Store};

/// What a reload changes.
pub(super) struct Reloader {
    pub(super) node: ChitchatHandle,
    pub(super) admin: Admin,
    pub(super) log_level: LogLevel,
    pub(super) credentials: Credentials,
    pub(super) file_checks: FileChecks,
    pub(super) stored: Option<Stored>,
    /// The configuration from startup, with the parts that reloads have applied since.
    pub(super) in_effect: watch::Sender<Arc<Config>>,
}

/// With a state folder, a reload goes through these.
pub(super) struct Stored {
    pub(super) store: Arc<Store>,
    /// The configured seeds, to which the stored peers are added.
    pub(super) seeds: watch::Sender<Vec<String>>,
}

/// The result of a reload that has applied all that can change at run time.
#[derive(Serialize, Deserialize)]
pub(crate) struct Reloaded {
    /// The changed settings that only a restart applies.
    pub(crate) awaiting_restart: Vec<String>,
    /// About settings and credentials that are accepted, but probably not meant.
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
}

impl Reloader {
    /// Runs on another thread, so that a file that hangs blocks neither commands nor signals.
    pub(super) async fn reload(self: Arc<Self>) -> Result<Reloaded, String> {
        let reloading = run_blocking(move || self.read_and_apply());
        let ended = warn_if_hung("reloading the configuration", reloading).await;
        let report = |error: &_| tracing::error!(%error, "cannot reload the configuration");
        ended.inspect_err(report).map_err(|error| error.to_string())?
    }

    fn read_and_apply(&self) -> Result<Reloaded, String> {
        let loaded = self.file_checks.source.load();
        let report = |error: &_| tracing::error!(%error, "the previous configuration stays in use");
        let new = loaded.inspect_err(report).map_err(|error| error.to_string())?;
        let old = Arc::clone(&self.in_effect.borrow());

        let awaiting_restart = old.awaiting_restart(&new);
        for name in &awaiting_restart {
            tracing::warn!(setting = name, "this change takes effect after a restart");
        }

        self.log_level.set(&new.log);
        self.record(Part::Log, &new);
        self.record(Part::OnSigterm, &new);
        log_warnings(&new);

        let of_credentials = self.apply_credentials(&old, &new);
        self.file_checks.check_credentials();
        let of_seeds = self.apply_seeds(&new);
        let outcome = self.apply_keys(&old, &new).and(of_seeds).and(of_credentials);
        tracing::info!(complete = outcome.is_ok(), "configuration reloaded");

        let awaiting_restart = awaiting_restart.into_iter().map(str::to_owned).collect();
        let warnings = [new.warnings, outcome?].concat();
        Ok(Reloaded { awaiting_restart, warnings })
    }

    /// Records a part that was applied. One that has failed still differs at the next reload.
    fn record(&self, part: Part, new: &Config) {
        self.in_effect.send_modify(|config| Arc::make_mut(config).adopt(part, new));
    }

    /// Returns the warnings about the credentials.
    fn apply_credentials(&self, old: &Config, new: &Config) -> Result<Vec<String>, String> {
        let report = |error: &_| tracing::error!(%error, "the previous credentials stay in use");
        let reloaded = self.credentials.reload(old, new).inspect_err(report);
        let warnings = reloaded.map_err(|error| error.to_string())?;

        self.record(Part::Credentials, new);
        Ok(warnings)
    }

    fn apply_seeds(&self, new: &Config) -> Result<(), String> {
        if let Some(Stored { seeds, .. }) = &self.stored {
            seeds.send_replace(new.seeds.clone());
        } else if let Err(error) = self.node.set_seeds(&new.seeds) {
            tracing::error!(%error, "the previous seeds stay in use");
            return Err(error.to_string());
        }

        self.record(Part::Seeds, new);
        Ok(())
    }

    /// Applies only keys that changed in the configuration, so that keys set by clients are kept.
    fn apply_keys(&self, old: &Config, new: &Config) -> Result<(), String> {
        let deleted = old.keys.keys().filter(|key| !new.keys.contains_key(*key));
        let changed = new.keys.iter().filter(|(key, value)| old.keys.get(*key) != Some(value));
        let deletions = deleted.map(|key| (key.as_str(), None));
        let writes = changed.map(|(key, value)| (key.as_str(), Some(value.as_str())));
        let changes: Vec<_> = deletions.chain(writes).collect();
        if changes.is_empty() {
            return Ok(());
        }

        let keys: Vec<_> = changes.iter().map(|(key, _)| *key).collect();
        let applied = reconfigure::<chitchat::Error>(&self.admin, &keys, || {
            self.node.apply_batch(&batch_of(&changes))?;
            self.record(Part::Keys, new);
            if let Some(Stored { store, .. }) = &self.stored {
                store.record_configured(&changes);
            }
            Ok(())
        });

        applied.map_err(|error| {
            let key = key_beyond_limits(old, new);
            tracing::error!(key, %error, "cannot set a key from the configuration");
            match key {
                Some(key) => format!("cannot set the key {key:?}: {error}"),
                None => format!("cannot set the keys: {error}"),
            }
        })
    }
}

fn batch_of(changes: &[Change<'_>]) -> Batch {
    let mut batch = Batch::new();
    for &(key, value) in changes {
        match value {
            Some(value) => batch.set(key, value),
            None => batch.delete(key),
        };
    }
    batch
}

/// Finds a key of `new` that exceeds the limits in effect, because a batch's error names none.
fn key_beyond_limits(running: &Config, new: &Config) -> Option<String> {
    let node = running.builder.clone().initial_key_values(&new.keys).build().ok()?;
    match node.protocol().validate_with(running.transport.link_limits()) {
        Err(ConfigError::InitialKeyValue { key, .. }) => Some(key),
        _ => None,
    }
}

pub(super) fn log_warnings(config: &Config) {
    for warning in &config.warnings {
        tracing::warn!("{}", output::printable(warning));
    }
}
