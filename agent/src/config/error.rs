//! Configuration errors. Each message names the place and the remedy.

use std::path::PathBuf;

use chitchat::tls::{IdentityError, TlsError};

use super::paths::DEFAULT_FILE;
use super::settings::Origin;
use crate::exit::Failure;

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
    #[error("{origin}: `{name}` has the wrong type; use a quoted string")]
    NotAText { origin: Origin, name: String },
    #[error("{origin}: {reason}")]
    BadValue { origin: Origin, reason: String },
    /// The value is valid on a host that has its address or interface.
    #[error("{origin}: {reason}")]
    NotOnHost { origin: Origin, reason: String },
    #[error(
        "the cluster id is missing; set `cluster` in the configuration file, CHITCHAT_CLUSTER, or \
         --cluster"
    )]
    NoCluster,
    #[error("the host name cannot be used as node id; set `node`")]
    NoHostName,
    #[error(
        "{transport} needs a shared secret or certificates; put the output of `chitchat secret` \
         into CHITCHAT_SECRET or a `secret_file`, or set `tls.ca`, `tls.cert` and `tls.key`"
    )]
    NoCredentials { transport: &'static str },
    #[error(
        "{transport} needs certificates or a shared secret, and `{missing}` is not set; set `ca`, \
         `cert` and `key` in [tls], or put the output of `chitchat secret` into CHITCHAT_SECRET or \
         a `secret_file`"
    )]
    NoCertificate { transport: &'static str, missing: &'static str },
    #[error(
        "{origin}: {transport} has no authentication or encryption; use quic, auto or tcp-tls, or \
         set `insecure = true` on a trusted network"
    )]
    Insecure { origin: Origin, transport: &'static str },
    #[error("{} is larger than the limit of {limit_mib} MiB; check the path", path.display())]
    TooLong { path: PathBuf, limit_mib: u64 },
    /// A misspelt variable or a misplaced line is often the cause of the error.
    #[error("{error} (note: {})", warnings.join(" / "))]
    WithWarnings { error: Box<ConfigError>, warnings: Vec<String> },
    #[error("{0}")]
    Node(String),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl ConfigError {
    /// The error itself, without the warnings that came with it.
    fn cause(&self) -> &ConfigError {
        match self {
            Self::WithWarnings { error, .. } => error,
            _ => self,
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        match error.cause() {
            ConfigError::NotOnHost { .. } => Self::failed(error),
            ConfigError::Tls(cause) if may_pass(cause) => Self::failed(error),
            ConfigError::Unreadable { reason, .. } | ConfigError::DefaultUnreadable(reason) => {
                Self::of_named_file(reason, &error)
            }
            _ => Self::usage(error),
        }
    }
}

/// Whether the same settings may work later. At boot, another program may still be writing the
/// credentials, or setting the clock.
fn may_pass(error: &TlsError) -> bool {
    match error {
        // Only an operator changes permissions.
        TlsError::Read { path, .. } => !crate::ownership::is_unreadable(path),
        TlsError::Missing { .. } | TlsError::Pem { .. } | TlsError::KeyMismatch => true,
        // A shell creates the file before its command writes to it.
        TlsError::EmptyFile { .. } => true,
        TlsError::OwnCertificate { error, .. } => {
            matches!(error, IdentityError::NotYetValid { .. } | IdentityError::Expired { .. })
        }
        _ => false,
    }
}
