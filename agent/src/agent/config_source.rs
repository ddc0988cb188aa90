//! Where the agent's configuration comes from.

use std::path::PathBuf;

use crate::config::{Config, ConfigError, Flags};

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
}
