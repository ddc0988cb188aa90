//! Errors of a node's own credentials.

use std::path::PathBuf;
use std::sync::Arc;

use crate::name::san::TemplateError;
use crate::verify::identity::IdentityError;
use crate::verify::revocation::RevocationListError;

/// Implements `Debug` as `Display`, so that `main` and `unwrap` print the message with its remedy.
macro_rules! debug_is_message {
    ($($error:ty),+) => {$(
        impl std::fmt::Debug for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }
    )+};
}
pub(crate) use debug_is_message;

debug_is_message!(TlsError);

/// An error in a node's own credentials.
///
/// If it occurs during a reload, the previous credentials stay in use.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {reason}; check the path and its permissions", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        reason: Arc<str>,
    },
    /// A file is not valid PEM.
    #[error("{} is not valid PEM: {reason}; replace the file", path.display())]
    Pem {
        /// The file.
        path: PathBuf,
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// A file has the wrong content.
    #[error("{} contains {found} instead of {expected}; {remedy}", path.display())]
    WrongContent {
        /// The file.
        path: PathBuf,
        /// The kind of content that was found.
        found: &'static str,
        /// The expected content.
        expected: &'static str,
        /// Advice on how to fix it.
        remedy: &'static str,
    },
    /// A required part of the credentials is missing.
    #[error("no {what} in {origin}; {remedy}")]
    Missing {
        /// What is missing.
        what: &'static str,
        /// Where it should be.
        origin: Arc<str>,
        /// Advice on how to fix it.
        remedy: &'static str,
    },
    /// A trusted certificate, or one of the node's own, cannot be read.
    #[error("{what} cannot be used: {reason}; issue a new one")]
    BadCertificate {
        /// The certificate.
        what: &'static str,
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// The private key cannot be used.
    #[error(
        "the private key cannot be used: {reason}; use ECDSA (P-256, P-384), Ed25519, or RSA \
         with 2048, 3072 or 4096 bits"
    )]
    BadKey {
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// The private key does not match the certificate.
    #[error(
        "the private key does not belong to the certificate; use the key of the first certificate \
         in the chain, which must be this node's own"
    )]
    KeyMismatch,
    /// A revocation list cannot be used.
    #[error(transparent)]
    RevocationList(#[from] RevocationListError),
    /// Revocation lists are required, but there is none.
    #[error("revocation lists are required, but there is none; add a list for each CA")]
    NoRevocationList,
    /// The SAN template is invalid.
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// No suitable cryptography provider is available.
    ///
    /// Either the provider does not support TLS 1.3, or none was passed and neither the `aws-lc-rs`
    /// nor the `ring` feature is enabled.
    #[error("no cryptography for TLS 1.3: {reason}")]
    Provider {
        /// The problem, and how to fix it.
        reason: Arc<str>,
    },
    /// A cluster or node id is empty or longer than 255 bytes.
    #[error("the {which} id is {len} bytes; use an id of 1 to 255 bytes")]
    BadId {
        /// "cluster" or "node".
        which: &'static str,
        /// Its length in bytes.
        len: usize,
    },
    /// Peers would reject this node's certificate.
    #[error("this node's certificate {}", describe_own_rejection(.expected, .error))]
    OwnCertificate {
        /// The SAN that it should have.
        expected: Arc<str>,
        /// The reason why peers would reject it.
        error: IdentityError,
    },
    /// There are no files to reload.
    #[error("these credentials were not read from files; pass new ones to update()")]
    NotFromFiles,
    /// The credentials come from files, so replace the files instead.
    #[error("these credentials are read from files; replace the files and call reload()")]
    FromFiles,
    /// A file is too large.
    #[error("{} is larger than the limit of {limit_mib} MiB; check the path", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// The limit in MiB.
        limit_mib: u32,
    },
    /// A shared secret is not at least 32 random bytes in base64 or hex.
    #[error("secret {position} in {origin} {reason}; {}", crate::secret::remedy(reason))]
    BadSecret {
        /// Where the secrets come from.
        origin: Arc<str>,
        /// The position of the invalid secret, starting at 1.
        position: usize,
        /// A description of the problem.
        reason: &'static str,
    },
    /// There are too many shared secrets.
    #[error("there are more than {limit} secrets in {origin}; remove the old ones")]
    TooManySecrets {
        /// Where the secrets come from.
        origin: Arc<str>,
        /// The maximum number of secrets.
        limit: usize,
    },
    /// The SAN template is a DNS name, which cannot contain this id.
    #[error(
        "the id {id:?} cannot be a label of a DNS name, as the SAN template requires; use at most \
         63 lower-case letters, digits, hyphens and underscores"
    )]
    NotALabel {
        /// The cluster or node id.
        id: Arc<str>,
    },
    /// [`TlsConfig::reconfigure`](crate::TlsConfig::reconfigure) cannot change this setting.
    #[error("{name} cannot change while the node runs; restart the node to apply it")]
    FixedSetting {
        /// The setting.
        name: &'static str,
    },
    /// The application's ALPN protocols are invalid, or could be confused with gossip.
    #[error(
        "cannot use the ALPN protocols {protocols:?}; pass at least one, such as \"http/1.1\", each \
         of 1 to 255 bytes and without the prefix \"chitchat/\""
    )]
    BadAlpn {
        /// The protocols that were passed.
        protocols: Vec<String>,
    },
    /// A file is empty. Another program may have created it, and not written to it yet.
    #[error("{} is empty, but should contain {expected}; {remedy}", path.display())]
    EmptyFile {
        /// The file.
        path: PathBuf,
        /// The expected content.
        expected: &'static str,
        /// Advice on how to fix it.
        remedy: &'static str,
    },
}

impl TlsError {
    pub(crate) fn bad_certificate(what: &'static str, reason: impl ToString) -> TlsError {
        TlsError::BadCertificate { what, reason: reason.to_string().into() }
    }
}

/// Explains why peers would reject this node's certificate.
///
/// A wrong name gets its own text, because the usual advice is about a peer's address.
fn describe_own_rejection(expected: &str, error: &IdentityError) -> String {
    match error {
        IdentityError::WrongNode { san, .. } | IdentityError::WrongCluster { san, .. } => format!(
            "was issued to \"{san}\", but this node is \"{expected}\"; use a certificate with \
             this node's name"
        ),
        _ => format!("cannot be used as {expected}: {error}"),
    }
}
