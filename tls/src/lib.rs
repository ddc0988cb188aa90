//! Mutual TLS for chitchat, with certificates that identify nodes.
//!
//! Each node's certificate contains its cluster id and node id as a URI:
//! `chitchat://<cluster_id>/<node_id>`. Both sides of a connection verify the other's certificate,
//! so every peer is authenticated and no node can impersonate another.
//!
//! - [`TlsConfig`] holds the keys and certificates of this process. Load them
//!   [from PEM files](TlsConfig::from_pem_files), which are reloaded when they change, or pass them
//!   [as DER](TlsConfig::from_der). If you have no CA, derive them
//!   [from a shared secret](TlsConfig::from_secret).
//! - [`TlsConfig::bind`] binds them to a node, and fails if peers would reject that node.
//! - [`NodeTls`] secures your own HTTP, gRPC or QUIC traffic between nodes. See
//!   [`server_config`](NodeTls::server_config) and [`client_config`](NodeTls::client_config).
//! - [`Credentials`] is for transport authors. A transport calls [`Credentials::authorize`] after
//!   the handshake to verify the peer's identity, as in the example below.
//! - `ClusterCa` (feature `dev-ca`) issues and revokes certificates for development and tests.
//!
//! ```
//! # #[cfg(feature = "dev-ca")]
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::SystemTime;
//! use chitchat_tls::{ClusterCa, PeerRole};
//!
//! // In production: TlsConfig::from_pem_files("ca.pem", "cert.pem", "key.pem")?
//! let ca = ClusterCa::generate("blue")?;
//! let node = ca.issue("node-1")?.tls_config()?.bind("blue", "node-1")?;
//!
//! // For every connection: the current configuration, for rustls or for QUIC.
//! let credentials = node.current();
//! let client_config = credentials.client_config(b"chitchat/1");
//!
//! // After the handshake: verify the peer. Here we dialled node-2, and got its certificate.
//! let peer = ca.issue("node-2")?;
//! let now = SystemTime::now();
//! let identity = credentials.authorize(peer.chain(), PeerRole::Listener, now, Some("node-2"))?;
//! assert_eq!(&*identity.san, "chitchat://blue/node-2");
//!
//! // Another node at that address is rejected, with the reason.
//! let error = credentials
//!     .authorize(ca.issue("node-3")?.chain(), PeerRole::Listener, now, Some("node-2"))
//!     .unwrap_err();
//! assert_eq!(error.kind(), "wrong_node");
//! # Ok(())
//! # }
//! # #[cfg(not(feature = "dev-ca"))]
//! # fn main() {}
//! ```
//!
//! # Certificates
//!
//! A node's certificate must have:
//!
//! - exactly one URI subject alternative name (SAN) with the scheme of the SAN template. Other SANs
//!   and the subject are ignored. Ids are percent-encoded once, except for letters, digits, `-`,
//!   `.`, `_` and `~`. Use [`TlsConfigBuilder::san_template`] for a different format, such as a
//!   SPIFFE id or a DNS name;
//! - either no extended key usage extension, or one that allows both client and server
//!   authentication, because a node acts in both roles;
//! - a chain to one of the trusted CAs. Put intermediate certificates after the node's own.
//!
//! Name constraints on URIs and directory names are not supported, so certificates from a CA with
//! such constraints are rejected. An expired CA is no longer trusted, unless it has issued this
//! node's certificate. A trusted certificate with `CA:FALSE` admits only itself.
//!
//! Several clusters can share a CA, because a certificate that names another cluster is rejected.
//!
//! # Rotation
//!
//! To rotate credentials, replace the files in any order. Renaming them, overwriting them in place
//! and updating a Kubernetes volume all work, because changes are detected by content. A change is
//! applied once it is complete and the files are consistent with each other. You can also call
//! [`TlsConfig::reload`] to reload immediately, or supply DER with [`TlsConfig::update`]. After
//! each change, transports verify the peers of their open connections again.
//!
//! To replace a CA, first add the new one to the trusted CAs of all nodes, then issue new
//! certificates, and finally remove the old CA. Add and remove each CA's revocation list together
//! with the CA. A node rejects any change that would make it distrust its own certificate, and
//! keeps using its previous credentials.
//!
//! # Revocation
//!
//! Certificate revocation lists ([`TlsConfigBuilder::crl_files`]) apply to the whole chain. For
//! each issuer and scope, the newest CRL is used, ordered by CRL number and then by date. Issuers
//! without a CRL are accepted unless CRLs are [required](TlsConfigBuilder::crl_required). An
//! expired CRL is reported, but stays in use. A CRL that was not signed by its issuer fails closed:
//! either the CRL or the chain is rejected.
//!
//! An intermediate CA can be revoked even if it is among the trusted CAs, provided that its issuer
//! is among them too.
//!
//! # Cryptography
//!
//! TLS 1.3 is provided by rustls, and chains are verified by webpki. Session resumption and early
//! data are disabled, because both would bypass certificate verification.
//!
//! The default provider is aws-lc-rs, or ring if only the `ring` feature is enabled. You can pass
//! any other rustls 0.23 [`CryptoProvider`] to
//! [`crypto_provider`](TlsConfigBuilder::crypto_provider). Nodes with different providers
//! interoperate.
//!
//! Private keys never appear in `Debug` output or errors. They are read from unencrypted files, and
//! are not wiped from memory when replaced.
//!
//! [`CryptoProvider`]: rustls::crypto::CryptoProvider

#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(all(feature = "dev-ca", not(any(feature = "aws-lc-rs", feature = "ring"))))]
compile_error!("the feature `dev-ca` of chitchat-tls needs `aws-lc-rs` or `ring`");

mod application;
mod builder;
mod config;
mod credentials;
mod der;
#[cfg(feature = "dev-ca")]
mod dev_ca;
mod error;
mod escape;
#[cfg(feature = "__fuzzing")]
mod fuzzing;
mod name;
mod node;
mod notary;
mod platform;
mod provider;
mod read;
mod rejection_log;
mod reload;
mod secret;
mod settings;
mod time_text;
mod verify;

/// For the other crates of this workspace. Not part of the API.
#[doc(hidden)]
pub mod __internal {
    pub use crate::builder::file_warnings;
    pub use crate::config::{check_files, unchanged_warning};
    pub use crate::credentials::ca_summary;
    #[cfg(feature = "__fuzzing")]
    pub use crate::fuzzing::{claimed_san, named_node, uri_sans};
    pub use crate::read::read_certificates;
    pub use crate::reload::ca_summary::CaSummary;
    pub use crate::reload::reminder::{has_only_ca_expired, is_limited_by_ca, renewal_margin};
}

pub use builder::TlsConfigBuilder;
pub use config::TlsConfig;
pub use credentials::Credentials;
#[cfg(feature = "dev-ca")]
pub use dev_ca::{
    CaError, CaOptions, ClusterCa, IssueOptions, NodeCertificate, PemFiles, RevocationList,
    RevocationListOptions, Usage,
};
pub use error::TlsError;
pub use escape::escape_untrusted;
pub use name::san::{DEFAULT_SAN_TEMPLATE, SanNames, SanTemplate, TemplateError, node_san};
pub use name::segment::{MAX_ID_LEN, SanError};
pub use node::{CredentialsEvent, NodeTls};
pub use reload::material::TlsMaterial;
pub use secret::generate_secret;
pub use verify::identity::{IdentityError, PeerIdentity, PeerRole};
pub use verify::revocation::{RevocationListError, RevocationListInfo};
