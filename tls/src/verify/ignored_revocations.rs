//! Warns about certificates that are accepted although a revocation list names them.
//!
//! A list only applies to the certificates of the key that has signed it, because unrelated CAs can
//! share a name and serial numbers. But a CA with a new key may mean to revoke a certificate of its
//! old one (RFC 5280, section 6.3.3). A list does not say which key issued a serial number, so this
//! only shows once a peer presents the certificate.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustls::crypto::CryptoProvider;
use webpki::{Cert, VerifiedPath};

use crate::der;
use crate::verify::revocation::{RevocationListInfo, RevocationLists, with_issuer_keys};
use crate::verify::x509::{claimed_san, subject};

/// The maximum number of warnings for one version of the credentials. A list may name every node.
const MAX_WARNINGS: usize = 16;

/// The warnings so far. Each reload starts without any, and verifies all members again.
#[derive(Debug, Default)]
pub(crate) struct IgnoredRevocations(Mutex<Warnings>);

#[derive(Debug, Default)]
struct Warnings {
    all: BTreeSet<String>,
    unlogged: Vec<String>,
}

impl IgnoredRevocations {
    /// Records a warning for each listed certificate on a path that has been accepted.
    pub(super) fn check(
        &self,
        path: &VerifiedPath<'_>,
        lists: &RevocationLists,
        provider: &CryptoProvider,
    ) {
        for (certificate, key) in with_issuer_keys(path) {
            let list =
                lists.find_unverified(certificate.issuer(), certificate.serial(), &key, provider);
            if let Some(list) = list {
                self.record(warning(certificate, list));
            }
        }
    }

    fn record(&self, warning: String) {
        let mut warnings = self.lock();
        if warnings.all.len() < MAX_WARNINGS && !warnings.all.contains(&warning) {
            warnings.all.insert(warning.clone());
            warnings.unlogged.push(warning);
        }
    }

    /// Logs each warning once. This is a separate step, because the QUIC transport silences the log
    /// during handshakes.
    pub(crate) fn log_new(&self) {
        let unlogged = std::mem::take(&mut self.lock().unlogged);
        for warning in unlogged {
            tracing::warn!("{warning}");
        }
    }

    pub(crate) fn warnings(&self) -> BTreeSet<String> {
        self.lock().all.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Warnings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn warning(certificate: &Cert<'_>, list: &RevocationListInfo) -> String {
    let encoded = certificate.der();
    let name = claimed_san(&encoded).or_else(|| subject(&encoded).map(Into::into));
    let serial: Vec<_> =
        der::significant(certificate.serial()).iter().map(|byte| format!("{byte:02X}")).collect();

    format!(
        "the certificate of {} stays trusted although its serial number {} is on {}, because that \
         list cannot be verified with the key that issued the certificate; to revoke it, publish a \
         valid list from that key, or stop trusting the key",
        name.unwrap_or_default(),
        serial.concat(),
        list.name()
    )
}
