//! A certificate authority for development and tests.
//!
//! Besides ordinary certificates, it can issue ones that a real CA must not: expired, for the wrong
//! node, or for none.

mod ca;
mod certificate;
mod issue;
mod pem_file;
mod revoke;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, SerialNumber, date_time_ymd};

use crate::error::debug_is_message;
use crate::name::san::TemplateError;

pub use ca::{CaOptions, ClusterCa};
pub use certificate::{NodeCertificate, PemFiles};
pub use issue::{IssueOptions, Usage};
pub use revoke::{RevocationList, RevocationListOptions};

const DAY: Duration = Duration::from_hours(24);
/// Certificates and lists are valid from this long ago. Without it, a host whose clock is slow
/// would reject a fresh certificate. An hour covers ordinary drift, and adds little to the
/// validity.
const BACKDATED: Duration = Duration::from_hours(1);
/// The last second that a certificate can express: 9999-12-31 23:59:59 UTC.
const LAST_SECOND: u64 = 253_402_300_799;

debug_is_message!(CaError);

/// An error from the development CA.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CaError {
    /// A certificate, key or list cannot be created or read.
    #[error("cannot {action}: {reason}")]
    Crypto {
        /// What was attempted.
        action: &'static str,
        /// A description of the problem.
        reason: Arc<str>,
    },
    /// A file cannot be written or read.
    #[error("cannot access {}: {reason}; check the path and its permissions", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        reason: Arc<str>,
    },
    /// The SAN template is invalid.
    #[error(transparent)]
    Template(#[from] TemplateError),
    /// A cluster or node id is empty or longer than 255 bytes.
    #[error("the {which} id is {len} bytes; use an id of 1 to 255 bytes")]
    BadId {
        /// "cluster" or "node".
        which: &'static str,
        /// Its length in bytes.
        len: usize,
    },
    /// The validity ends before it begins.
    #[error("the validity ends before it begins; swap `not_before` and `not_after`")]
    BadValidity,
    /// One of the [`hosts`](IssueOptions::hosts) cannot be put into the certificate.
    #[error("the host {host:?} {reason}")]
    BadHost {
        /// The host, as given.
        host: Arc<str>,
        /// The problem, and how to fix it.
        reason: &'static str,
    },
}

/// Returns a function that converts an error of rcgen, naming the action that failed.
fn failed(action: &'static str) -> impl Fn(rcgen::Error) -> CaError {
    move |error| CaError::Crypto { action, reason: error.to_string().into() }
}

/// Generates a P-256 key. Verifying its signatures takes a fraction of the CPU time of P-384,
/// rcgen's default, and nodes verify one for each member.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

fn check_id(which: &'static str, id: &str) -> Result<(), CaError> {
    let len = id.len();
    if (1..=crate::MAX_ID_LEN).contains(&len) { Ok(()) } else { Err(CaError::BadId { which, len }) }
}

/// Returns the whole seconds since 1970, clamped to what a certificate can express.
fn since_epoch(time: SystemTime) -> Duration {
    let seconds = time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    Duration::from_secs(seconds.min(LAST_SECOND))
}

/// Sets a certificate's validity to the given start and end, or else to `lifetime` from now.
fn set_validity(
    params: &mut CertificateParams,
    validity: Option<(SystemTime, SystemTime)>,
    lifetime: Duration,
) -> Result<(), CaError> {
    let (not_before, not_after) =
        validity.unwrap_or_else(|| default_validity(SystemTime::now(), lifetime));
    if not_after < not_before {
        return Err(CaError::BadValidity);
    }

    params.not_before = date_time_ymd(1970, 1, 1) + since_epoch(not_before);
    params.not_after = date_time_ymd(1970, 1, 1) + since_epoch(not_after);
    Ok(())
}

/// Generates a serial number of 16 random bytes.
fn random_serial() -> Result<SerialNumber, CaError> {
    let mut serial = [0; 16];
    getrandom::fill(&mut serial).map_err(|error| CaError::Crypto {
        action: "generate a serial number",
        reason: error.to_string().into(),
    })?;

    // Make the number positive and avoid a leading zero, so that DER encodes exactly these bytes.
    serial[0] = serial[0] & 0x7f | 0x40;
    Ok(SerialNumber::from(serial.to_vec()))
}

/// Returns a period from [`BACKDATED`] before `now` until `validity` after it.
fn default_validity(now: SystemTime, validity: Duration) -> (SystemTime, SystemTime) {
    (now.checked_sub(BACKDATED).unwrap_or(UNIX_EPOCH), now.checked_add(validity).unwrap_or(now))
}
