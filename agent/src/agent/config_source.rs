//! Where the agent's configuration comes from, and whether a restart could use it as it is now.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use chitchat_admin::__internal::FileFault;
use tracing::subscriber::{NoSubscriber, with_default};

use crate::config::paths::{default_file, expand_home};
use crate::config::{Config, ConfigError, Flags, Origin, TlsFiles};
use crate::state;

/// Precedes the problems that changes would add once they are in effect.
pub(crate) const WITH_CHANGES: &str = "with the pending changes, ";

/// Unchanged credentials are loaded again after this time, because their validity depends on it.
const MAX_CHECK_AGE: Duration = Duration::from_mins(5);

pub(crate) struct ConfigSource {
    file: Option<PathBuf>,
    flags: Flags,
    last_check: Mutex<Option<CredentialsCheck>>,
}

/// The outcome of loading pending credentials, which is expensive with a large revocation list.
#[derive(Clone)]
struct CredentialsCheck {
    at: Instant,
    inputs: String,
    outcome: Result<(), String>,
}

impl ConfigSource {
    pub(super) fn new(file: Option<PathBuf>, flags: Flags) -> ConfigSource {
        ConfigSource { file, flags, last_check: Mutex::default() }
    }

    pub(crate) fn load(&self) -> Result<Config, ConfigError> {
        Config::load(self.file.as_deref(), &self.flags)
    }

    /// Checks the file, and those that it names in place of the files of `running`.
    pub(super) fn check(&self, running: &Config) -> Result<(), FileFault> {
        if self.is_stream() {
            return Ok(());
        }

        let new = self
            .load()
            .map_err(|error| FileFault { summary: summary(&error), details: error.to_string() })?;
        self.check_changes(running, &new).map_err(|fault| FileFault {
            summary: format!("{WITH_CHANGES}{}", fault.summary),
            details: format!("{WITH_CHANGES}{}", fault.details),
        })
    }

    /// Reading a terminal or a pipe would block, or consume the input of another program.
    fn is_stream(&self) -> bool {
        let file = self.file.as_deref().or(default_file());
        let found = file.and_then(|file| expand_home(file).metadata().ok());
        found.is_some_and(|found| !found.is_file() && !found.is_dir())
    }

    /// The files that stay the same have their own checks.
    fn check_changes(&self, running: &Config, new: &Config) -> Result<(), FileFault> {
        let changed = [running.awaiting_restart(new), running.awaiting_reload(new)].concat();
        let affects_credentials = |name: &&str| {
            name.starts_with("tls.")
                || ["cluster", "node", "secret_file", "transport"].contains(name)
        };

        if let Some(files) = new.transport.tls().filter(|_| changed.iter().any(affects_credentials))
        {
            self.check_credentials(files, new).map_err(|details| FileFault {
                summary: "the credentials are not usable; `chitchat doctor` says why".to_owned(),
                details,
            })?;
        }
        if changed.contains(&"state_dir") {
            state::check_pending(new).map_err(|fault| FileFault {
                summary: format!("cannot use the state directory: {}", fault.summary),
                details: format!("cannot use the state directory {}", fault.details),
            })?;
        }
        Ok(())
    }

    fn check_credentials(&self, files: &TlsFiles, new: &Config) -> Result<(), String> {
        // It is not locked while files are used, because they may hang.
        let last_check = || self.last_check.lock().unwrap_or_else(PoisonError::into_inner);
        let inputs = credential_inputs(new);
        let last = last_check().clone();
        let is_current =
            |check: &CredentialsCheck| check.inputs == inputs && check.at.elapsed() < MAX_CHECK_AGE;
        if let Some(last) = last.filter(is_current) {
            return last.outcome;
        }

        // Their warnings are logged once they are in use.
        let checked = with_default(NoSubscriber::new(), || files.check(&new.node, drop));
        let outcome = checked.map(drop).map_err(|error| error.to_string());
        *last_check() =
            Some(CredentialsCheck { at: Instant::now(), inputs, outcome: outcome.clone() });
        outcome
    }
}

/// A text that changes with any setting, and with the content or permissions of a credential file.
fn credential_inputs(config: &Config) -> String {
    let names = ["secret_file", "tls.ca", "tls.cert", "tls.key", "tls.crls"];
    let paths = names.into_iter().flat_map(|name| config.values.paths(name));
    let stamps = paths
        .map(|path| path.metadata().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec())));
    format!("{:?} {:?}", config.values.settings, Vec::from_iter(stamps))
}

/// Describes an error without any path, and without any text of the file.
fn summary(error: &ConfigError) -> String {
    let at = |origin: &Origin, cause: &str| match origin {
        Origin::File { line, .. } => format!("line {line}: {cause}"),
        _ => format!("{origin}: {cause}"),
    };
    let unreadable = |reason: &io::Error| match reason.kind() {
        ErrorKind::NotFound => "no such file".to_owned(),
        kind => kind.to_string(),
    };

    match error {
        ConfigError::WithWarnings { error, .. } => summary(error),
        ConfigError::Unreadable { reason, .. } | ConfigError::DefaultUnreadable(reason) => {
            unreadable(reason)
        }
        ConfigError::TooLong { .. } => "it is larger than the limit".to_owned(),
        ConfigError::Syntax { origin, .. } => at(origin, "invalid TOML"),
        ConfigError::Unknown { origin, .. } => at(origin, "there is no setting of that name"),
        ConfigError::NotAText { origin, .. } => at(origin, "the value has the wrong type"),
        ConfigError::BadValue { origin, .. }
        | ConfigError::NotOnHost { origin, .. }
        | ConfigError::Insecure { origin, .. } => at(origin, "the value is not accepted"),
        // These have fixed texts.
        ConfigError::NoCluster
        | ConfigError::NoHostName
        | ConfigError::NoCredentials { .. }
        | ConfigError::NoCertificate { .. } => error.to_string(),
        _ => "a value is not accepted".to_owned(),
    }
}
