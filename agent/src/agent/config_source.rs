//! Where the agent's configuration comes from, and whether a restart could use it as it is now.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use chitchat_admin::__internal::FileFault;

use crate::config::paths::{default_file, expand_home};
use crate::config::{Config, ConfigError, Flags, Origin};
use crate::state;

/// Precedes the problems that changes would add once they are in effect.
pub(crate) const WITH_CHANGES: &str = "with the pending changes, ";

pub(crate) struct ConfigSource {
    pub(super) file: Option<PathBuf>,
    pub(super) flags: Flags,
}

impl ConfigSource {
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
        check_changes(running, &new).map_err(|fault| FileFault {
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
}

/// The files that stay the same have their own checks.
fn check_changes(running: &Config, new: &Config) -> Result<(), FileFault> {
    let changed = [running.awaiting_restart(new), running.awaiting_reload(new)].concat();
    let affects_credentials = |name: &&str| {
        name.starts_with("tls.") || ["cluster", "node", "secret_file", "transport"].contains(name)
    };

    if let Some(files) = new.transport.tls().filter(|_| changed.iter().any(affects_credentials)) {
        files.check(&new.node, drop).map_err(|error| FileFault {
            summary: "the credentials are not usable; `chitchat doctor` says why".to_owned(),
            details: error.to_string(),
        })?;
    }
    if changed.contains(&"state_dir") {
        state::check_pending(new).map_err(|fault| FileFault {
            summary: format!("cannot use the state directory: {}", fault.summary),
            ..fault
        })?;
    }
    Ok(())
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
