//! Configuration errors. Each message names the place and the remedy.

use std::path::PathBuf;

use super::paths::DEFAULT_FILE;
use super::settings::Origin;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("cannot read {}: {reason}; check the path and its permissions", path.display())]
    Unreadable { path: PathBuf, reason: std::io::Error },
    #[error(
        "cannot read {DEFAULT_FILE}: {0}; check its permissions, or use `--config /dev/null` for \
         an agent without that file"
    )]
    DefaultUnreadable(std::io::Error),
    #[error("{origin}: invalid TOML: {}; correct the line", reason.replace('\n', " "))]
    Syntax { origin: Origin, reason: String },
    #[error(
        "{origin}: there is no setting `{name}`; {}",
        match like {
            Some(like) => format!("did you mean `{like}`?"),
            None => "remove it, or see `chitchat agent --help`".to_owned(),
        }
    )]
    Unknown { origin: Origin, name: String, like: Option<&'static str> },
    #[error("{origin}: `{name}` cannot have this type; write a string in quotes")]
    NotAText { origin: Origin, name: String },
    #[error("{origin}: {reason}")]
    BadValue { origin: Origin, reason: String },
    #[error(
        "the cluster id is missing; set `cluster` in the configuration file, CHITCHAT_CLUSTER, or \
         --cluster"
    )]
    NoCluster,
    #[error("the host name cannot be used as node id; set `node`")]
    NoHostName,
    #[error(
        "{transport} needs certificates or a shared secret, and `{missing}` is not set; set `ca`, \
         `cert` and `key` in [tls], or else put the output of `chitchat secret` into \
         CHITCHAT_SECRET or a `secret_file`"
    )]
    NoCertificate { transport: &'static str, missing: &'static str },
    #[error(
        "{origin}: {transport} has no authentication or encryption; use quic or tcp-tls, or set \
         `insecure = true` in a trusted network"
    )]
    Insecure { origin: Origin, transport: &'static str },
    #[error("{} is longer than the limit of {limit_mib} MiB; check the path", path.display())]
    TooLong { path: PathBuf, limit_mib: u64 },
    /// A misspelt variable or a misplaced line is often the cause of the error.
    #[error("{error} (note: {})", warnings.join(" / "))]
    WithWarnings { error: Box<ConfigError>, warnings: Vec<String> },
    #[error("{0}")]
    Node(String),
    #[error(transparent)]
    Tls(#[from] chitchat::tls::TlsError),
}

impl From<ConfigError> for crate::exit::Failure {
    fn from(error: ConfigError) -> Self {
        Self::usage(error)
    }
}
