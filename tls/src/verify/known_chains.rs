//! Remembers the verdicts on certificate chains, because a server checks its client for each
//! request. A full check hashes the issuer's whole revocation list, and tries each CA of that name.
//!
//! A verdict depends on the chain, the role, the time, and the trusted CAs and lists. The first two
//! are its key, it states the times at which it holds, and each reload starts with an empty cache.

use std::collections::HashMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use rustls::crypto::hash::Hash;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::Error;

use crate::verify::identity::PeerRole;
use crate::verify::x509::unix_time;

/// Above this number, all verdicts are forgotten, so that renewed certificates do not pile up. A
/// member needs one for each role. Only a chain that leads to a trusted CA can add one.
const MAX_KNOWN: usize = 16_384;

pub(crate) struct KnownChains {
    hash: &'static dyn Hash,
    /// By the hash of role and chain.
    verdicts: Mutex<HashMap<Box<[u8]>, Verdict>>,
}

struct Verdict {
    holds: RangeInclusive<UnixTime>,
    /// `None` if the chain is revoked.
    expiry: Option<SystemTime>,
}

impl KnownChains {
    pub(crate) fn new(hash: &'static dyn Hash) -> KnownChains {
        KnownChains { hash, verdicts: Mutex::default() }
    }

    /// Returns when a valid chain expires. Calls `verify` unless its result is known.
    pub(crate) fn get_or_verify<'a>(
        &self,
        chain: impl Iterator<Item = &'a CertificateDer<'a>>,
        role: PeerRole,
        now: UnixTime,
        verify: impl FnOnce() -> Result<SystemTime, Error>,
    ) -> Result<SystemTime, Error> {
        let mut context = self.hash.start();
        context.update(&[role as u8]);
        for certificate in chain {
            context.update(&certificate.len().to_le_bytes());
            context.update(certificate);
        }
        let key = context.finish();
        let lock = || self.verdicts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(verdict) = lock().get(key.as_ref()).filter(|it| it.holds.contains(&now)) {
            return verdict.expiry.ok_or(Error::CertRevoked);
        }

        let result = verify();
        let verdict = match result {
            // Outdated lists stay in use, so only the certificates limit the time.
            Ok(expiry) => Verdict { holds: now..=unix_time(expiry), expiry: Some(expiry) },
            // Only for this second: later, another path to a CA may become valid.
            Err(Error::CertRevoked) => Verdict { holds: now..=now, expiry: None },
            Err(_) => return result,
        };
        let mut verdicts = lock();
        if verdicts.len() >= MAX_KNOWN {
            verdicts.clear();
        }
        verdicts.insert(key.as_ref().into(), verdict);
        result
    }
}

impl fmt::Debug for KnownChains {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KnownChains").finish_non_exhaustive()
    }
}
