//! Reloads the configuration after SIGHUP, and applies what can change at run time.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use chitchat::__internal::{run_blocking, warn_if_hung};
use chitchat::ChitchatHandle;
use tokio::sync::watch;

use super::credentials::Credentials;
use super::log::LogLevel;
use crate::config::{Config, Flags};
use crate::output;
use crate::state::StoredKeys;

/// Where the configuration comes from, and what a reload changes.
pub(super) struct Reloader {
    pub(super) file: Option<PathBuf>,
    pub(super) flags: Flags,
    pub(super) node: ChitchatHandle,
    pub(super) log_level: LogLevel,
    pub(super) credentials: Credentials,
    pub(super) stored: Option<Stored>,
    /// The configuration that was read last.
    pub(super) config: watch::Sender<Arc<Config>>,
}

/// With a state folder, a reload goes through these.
pub(super) struct Stored {
    pub(super) keys: Arc<StoredKeys>,
    /// The configured seeds, to which the stored peers are added.
    pub(super) seeds: watch::Sender<Vec<String>>,
}

impl Reloader {
    /// Runs on another thread, so that a file that hangs blocks neither commands nor signals.
    pub(super) async fn reload(self: Arc<Self>) -> Result<(), String> {
        let reloading = run_blocking(move || self.read_and_apply());
        let ended = warn_if_hung("reloading the configuration", reloading).await;
        let report = |error: &_| tracing::error!(%error, "cannot reload the configuration");
        ended.inspect_err(report).map_err(|error| error.to_string())?
    }

    fn read_and_apply(&self) -> Result<(), String> {
        let loaded = Config::load(self.file.as_deref(), &self.flags);
        let report = |error: &_| tracing::error!(%error, "the previous configuration stays in use");
        let new = Arc::new(loaded.inspect_err(report).map_err(|error| error.to_string())?);
        let old = self.config.send_replace(Arc::clone(&new));

        let of_settings = self.apply_settings(&old, &new);
        let outcome = self.apply_keys(&old, &new).and(of_settings);
        tracing::info!(complete = outcome.is_ok(), "configuration reloaded");
        outcome
    }

    fn apply_settings(&self, old: &Config, new: &Config) -> Result<(), String> {
        for name in new.values.differences(&old.values) {
            if !matches!(name, "log" | "seeds") && !self.credentials.reloads(name) {
                tracing::warn!(setting = name, "this change takes effect after a restart");
            }
        }

        self.log_level.set(&new.log);
        log_warnings(new);

        let mut outcome = Ok(());
        if let Err(error) = self.credentials.reload(new) {
            tracing::error!(%error, "the previous credentials stay in use");
            outcome = Err(error.to_string());
        }

        if let Some(stored) = &self.stored {
            stored.seeds.send_replace(new.node.seeds().to_vec());
        } else if let Err(error) = self.node.set_seeds(new.node.seeds()) {
            tracing::error!(%error, "the previous seeds stay in use");
            outcome = Err(error.to_string());
        }
        outcome
    }

    /// Applies only keys that changed in the configuration, so that keys set by clients are kept.
    fn apply_keys(&self, old: &Config, new: &Config) -> Result<(), String> {
        let deleted = old.keys.keys().filter(|key| !new.keys.contains_key(*key));
        let changed = new.keys.iter().filter(|(key, value)| old.keys.get(*key) != Some(value));
        let deletions = deleted.map(|key| (key, None));
        let writes = changed.map(|(key, value)| (key, Some(value.as_str())));

        let mut outcome = Ok(());
        for (key, value) in deletions.chain(writes) {
            if let Err(error) = self.apply_key(key, value) {
                tracing::error!(key, %error, "cannot set a key from the configuration");
                outcome = Err(format!("cannot set the key {key:?}: {error}"));
            }
        }
        outcome
    }

    /// Sets a key, or deletes it if `value` is `None`, and updates the state directory.
    fn apply_key(&self, key: &str, value: Option<&str>) -> io::Result<()> {
        let apply = || {
            let written = match value {
                Some(value) => self.node.set(key, value),
                None => self.node.delete(key),
            };
            written.map(drop).map_err(io::Error::other)
        };

        match &self.stored {
            Some(stored) => stored.keys.reconfigure((key, value), apply),
            None => apply(),
        }
    }
}

pub(super) fn log_warnings(config: &Config) {
    for warning in &config.warnings {
        tracing::warn!("{}", output::printable(warning));
    }
}
