//! Reads the fields of certificates that `webpki` does not expose.
//!
//! The input may come from an unauthenticated client, so text for logs is escaped and truncated.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{SubjectPublicKeyInfoDer, UnixTime};
use webpki::RawPublicKeyEntity;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{ASN1Time, X509Certificate, X509Name};

use crate::escape::shown_san;
use crate::name::dns;

/// Tag of a URI in a general name (RFC 5280, section 4.2.1.6).
const URI_TAG: u32 = 6;

/// The maximum number of characters of a subject that are shown.
///
/// This is enough to recognise a CA, but not for a client to fill the log with text of its choice.
const MAX_SUBJECT: usize = 64;
/// The maximum length of a distinguished name that is formatted, in bytes.
///
/// Ordinary names are far shorter. Formatting takes quadratic time, so a much longer one could
/// block a thread.
const MAX_NAME_LEN: usize = 1024;

/// Parses a certificate without verifying it.
pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    Some(certificate)
}

/// Returns whether `key` has signed `message`, with any algorithm that the provider supports.
pub(crate) fn is_valid_signature(
    key: &SubjectPublicKeyInfoDer<'_>,
    message: &[u8],
    signature: &[u8],
    provider: &CryptoProvider,
) -> bool {
    let Ok(key) = RawPublicKeyEntity::try_from(key) else { return false };
    let algorithms = provider.signature_verification_algorithms.all;
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

/// The validity of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
}

impl Validity {
    /// Returns the validity of a certificate, or `None` if it is malformed.
    pub(crate) fn of(der: &[u8]) -> Option<Validity> {
        let certificate = parse(der)?;
        let validity = certificate.validity();
        Some(Validity {
            not_before: system_time(validity.not_before)?,
            not_after: system_time(validity.not_after)?,
        })
    }
}

/// Returns the subject of a certificate, in a form that is safe to log.
pub(crate) fn subject(der: &[u8]) -> Option<String> {
    let certificate = parse(der)?;
    Some(shown_name(certificate.subject()))
}

/// Formats a distinguished name so that it is safe to log.
pub(crate) fn shown_name(name: &X509Name<'_>) -> String {
    if name.as_raw().len() > MAX_NAME_LEN {
        return "a very long name".to_owned();
    }
    crate::escape_untrusted(name.to_string().as_bytes(), MAX_SUBJECT)
}

pub(crate) fn unix_time(time: SystemTime) -> UnixTime {
    UnixTime::since_unix_epoch(time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO))
}

pub(crate) fn system_time(time: ASN1Time) -> Option<SystemTime> {
    let seconds = time.timestamp();
    let distance = Duration::from_secs(seconds.unsigned_abs());
    if seconds < 0 { UNIX_EPOCH.checked_sub(distance) } else { UNIX_EPOCH.checked_add(distance) }
}

/// A certificate's subject alternative names, as bytes, so that a URI with invalid UTF-8 is not
/// ignored.
#[derive(Default)]
pub(crate) struct Sans {
    pub(crate) uris: Vec<Vec<u8>>,
    /// Each starts with [`dns::PREFIX`].
    pub(crate) dns_names: Vec<Vec<u8>>,
}

impl Sans {
    /// Returns a certificate's names, or `None` if it or the extension is malformed.
    pub(crate) fn of(der: &[u8]) -> Option<Sans> {
        let certificate = parse(der)?;
        let extension = certificate.subject_alternative_name().ok()?;

        let mut sans = Sans::default();
        for name in extension.iter().flat_map(|extension| &extension.value.general_names) {
            match name {
                GeneralName::URI(uri) => sans.uris.push(uri.as_bytes().to_vec()),
                GeneralName::Invalid(tag, uri) if tag.0 == URI_TAG => sans.uris.push(uri.to_vec()),
                GeneralName::DNSName(name) => {
                    sans.dns_names.push([dns::PREFIX, name].concat().into())
                }
                _ => {}
            }
        }
        Some(sans)
    }
}

/// Returns the URIs of an unverified certificate, or else its DNS names, escaped for logs.
pub(crate) fn claimed_san(certificate: &[u8]) -> Option<Arc<str>> {
    let Sans { uris, dns_names } = Sans::of(certificate)?;
    let sans = if uris.is_empty() { dns_names } else { uris };
    (!sans.is_empty()).then(|| shown_san(&sans.join(&b", "[..])))
}
