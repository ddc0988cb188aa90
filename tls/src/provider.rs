//! Selects the cryptography provider, and derives secrets from a node's private key.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::tls13::{Hkdf, HkdfExpander};
use rustls::pki_types::PrivateKeyDer;
use rustls::{CipherSuite, SupportedCipherSuite, Tls13CipherSuite};

/// Separates these secrets from others that may be derived from the same key.
const SALT: &[u8] = b"chitchat node secret v1";
/// Label for comparing keys.
const FINGERPRINT: &[u8] = b"fingerprint";

/// Returns the provider that the crate's features select, if any.
///
/// aws-lc-rs is preferred, because only its key exchange protects recorded traffic from future
/// quantum computers. The process-wide default of rustls is not used, so that no other crate
/// determines our cryptography.
pub(crate) fn default_provider() -> Option<Arc<CryptoProvider>> {
    #[cfg(feature = "aws-lc-rs")]
    return Some(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    // rustls deprecates it because of its key exchange. The feature's documentation says so.
    #[cfg(all(feature = "ring", not(feature = "aws-lc-rs")))]
    #[allow(deprecated)]
    return Some(Arc::new(rustls::crypto::ring::default_provider()));
    #[cfg(not(any(feature = "ring", feature = "aws-lc-rs")))]
    return None;
}

/// Returns the cipher suite whose hash function is used outside TLS.
///
/// The choice ignores the provider's order of preference, because derived secrets have to be
/// stable.
pub(crate) fn hashing_suite(provider: &CryptoProvider) -> Option<&'static Tls13CipherSuite> {
    let suites = || {
        provider.cipher_suites.iter().filter_map(|suite| match suite {
            SupportedCipherSuite::Tls13(suite) => Some(*suite),
            // Without the feature `tls12` of rustls there are no others.
            #[allow(unreachable_patterns)]
            _ => None,
        })
    };

    suites()
        .find(|suite| suite.common.suite == CipherSuite::TLS13_AES_128_GCM_SHA256)
        .or_else(|| suites().min_by_key(|suite| u16::from(suite.common.suite)))
}

/// Derives secrets from a private key without storing it (RFC 5869).
pub(crate) struct Secrets(Box<dyn HkdfExpander>);

impl Secrets {
    pub(crate) fn new(hkdf: &dyn Hkdf, key: &PrivateKeyDer<'_>) -> Secrets {
        Secrets(hkdf.extract_from_secret(Some(SALT), key.secret_der()))
    }

    /// Derives the secret for a caller's label.
    pub(crate) fn derive(&self, label: &[u8]) -> [u8; 32] {
        self.expand(b"app", label)
    }

    /// Returns a value for comparing private keys without revealing them.
    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        self.expand(b"own", FINGERPRINT)
    }

    /// Derives 32 bytes. `domain` keeps the labels of callers apart from this crate's own.
    fn expand(&self, domain: &[u8], label: &[u8]) -> [u8; 32] {
        let mut secret = [0; 32];
        // All hash functions of TLS 1.3 return at least 32 bytes, and HKDF allows 255 times as
        // many.
        let expanded = self.0.expand_slice(&[domain, b":", label], &mut secret);
        debug_assert!(expanded.is_ok(), "hash functions of TLS 1.3 are long enough");
        secret
    }
}
