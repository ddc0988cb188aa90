//! Caches the results of verifying certificate chains.
//!
//! An application's server checks its client on each request, and a full check is expensive: it
//! hashes the issuer's whole revocation list, and tries each CA of that name.
//!
//! A result (*verdict*) depends on the chain, the peer's role, the time, and the trusted CAs and
//! revocation lists. The chain and role form the cache key, each verdict records the period in
//! which it applies, and each reload of the credentials starts with an empty cache.

use std::collections::HashMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use rustls::crypto::hash::{Hash, Output};
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::Error;

use crate::verify::identity::PeerRole;
use crate::verify::x509::unix_time;

/// The size at which the cache is cleared, so that replaced certificates do not accumulate.
///
/// A member needs one entry for each role. Only a chain that leads to a trusted CA can add one.
const MAX_KNOWN: usize = 16_384;

/// The verdicts on accepted and revoked chains. Other failures are not cached.
pub(crate) struct KnownChains {
    hash: &'static dyn Hash,
    /// By the hash of role and chain.
    verdicts: Mutex<HashMap<Box<[u8]>, Verdict>>,
}

struct Verdict {
    /// The times for which this verdict may be reused.
    period: RangeInclusive<UnixTime>,
    /// When the chain expires, or `None` if it is revoked.
    expiry: Option<SystemTime>,
}

impl KnownChains {
    pub(crate) fn new(hash: &'static dyn Hash) -> KnownChains {
        KnownChains { hash, verdicts: Mutex::default() }
    }

    /// Returns when a valid chain expires, calling `verify` unless the result is cached.
    ///
    /// The lock is not held during `verify`, so two threads may verify the same chain.
    pub(crate) fn get_or_verify<'a>(
        &self,
        chain: impl Iterator<Item = &'a CertificateDer<'a>>,
        role: PeerRole,
        now: UnixTime,
        verify: impl FnOnce() -> Result<SystemTime, Error>,
    ) -> Result<SystemTime, Error> {
        let key = self.key(chain, role);
        let lock = || self.verdicts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(verdict) = lock().get(key.as_ref())
            && verdict.period.contains(&now)
        {
            return verdict.expiry.ok_or(Error::CertRevoked);
        }

        let result = verify();
        let verdict = match result {
            // Outdated lists stay in use, so only the certificates limit the time.
            Ok(expiry) => Verdict { period: now..=unix_time(expiry), expiry: Some(expiry) },
            // Only for this second: later, another path to a CA may become valid.
            Err(Error::CertRevoked) => Verdict { period: now..=now, expiry: None },
            Err(_) => return result,
        };

        let mut verdicts = lock();
        if verdicts.len() >= MAX_KNOWN {
            verdicts.clear();
        }
        verdicts.insert(key.as_ref().into(), verdict);
        result
    }

    fn key<'a>(
        &self,
        chain: impl Iterator<Item = &'a CertificateDer<'a>>,
        role: PeerRole,
    ) -> Output {
        let mut context = self.hash.start();
        context.update(&[role as u8]);
        for certificate in chain {
            context.update(&certificate.len().to_le_bytes());
            context.update(certificate);
        }
        context.finish()
    }
}

impl fmt::Debug for KnownChains {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KnownChains").finish_non_exhaustive()
    }
}

#[cfg(all(test, feature = "aws-lc-rs"))]
mod tests {
    use super::*;
    use crate::provider::hashing_suite;

    #[test]
    fn the_chain_cache_is_bounded() {
        let suite = hashing_suite(&rustls::crypto::aws_lc_rs::default_provider()).unwrap();
        let cache = KnownChains::new(suite.common.hash_provider);

        for index in 0..=MAX_KNOWN {
            let chain = [CertificateDer::from(index.to_le_bytes().to_vec())];
            let accept = || Ok(SystemTime::now());
            cache.get_or_verify(chain.iter(), PeerRole::Dialler, UnixTime::now(), accept).unwrap();
        }

        assert!((1..=MAX_KNOWN).contains(&cache.verdicts.lock().unwrap().len()));
    }
}
