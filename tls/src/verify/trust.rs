//! What a node trusts: the CAs that it was given, and those that it derives from shared secrets.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

use crate::verify::chain::ChainVerifier;

#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) cas: Arc<ChainVerifier>,
    /// Needs no revocation lists, even if the CAs do.
    pub(crate) secrets: ChainVerifier,
}

impl Trust {
    /// Whether a certificate names a trusted secret as its issuer.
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
