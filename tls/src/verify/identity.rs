//! A peer's verified identity, and the reasons to reject one.

use std::sync::Arc;
use std::time::SystemTime;

use crate::error::debug_is_message;
use crate::name::segment::SanError;
use crate::time_text::Utc;

/// The role of a peer on a connection. Its certificate must be usable for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PeerRole {
    /// The peer opened the connection (TLS client authentication).
    Dialler,
    /// The peer accepted the connection (TLS server authentication).
    Listener,
}

/// A verified peer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerIdentity {
    /// The node that the certificate names.
    pub node_id: Arc<str>,
    /// The SAN that names it, exactly as in the certificate.
    pub san: Arc<str>,
    /// The earliest expiry in the verified chain.
    ///
    /// After that, reject the peer, even on an open connection.
    pub not_after: SystemTime,
}

debug_is_message!(IdentityError);

/// The reason why a peer's certificate was rejected.
///
/// `san` in each variant is the name in the certificate, truncated and escaped for logs; several
/// are separated by commas. It is untrusted, unless the chain was verified ([`WrongCluster`],
/// [`WrongNode`], [`BadSan`], [`NoSan`], [`SeveralSans`]).
///
/// [`WrongCluster`]: Self::WrongCluster
/// [`WrongNode`]: Self::WrongNode
/// [`BadSan`]: Self::BadSan
/// [`NoSan`]: Self::NoSan
/// [`SeveralSans`]: Self::SeveralSans
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// The peer has no certificate.
    #[error("no certificate was presented; every node of the cluster needs one")]
    NoCertificate,
    /// A certificate of the chain cannot be read.
    #[error("the certificate{} cannot be read ({reason}); issue a new one", named(.san))]
    Malformed {
        /// The name in the certificate.
        san: Option<Arc<str>>,
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// The chain does not lead to a trust anchor.
    #[error(
        "the certificate{} was not issued by a CA that is trusted here; check the trusted CAs, and \
         that the chain includes all intermediate certificates",
        named(.san)
    )]
    UnknownIssuer {
        /// The name in the certificate.
        san: Option<Arc<str>>,
    },
    /// A signature in the chain is wrong, usually because a CA has a new key under its old name.
    #[error(
        "a signature in the chain of the certificate{} is invalid ({reason}); if its CA has a new \
         key, trust both the old and the new CA on all nodes, and otherwise reissue it",
        named(.san)
    )]
    BadSignature {
        /// The name in the certificate.
        san: Option<Arc<str>>,
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// A certificate of the chain has expired.
    #[error(
        "the certificate{} or its issuer expired at {}; renew it, unless this host's clock is \
         wrong",
        named(.san),
        Utc(*.not_after)
    )]
    Expired {
        /// The name in the certificate.
        san: Option<Arc<str>>,
        /// When it expired.
        not_after: SystemTime,
    },
    /// A certificate of the chain is not valid yet. Peers allow five minutes of clock skew.
    #[error(
        "the certificate{} or its issuer is valid only from {}; check this host's clock",
        named(.san),
        Utc(*.not_before)
    )]
    NotYetValid {
        /// The name in the certificate.
        san: Option<Arc<str>>,
        /// Start of its validity.
        not_before: SystemTime,
    },
    /// A certificate of the chain has been revoked.
    #[error(
        "the certificate{} or its issuer has been revoked; to readmit the node, issue a new one \
         with a new key",
        named(.san)
    )]
    Revoked {
        /// The name in the certificate.
        san: Option<Arc<str>>,
    },
    /// Revocation lists are required, and an issuer in the chain has none.
    #[error(
        "no revocation list covers the certificate{}; add the list of every issuer in its chain",
        named(.san)
    )]
    RevocationUnknown {
        /// The name in the certificate.
        san: Option<Arc<str>>,
    },
    /// The revocation list of an issuer in the chain cannot be used.
    #[error(
        "the revocation list for the issuer of the certificate{} cannot be used ({reason}); \
         replace the list",
        named(.san)
    )]
    RevocationListUnusable {
        /// The name in the certificate.
        san: Option<Arc<str>>,
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// The certificate may not be used for the peer's role.
    #[error(
        "the certificate{} is not meant for TLS {} authentication; issue it for both client and \
         server authentication",
        named(.san),
        role_name(*.role)
    )]
    WrongPurpose {
        /// The name in the certificate.
        san: Option<Arc<str>>,
        /// The peer's role.
        role: PeerRole,
    },
    /// The chain violates a constraint of an issuer, or has an unsupported one.
    ///
    /// Name constraints on URIs or directory names are not supported, and therefore rejected.
    #[error(
        "the chain of the certificate{} is not allowed ({reason}); correct this and issue it again",
        named(.san)
    )]
    NotAllowed {
        /// The name in the certificate.
        san: Option<Arc<str>>,
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// The certificate has no SAN of the template's type, URI or DNS name.
    #[error(
        "the certificate has no {} SAN, expected {expected}; issue it with that SAN, or set a SAN \
         template that matches it",
        if .expected.starts_with(crate::name::dns::PREFIX) { "DNS" } else { "URI" }
    )]
    NoSan {
        /// The expected SAN.
        expected: Arc<str>,
    },
    /// The certificate has several URIs with the template's scheme, or DNS names that match it.
    #[error(
        "the certificate has several SANs of one form ({san}), expected {expected}; issue \
         it with exactly one"
    )]
    SeveralSans {
        /// All these SANs.
        san: Arc<str>,
        /// The expected SAN.
        expected: Arc<str>,
    },
    /// The certificate's SAN names no node.
    #[error(
        "the certificate's SAN {san} is not a valid node name ({error}), expected {expected}; \
         issue it with that SAN"
    )]
    BadSan {
        /// The SAN.
        san: Arc<str>,
        /// The expected SAN.
        expected: Arc<str>,
        /// A description of the problem.
        error: SanError,
    },
    /// The certificate names a node of another cluster.
    #[error(
        "the certificate was issued for another cluster ({san}), expected {expected}; check the \
         cluster id and the seeds"
    )]
    WrongCluster {
        /// The SAN.
        san: Arc<str>,
        /// The expected SAN.
        expected: Arc<str>,
    },
    /// The certificate names another node.
    #[error(
        "the certificate was issued to another node ({san}), expected {expected}; check for a \
         stale address or a misplaced certificate"
    )]
    WrongNode {
        /// The SAN.
        san: Arc<str>,
        /// The expected SAN.
        expected: Arc<str>,
    },
    /// The certificate comes from a shared secret that is not trusted here, or from another cluster.
    #[error(
        "wrong secret or cluster id in the certificate{}; give all nodes the same secret and \
         cluster id",
        named(.san)
    )]
    WrongSecret {
        /// The name in the certificate.
        san: Option<Arc<str>>,
    },
    /// An intermediate CA may not be used for the peer's role. Its kind is `wrong_purpose`.
    #[error(
        "the intermediate CA {issuer} above the certificate{} is not meant for TLS {} \
         authentication; use a CA whose extended key usage has clientAuth and serverAuth, or is \
         absent",
        named(.san),
        role_name(*.role)
    )]
    WrongIssuerPurpose {
        /// The name in the certificate.
        san: Option<Arc<str>>,
        /// The subject of the intermediate CA, truncated and escaped.
        issuer: Arc<str>,
        /// The peer's role.
        role: PeerRole,
    },
    /// The cryptography provider lacks an algorithm of the chain. Its kind is `bad_signature`.
    #[error(
        "the certificate{} cannot be verified: {reason}; use P-256, P-384 or RSA of at least 2048 \
         bits with SHA-256 or SHA-384, or Ed25519, which all providers support",
        named(.san)
    )]
    UnsupportedAlgorithm {
        /// The name in the certificate.
        san: Option<Arc<str>>,
        /// The algorithm, the CA that uses it, and the provider that has it.
        reason: Arc<str>,
    },
    /// A trusted certificate that is no CA, and only admits itself, has signed this one. Its kind is
    /// `not_allowed`.
    #[error(
        "the certificate{} is not in the CA file, and its issuer there is no CA; if it renews a \
         self-signed certificate, add it to all CA files, and otherwise issue it from a CA",
        named(.san)
    )]
    NotListed {
        /// The name in the certificate.
        san: Option<Arc<str>>,
    },
}

