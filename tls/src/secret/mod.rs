//! Derives a CA and node certificates from a shared secret.
//!
//! ```text
//! secret, cluster id          ──HKDF──► the CA's key   ──► the CA's certificate
//! secret, cluster id, node id ──HKDF──► the node's key ──► its certificate, signed by that CA
//! ```
//!
//! From there on, everything is ordinary mutual TLS. The derivation and the encoding of the
//! certificates must not change (docs/internals/wire-format.md), because nodes of all releases have
//! to compute the same bytes.

mod certificate;
mod text;
mod words;

use std::fmt;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::hash::HashAlgorithm;
use rustls::crypto::tls13::HkdfExpander;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SigningKey;

use crate::der::ED25519_PKCS8_PREFIX;
use crate::error::TlsError;
use crate::name::san::node_san;
pub(crate) use certificate::never;
use certificate::{Party, Role};
pub use text::generate_secret;
pub(crate) use text::{ParsedSecrets, parse, remedy};

const SALT: &[u8] = b"chitchat shared secret v1";
/// The common name of a derived CA, before its 16 hexadecimal digits.
const CA_NAME: &str = "chitchat secret ";

/// At least 32 random bytes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SharedSecret(Vec<u8>);

impl fmt::Debug for SharedSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedSecret(..)")
    }
}

/// Returns whether a distinguished name is that of a derived CA.
pub(crate) fn is_ca_name(name: &str) -> bool {
    name.strip_prefix("CN=").is_some_and(|name| name.starts_with(CA_NAME))
}

/// The CA of one secret in one cluster.
pub(crate) struct DerivedCa<'a> {
    keys: Box<dyn HkdfExpander>,
    cluster_id: &'a str,
    provider: &'a CryptoProvider,
}

impl<'a> DerivedCa<'a> {
    pub(crate) fn new(
        secret: &SharedSecret,
        cluster_id: &'a str,
        provider: &'a CryptoProvider,
    ) -> Result<DerivedCa<'a>, TlsError> {
        let mut suites = provider.cipher_suites.iter().filter_map(|suite| suite.tls13());
        let suite = suites
            .find(|suite| suite.common.hash_provider.algorithm() == HashAlgorithm::SHA256)
            .ok_or_else(unsupported_provider)?;

        let keys = suite.hkdf_provider.extract_from_secret(Some(SALT), &secret.0);
        Ok(DerivedCa { keys, cluster_id, provider })
    }

    /// Returns the CA's self-signed certificate.
    pub(crate) fn certificate(&self) -> Result<CertificateDer<'static>, TlsError> {
        let ca = self.party()?;
        certificate::issue(&ca, &ca, &Role::Ca).ok_or_else(unsupported_provider)
    }

    /// Derives the certificate and key of a node.
    ///
    /// They are the same after a restart, which QUIC's stateless reset relies on.
    pub(crate) fn issue(
        &self,
        node_id: &str,
    ) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), TlsError> {
        let key = ed25519(self.derive(&["node key", self.cluster_id, node_id])?);
        let node = Party { name: "chitchat node".to_owned(), key: self.load(key.clone_key())? };
        let role = Role::Node { san: node_san(self.cluster_id, node_id) };

        let certificate =
            certificate::issue(&self.party()?, &node, &role).ok_or_else(unsupported_provider)?;
        Ok((certificate, key))
    }

    /// Derives the CA's name and key.
    fn party(&self) -> Result<Party, TlsError> {
        let id = u64::from_be_bytes(self.derive(&["ca name", self.cluster_id])?);
        let key = self.load(ed25519(self.derive(&["ca key", self.cluster_id])?))?;
        Ok(Party { name: format!("{CA_NAME}{id:016x}"), key })
    }

    /// Derives bytes from the secret, for the purpose and ids in `parts`.
    ///
    /// Each part is prefixed with its length, so that different ids never give the same input.
    fn derive<const LEN: usize>(&self, parts: &[&str]) -> Result<[u8; LEN], TlsError> {
        let mut info = Vec::new();
        for part in parts {
            let len = part.len();
            info.push(u8::try_from(len).map_err(|_| TlsError::BadId { which: "node", len })?);
            info.extend(part.bytes());
        }

        let mut derived = [0; LEN];
        self.keys.expand_slice(&[&info], &mut derived).map_err(|_| unsupported_provider())?;
        Ok(derived)
    }

    fn load(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, TlsError> {
        self.provider.key_provider.load_private_key(key).map_err(|_| unsupported_provider())
    }
}

/// Wraps a seed as an Ed25519 private key in PKCS #8.
fn ed25519(seed: [u8; 32]) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8([&ED25519_PKCS8_PREFIX[..], &seed].concat().into())
}

fn unsupported_provider() -> TlsError {
    let reason = "a shared secret needs SHA-256 and Ed25519; use another provider";
    TlsError::Provider { reason: reason.into() }
}
