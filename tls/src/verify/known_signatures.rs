//! Caches valid signatures, which account for most of the CPU time of verifying a chain.
//!
//! The same signatures recur: a node verifies a chain once for each role and again to identify its
//! CA, and chains share their intermediate CAs and revocation lists.

use std::collections::HashSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::crypto::hash::{Hash, Output};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, FipsStatus, InvalidSignature, SignatureVerificationAlgorithm,
};

use crate::provider::hashing_suite;

/// The size at which the cache is cleared, so that replaced certificates do not accumulate.
///
/// It must exceed the number of certificates in a cluster, or the cache would be cleared
/// constantly. Only trusted CAs can add an entry.
const MAX_KNOWN: usize = 8_192;

/// A provider's signature algorithms, wrapped so that each valid signature is verified only once.
///
/// Whether a signature is valid depends only on the key, the message and the signature, so this
/// changes no result.
#[derive(Debug)]
pub(crate) struct Algorithms(Vec<CachingAlgorithm>);

impl Algorithms {
    pub(crate) fn new(provider: &CryptoProvider) -> Algorithms {
        let WebPkiSupportedAlgorithms { all, .. } = provider.signature_verification_algorithms;
        let hash = hashing_suite(provider).map(|suite| suite.common.hash_provider);
        let known = Arc::new(KnownSignatures { hash, valid: Mutex::default() });

        let with_cache = |inner: &&'static dyn SignatureVerificationAlgorithm| CachingAlgorithm {
            inner: *inner,
            known: Arc::clone(&known),
        };
        Algorithms(all.iter().map(with_cache).collect())
    }

    /// Returns the algorithms in the form that webpki expects.
    pub(crate) fn all(&self) -> Vec<&dyn SignatureVerificationAlgorithm> {
        self.0.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect()
    }
}

/// The cache that all algorithms share.
struct KnownSignatures {
    /// `None` if the provider has no suitable hash function, which disables the cache.
    hash: Option<&'static dyn Hash>,
    /// Hashes of keys with their messages and signatures.
    valid: Mutex<HashSet<Box<[u8]>>>,
}

impl KnownSignatures {
    /// Returns the cache key for an algorithm with a public key, a message and a signature.
    fn hash(&self, algorithm: &CachingAlgorithm, parts: [&[u8]; 3]) -> Option<Output> {
        let mut context = self.hash?.start();
        let ids = [algorithm.public_key_alg_id(), algorithm.signature_alg_id()];
        for part in ids.iter().map(AsRef::as_ref).chain(parts) {
            context.update(&part.len().to_le_bytes());
            context.update(part);
        }
        Some(context.finish())
    }
}

impl fmt::Debug for KnownSignatures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KnownSignatures").finish_non_exhaustive()
    }
}

/// An algorithm that consults the cache first.
#[derive(Debug)]
struct CachingAlgorithm {
    inner: &'static dyn SignatureVerificationAlgorithm,
    known: Arc<KnownSignatures>,
}

impl SignatureVerificationAlgorithm for CachingAlgorithm {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = self.known.hash(self, [public_key, message, signature]);
        // Nothing that happens under this lock can panic half-way.
        let valid = || self.known.valid.lock().unwrap_or_else(PoisonError::into_inner);
        if hash.as_ref().is_some_and(|hash| valid().contains(hash.as_ref())) {
            return Ok(());
        }

        self.inner.verify_signature(public_key, message, signature)?;

        if let Some(hash) = hash {
            let mut valid = valid();
            if valid.len() >= MAX_KNOWN {
                valid.clear();
            }
            valid.insert(hash.as_ref().into());
        }
        Ok(())
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }

    fn fips_status(&self) -> FipsStatus {
        self.inner.fips_status()
    }

    fn fips(&self) -> bool {
        self.inner.fips()
    }
}

#[cfg(all(test, feature = "aws-lc-rs"))]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use rustls::pki_types::alg_id;

    use super::*;

    /// Accepts a signature that equals the message, and counts.
    #[derive(Debug, Default)]
    struct Counting(AtomicUsize);

    impl SignatureVerificationAlgorithm for Counting {
        fn verify_signature(
            &self,
            _public_key: &[u8],
            message: &[u8],
            signature: &[u8],
        ) -> Result<(), InvalidSignature> {
            self.0.fetch_add(1, Relaxed);
            if message == signature { Ok(()) } else { Err(InvalidSignature) }
        }

        fn public_key_alg_id(&self) -> AlgorithmIdentifier {
            alg_id::ECDSA_P256
        }

        fn signature_alg_id(&self) -> AlgorithmIdentifier {
            alg_id::ECDSA_SHA256
        }
    }

    #[test]
    fn a_valid_signature_is_verified_once_and_no_other_is_taken_for_it() {
        static INNER: Counting = Counting(AtomicUsize::new(0));
        static ALL: [&dyn SignatureVerificationAlgorithm; 1] = [&INNER];
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.signature_verification_algorithms.all = &ALL;
        let algorithms = Algorithms::new(&provider);
        let verify = |key: &[u8], message: &[u8], signature: &[u8]| {
            algorithms.all()[0].verify_signature(key, message, signature).is_ok()
        };
        assert!(verify(b"k", b"message", b"message"));
        assert!(verify(b"k", b"message", b"message"));
        assert_eq!(INNER.0.load(Relaxed), 1);
        // The same bytes, cut elsewhere, and with another key.
        assert!(!verify(b"k", b"messagem", b"essage"));
        assert!(!verify(b"km", b"essage", b"message"));
        assert_eq!(INNER.0.load(Relaxed), 3);
        assert!(!verify(b"k", b"messagem", b"essage"), "an invalid one is not remembered");
        assert!(verify(b"l", b"message", b"message"));
        assert_eq!(INNER.0.load(Relaxed), 5);
    }

    #[test]
    fn the_signature_cache_is_bounded() {
        static INNER: Counting = Counting(AtomicUsize::new(0));
        static ALL: [&dyn SignatureVerificationAlgorithm; 1] = [&INNER];
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.signature_verification_algorithms.all = &ALL;
        let algorithms = Algorithms::new(&provider);

        for key in (0..=MAX_KNOWN).chain([0]) {
            algorithms.all()[0].verify_signature(&key.to_le_bytes(), b"same", b"same").unwrap();
        }

        assert_eq!(INNER.0.load(Relaxed), MAX_KNOWN + 2, "the first signature was evicted");
    }
}
