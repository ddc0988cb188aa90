//! Converts errors of `webpki` to those of TLS and of this crate.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error as TlsProtocolError, OtherError};
use webpki::Error;

use crate::verify::culprit::RejectedChain;
use crate::verify::identity::{IdentityError, PeerRole};
use crate::verify::reason::reason;
use crate::verify::trust::Trust;
use crate::verify::x509::claimed_san;

/// Converts an error for rustls, which derives the TLS alert for the peer from it.
pub(crate) fn to_rustls(error: &Error) -> TlsProtocolError {
    match error {
        Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time: *time, not_after: *not_after }
        }
        Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time: *time, not_before: *not_before }
        }
        Error::InvalidCertValidity => CertificateError::Expired,
        Error::CertRevoked => CertificateError::Revoked,
        Error::UnknownIssuer => CertificateError::UnknownIssuer,
        error if is_unknown_revocation_status(error) => CertificateError::UnknownRevocationStatus,
        error if is_purpose(error) => CertificateError::InvalidPurpose,
        error if is_signature(error) => CertificateError::BadSignature,
        error if is_encoding(error) => CertificateError::BadEncoding,
        Error::UnsupportedCriticalExtension => CertificateError::UnhandledCriticalExtension,
        error => CertificateError::Other(OtherError(Arc::new(error.clone()))),
    }
    .into()
}

/// Converts an error for reports and the log, inspecting the chain to give specific advice.
pub(crate) fn to_identity(
    error: &Error,
    role: PeerRole,
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    trust: &Trust,
) -> IdentityError {
    let san = claimed_san(end_entity);
    let reason = reason(error).into();
    let chain = RejectedChain::new(end_entity, intermediates);

    if matches!(error, Error::EndEntityUsedAsCa | Error::UnsupportedCertVersion)
        && let Some(issuer) = chain.non_ca_issuer()
    {
        let reason = format!("its issuer {issuer} lacks the extension basicConstraints CA:TRUE");
        return IdentityError::NotAllowed { san, reason: reason.into() };
    }

    match error {
        Error::CertExpired { not_after, .. } => {
            IdentityError::Expired { san, not_after: system_time(*not_after) }
        }
        Error::CertNotValidYet { not_before, .. } => {
            IdentityError::NotYetValid { san, not_before: system_time(*not_before) }
        }
        Error::EndEntityUsedAsCa => IdentityError::NotListed { san },
        Error::CertRevoked => IdentityError::Revoked { san },
        Error::UnknownRevocationStatus => IdentityError::RevocationUnknown { san },
        Error::UnknownIssuer if chain.is_from_secret() => IdentityError::WrongSecret { san },
        Error::UnknownIssuer => IdentityError::UnknownIssuer { san },
        error if is_unknown_revocation_status(error) => {
            IdentityError::RevocationListUnusable { san, reason }
        }
        error if is_purpose(error) => match chain.issuer_excluding(role) {
            Some(issuer) => IdentityError::WrongIssuerPurpose { san, issuer: issuer.into(), role },
            None => IdentityError::WrongPurpose { san, role },
        },
        error if is_signature(error) => match chain.unsupported_algorithm(&trust.cas) {
            Some(reason) => IdentityError::UnsupportedAlgorithm { san, reason: reason.into() },
            None => IdentityError::BadSignature { san, reason },
        },
        error if is_encoding(error) => IdentityError::Malformed { san, reason },
        _ => IdentityError::NotAllowed { san, reason },
    }
}

/// Returns whether a revocation list is missing or unusable.
fn is_unknown_revocation_status(error: &Error) -> bool {
    #[allow(deprecated)] // webpki may still return them.
    let deprecated = matches!(
        error,
        Error::UnsupportedCrlSignatureAlgorithm
            | Error::UnsupportedCrlSignatureAlgorithmForPublicKey
    );
    deprecated
        || matches!(
            error,
            Error::UnknownRevocationStatus
                | Error::CrlExpired { .. }
                | Error::InvalidCrlSignatureForPublicKey
                | Error::IssuerNotCrlSigner
                | Error::UnsupportedCrlSignatureAlgorithmContext(_)
                | Error::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_)
        )
}

/// Returns whether an extended key usage (EKU) excludes the peer's role.
fn is_purpose(error: &Error) -> bool {
    #[allow(deprecated)] // webpki may still return it.
    let deprecated = matches!(error, Error::RequiredEkuNotFound);
    deprecated || matches!(error, Error::RequiredEkuNotFoundContext(_) | Error::EmptyEkuExtension)
}

/// Returns whether a signature is wrong, or uses an unsupported algorithm.
fn is_signature(error: &Error) -> bool {
    #[allow(deprecated)] // webpki may still return them.
    let deprecated = matches!(
        error,
        Error::UnsupportedSignatureAlgorithm | Error::UnsupportedSignatureAlgorithmForPublicKey
    );
    deprecated
        || matches!(
            error,
            Error::InvalidSignatureForPublicKey
                | Error::SignatureAlgorithmMismatch
                | Error::UnsupportedSignatureAlgorithmContext(_)
                | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)
        )
}

/// Returns whether a certificate is malformed.
fn is_encoding(error: &Error) -> bool {
    matches!(
        error,
        Error::BadDer
            | Error::BadDerTime
            | Error::TrailingData(_)
            | Error::ExtensionValueInvalid
            | Error::MalformedExtensions
            | Error::InvalidSerialNumber
            | Error::InvalidCertValidity
            | Error::UnsupportedCertVersion
    )
}

fn system_time(time: UnixTime) -> SystemTime {
    UNIX_EPOCH.checked_add(Duration::from_secs(time.as_secs())).unwrap_or(UNIX_EPOCH)
}
