//! Mutual TLS for chitchat: certificates that name nodes.
//!
//! Every node has a certificate that names its cluster and node in a URI:
//! `chitchat://<cluster_id>/<node_id>`. Both sides of a connection verify the other's certificate.
//! So a transport knows which node it talks to, and no node can impersonate another.
//!
//! - [`TlsConfig`] has the keys and certificates of this process, [from PEM
//!   files](TlsConfig::from_pem_files), which are reloaded when they change, or [in
//!   DER](TlsConfig::from_der). Without a CA, derive them [from a shared
//!   secret](TlsConfig::from_secret).
//! - [`TlsConfig::bind`] binds them to a node, and fails if peers would reject that node.
//! - [`NodeTls`] secures your own HTTP, gRPC or QUIC traffic between nodes: see
//!   [`server_config`](NodeTls::server_config) and [`client_config`](NodeTls::client_config).
//! - [`Credentials`] is for transports, which verify a peer's name after the handshake
//!   ([`Credentials::authorize`]), as below.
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
//! A node's certificate needs
//!
//! - exactly one URI SAN with the template's scheme. Other SANs and the subject do not matter. Ids
//!   are percent-encoded once, except for letters, digits, `-`, `.`, `_` and `~`.
//!   [`TlsConfigBuilder::san_template`] sets another form, such as a SPIFFE id or a DNS name;
//! - extended key usage for client and server authentication, because a node dials and listens, or
//!   no such extension;
//! - a chain to one of the trusted CAs. Intermediate certificates follow the node's own.
//!
//! Certificates of a CA with name constraints on URIs or directory names are rejected, because
//! these constraints are not supported. The expiry of a trusted CA's own certificate is not
//! checked. To end trust in a CA, remove it.
//!
//! Clusters may share a CA, because nodes of another cluster are rejected by their name.
//!
//! # Rotation
//!
//! Replace the files, in any order and by any means: renaming, a volume in Kubernetes, writing in
//! place. Contents are compared, and a change is applied when it is complete and all files match.
//! [`TlsConfig::reload`] does this at once, and [`TlsConfig::update`] takes DER from the
//! application. Transports then verify the peers of open connections again.
//!
//! To replace a CA, first add the new one to the trusted CAs of all nodes, then issue new
//! certificates, and then remove the old CA. If a change would make a node distrust its own
//! certificate, it is rejected, and the previous credentials stay in use.
//!
//! # Revocation
//!
//! Revocation lists ([`TlsConfigBuilder::crl_files`]) apply to the whole chain. The newest list of
//! each issuer and scope counts, by number and then by date. Issuers without a list are accepted,
//! unless lists are [required](TlsConfigBuilder::crl_required). Outdated lists stay in use, and are
//! reported. A list that its issuer has not signed admits nobody: either the list or the chain is
//! rejected.
//!
//! # Cryptography
//!
//! rustls provides TLS 1.3, and webpki verifies chains. There is no session resumption and no early
//! data, because both would bypass certificate verification.
//!
//! The default is aws-lc-rs; with only the feature `ring` it is ring. You can pass any other
//! [`CryptoProvider`] of rustls 0.23 to [`crypto_provider`](TlsConfigBuilder::crypto_provider).
//! Nodes with different providers can connect to each other.
//!
//! Private keys never appear in `Debug` output or errors. They are read from unencrypted files, and
//! not wiped from memory when replaced.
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
#[doc(hidden)]
pub mod fuzzing;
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
pub use read::read_certificates;
pub use reload::material::TlsMaterial;
pub use secret::generate_secret;
pub use verify::identity::{IdentityError, PeerIdentity, PeerRole};
pub use verify::revocation::{RevocationListError, RevocationListInfo};
