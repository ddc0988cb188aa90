//! Finds out which certificate caused a chain to be rejected, since `webpki` does not say.
//!
//! The chain is unverified, so the results may only be used in error messages.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::X509Certificate;

use crate::der;
use crate::verify::algorithm;
use crate::verify::chain::{ChainVerifier, MAX_INTERMEDIATES};
use crate::verify::identity::PeerRole;
use crate::verify::x509::{parse, shown_name};

/// No provider accepts shorter RSA keys.
const MIN_RSA_BITS: usize = 2048;

/// The readable certificates of a chain, the node's own first.
pub(crate) struct RejectedChain<'a>(Vec<X509Certificate<'a>>);

impl<'a> RejectedChain<'a> {
    pub(crate) fn new(end_entity: &'a [u8], intermediates: &'a [CertificateDer<'_>]) -> Self {
        let intermediates = intermediates.iter().take(MAX_INTERMEDIATES).map(|der| &**der);
        let chain = std::iter::once(end_entity).chain(intermediates);
        Self(chain.map_while(parse).collect())
    }

    /// Returns whether the node's certificate claims to come from a shared secret.
    pub(crate) fn is_from_secret(&self) -> bool {
        self.0.first().is_some_and(|own| crate::secret::is_ca_name(&shown_name(own.issuer())))
    }

    /// Returns the name of the first intermediate CA whose extended key usage excludes `role`.
    ///
    /// Returns `None` if the node's own certificate excludes it too.
    pub(crate) fn issuer_excluding(&self, role: PeerRole) -> Option<String> {
        let at = self.0.iter().position(|certificate| {
            certificate.extended_key_usage().ok().flatten().is_some_and(|usage| match role {
                PeerRole::Dialler => !usage.value.client_auth,
                PeerRole::Listener => !usage.value.server_auth,
            })
        })?;
        (at > 0).then(|| shown_name(self.0[at].subject()))
    }

    /// Returns the name of the first intermediate certificate that is not marked as a CA.
    pub(crate) fn non_ca_issuer(&self) -> Option<String> {
        let issuer = self.0.iter().skip(1).find(|certificate| !certificate.is_ca())?;
        Some(shown_name(issuer.subject()))
    }

    /// Describes the first signature or issuer's key that the provider does not support.
    pub(crate) fn unsupported_algorithm(&self, verifier: &ChainVerifier) -> Option<String> {
        // The signature of a root on itself is never verified.
        let mut issued = self.0.iter().filter(|cert| cert.issuer() != cert.subject());
        issued.find_map(|certificate| self.unsupported_algorithm_of(certificate, verifier))
    }

    fn unsupported_algorithm_of(
        &self,
        certificate: &X509Certificate<'_>,
        verifier: &ChainVerifier,
    ) -> Option<String> {
        let supported = verifier.provider.signature_verification_algorithms.all;
        let issuer = shown_name(certificate.issuer());

        // A certificate consists of the signed data, the algorithm and the signature.
        let signature_algorithm = der::fields(certificate.as_raw()).get(1)?.data;
        if supported.iter().all(|known| *known.signature_alg_id() != *signature_algorithm) {
            let problem = algorithm::unsupported(&algorithm::name(signature_algorithm));
            return Some(format!("{problem}, and {issuer} signs with it"));
        }

        let key = self.issuer_key(certificate, verifier)?;
        let key_fields = der::fields(&key);
        let key_algorithm = key_fields.first()?.data;
        let key_bit_string = key_fields.get(1)?.data;
        let name = algorithm::name(key_algorithm);
        if supported.iter().all(|known| *known.public_key_alg_id() != *key_algorithm) {
            let problem = algorithm::unsupported(&name);
            return Some(format!("{problem}, and {issuer} has such a key"));
        }

        // The first byte of a bit string counts its unused bits.
        let modulus = der::fields(key_bit_string.get(1..)?).first()?.data;
        let bits = der::bits(modulus);
        let is_too_small = name == "RSA" && bits < MIN_RSA_BITS;
        is_too_small.then(|| format!("{issuer} has an RSA key of only {bits} bits"))
    }

    /// Returns the issuer's `SubjectPublicKeyInfo`, from the trusted CAs or else from the chain.
    fn issuer_key(
        &self,
        issued: &X509Certificate<'_>,
        verifier: &ChainVerifier,
    ) -> Option<Vec<u8>> {
        let name = issued.issuer();
        // An anchor's subject lacks the outer tag and length.
        match verifier.anchors.iter().find(|anchor| name.as_raw().ends_with(&anchor.subject)) {
            Some(anchor) => Some(webpki::spki_for_anchor(anchor).to_vec()),
            None => {
                Some(self.0.iter().find(|cert| cert.subject() == name)?.public_key().raw.to_vec())
            }
        }
    }
}