impl IdentityError {
    /// Returns a label for counters and metrics.
    ///
    /// This is the variant's name in `snake_case`, unless its documentation states another.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::NoCertificate => "no_certificate",
            Self::Malformed { .. } => "malformed",
            Self::UnknownIssuer { .. } => "unknown_issuer",
            Self::WrongSecret { .. } => "wrong_secret",
            Self::BadSignature { .. } | Self::UnsupportedAlgorithm { .. } => "bad_signature",
            Self::Expired { .. } => "expired",
            Self::NotYetValid { .. } => "not_yet_valid",
            Self::Revoked { .. } => "revoked",
            Self::RevocationUnknown { .. } => "revocation_unknown",
            Self::RevocationListUnusable { .. } => "revocation_list_unusable",
            Self::WrongPurpose { .. } | Self::WrongIssuerPurpose { .. } => "wrong_purpose",
            Self::NotAllowed { .. } | Self::NotListed { .. } => "not_allowed",
            Self::NoSan { .. } => "no_san",
            Self::SeveralSans { .. } => "several_sans",
            Self::BadSan { .. } => "bad_san",
            Self::WrongCluster { .. } => "wrong_cluster",
            Self::WrongNode { .. } => "wrong_node",
        }
    }

    /// Returns the name in the certificate, truncated and escaped, if it has a readable SAN.
    #[must_use]
    pub fn presented(&self) -> Option<&str> {
        match self {
            Self::NoCertificate | Self::NoSan { .. } => None,
            Self::Malformed { san, .. }
            | Self::UnknownIssuer { san }
            | Self::BadSignature { san, .. }
            | Self::Expired { san, .. }
            | Self::NotYetValid { san, .. }
            | Self::Revoked { san }
            | Self::WrongSecret { san }
            | Self::NotListed { san }
            | Self::WrongIssuerPurpose { san, .. }
            | Self::UnsupportedAlgorithm { san, .. }
            | Self::RevocationUnknown { san }
            | Self::RevocationListUnusable { san, .. }
            | Self::WrongPurpose { san, .. }
            | Self::NotAllowed { san, .. } => san.as_deref(),
            Self::SeveralSans { san, .. }
            | Self::BadSan { san, .. }
            | Self::WrongCluster { san, .. }
            | Self::WrongNode { san, .. } => Some(san),
        }
    }
}

/// Returns the SAN with a leading space, if there is one, to insert after "the certificate".
fn named(san: &Option<Arc<str>>) -> String {
    san.as_ref().map(|san| format!(" {san}")).unwrap_or_default()
}

fn role_name(role: PeerRole) -> &'static str {
    match role {
        PeerRole::Dialler => "client",
        PeerRole::Listener => "server",
    }
}
