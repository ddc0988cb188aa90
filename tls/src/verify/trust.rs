//! What a node trusts: the CAs that it was given, and those that it derives from shared secrets.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

use crate::verify::chain::ChainVerifier;

/// One verifier for each source of trust. A certificate's issuer name selects which one applies.
#[derive(Debug)]
pub(crate) struct Trust {
    /// For the configured CAs.
    pub(crate) cas: Arc<ChainVerifier>,
    /// For the CAs derived from secrets. It requires no revocation lists, even if `cas` does.
    pub(crate) secrets: ChainVerifier,
}

impl Trust {
    /// Returns whether a certificate names a trusted secret's CA as its issuer, without verifying
    /// it.
    pub(crate) fn is_from_secret(&self, end_entity: &CertificateDer<'_>) -> bool {
        !self.secrets.anchors.is_empty()
            && EndEntityCert::try_from(end_entity).is_ok_and(|certificate| {
                self.secrets.anchors.iter().any(|anchor| *anchor.subject == *certificate.issuer())
            })
    }

    pub(crate) fn verifier_for(&self, end_entity: &CertificateDer<'_>) -> &ChainVerifier {
        if self.is_from_secret(end_entity) { &self.secrets } else { &self.cas }
    }
}
