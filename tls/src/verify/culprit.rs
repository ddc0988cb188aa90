//! Finds the certificate at fault in a rejected chain, which `webpki` does not name. The result is
//! only for messages.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::X509Certificate;

use crate::der;
use crate::verify::algorithm;
use crate::verify::chain::{ChainVerifier, MAX_INTERMEDIATES};
use crate::verify::identity::PeerRole;
use crate::verify::x509::shown_name;

/// No provider accepts shorter RSA keys.
const MIN_RSA_BITS: usize = 2048;

/// The readable certificates of a chain, the node's own first.
pub(crate) struct RejectedChain<'a>(Vec<X509Certificate<'a>>);

impl<'a> RejectedChain<'a> {
    pub(crate) fn new(end_entity: &'a [u8], intermediates: &'a [CertificateDer<'_>]) -> Self {
        let intermediates = intermediates.iter().take(MAX_INTERMEDIATES).map(|der| &**der);
        let parsed = std::iter::once(end_entity).chain(intermediates);
        Self(
            parsed
                .map_while(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1))
                .collect(),
        )
    }

    pub(crate) fn is_from_secret(&self) -> bool {
        self.0.first().is_some_and(|own| crate::secret::is_ca_name(&shown_name(own.issuer())))
    }

    /// The intermediate CA whose extended key usage excludes `role`, unless the node's own does.
    pub(crate) fn issuer_excluding(&self, role: PeerRole) -> Option<String> {
        let at = self.0.iter().position(|certificate| {
            certificate.extended_key_usage().ok().flatten().is_some_and(|usage| match role {
                PeerRole::Dialler => !usage.value.client_auth,
                PeerRole::Listener => !usage.value.server_auth,
            })
        })?;
        (at > 0).then(|| shown_name(self.0[at].subject()))
    }

    /// The intermediate certificate that is not that of a CA, for example for lack of extensions.
    pub(crate) fn issuer_that_is_no_ca(&self) -> Option<String> {
        let issuer = self.0.iter().skip(1).find(|certificate| !certificate.is_ca())?;
        Some(shown_name(issuer.subject()))
    }

    /// The signature or issuer's key that the provider does not support.
    pub(crate) fn unsupported_algorithm(&self, verifier: &ChainVerifier) -> Option<String> {
        let supported = verifier.provider.signature_verification_algorithms.all;
        // The signature of a root on itself is never verified.
        let mut issued = self.0.iter().filter(|cert| cert.issuer() != cert.subject());
        issued.find_map(|certificate| {
            let issuer = shown_name(certificate.issuer());
            let signature = der::fields(certificate.as_raw()).get(1)?.data;
            if supported.iter().all(|known| *known.signature_alg_id() != *signature) {
                let fault = algorithm::unsupported(&algorithm::name(signature));
                return Some(format!("{fault}, and {issuer} signs with it"));
            }
            let key = self.issuer_key(certificate, verifier)?;
            let key = der::fields(&key);
            let (kind, public) = (key.first()?.data, key.get(1)?.data);
            let name = algorithm::name(kind);
            if supported.iter().all(|known| *known.public_key_alg_id() != *kind) {
                return Some(format!(
                    "{}, and {issuer} has such a key",
                    algorithm::unsupported(&name)
                ));
            }
            let bits = der::bits(der::fields(public.get(1..)?).first()?.data);
            (name == "RSA" && bits < MIN_RSA_BITS)
                .then(|| format!("{issuer} has an RSA key of only {bits} bits"))
        })
    }

    fn issuer_key(
        &self,
        issued: &X509Certificate<'_>,
        verifier: &ChainVerifier,
    ) -> Option<Vec<u8>> {
        let name = issued.issuer();
        match verifier.anchors.iter().find(|anchor| name.as_raw().ends_with(&anchor.subject)) {
            Some(anchor) => Some(webpki::spki_for_anchor(anchor).to_vec()),
            None => {
                Some(self.0.iter().find(|cert| cert.subject() == name)?.public_key().raw.to_vec())
            }
        }
    }
}
