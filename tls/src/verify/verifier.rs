//! Connects this crate's certificate checks to the client and server handshakes of rustls.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, SignatureScheme};

use crate::verify::chain_error::{to_identity, to_rustls};
use crate::verify::identity::{IdentityError, PeerRole};
use crate::verify::trust::Trust;

/// Called when a peer is rejected during a handshake.
pub(crate) type OnRejected = Arc<dyn Fn(&IdentityError) + Send + Sync>;

/// Accepts or rejects a peer, given its certificate, its intermediates, its role and the time.
type Check = dyn Fn(&CertificateDer<'_>, &[CertificateDer<'_>], PeerRole, UnixTime) -> Result<(), Error>
    + Send
    + Sync;

/// Verifies peers during handshakes, on either side.
pub(crate) struct HandshakeVerifier {
    algorithms: WebPkiSupportedAlgorithms,
    check: Box<Check>,
}

impl HandshakeVerifier {
    pub(crate) fn new(trust: &Trust, check: Box<Check>) -> Arc<HandshakeVerifier> {
        let algorithms = trust.cas.provider.signature_verification_algorithms;
        Arc::new(HandshakeVerifier { algorithms, check })
    }

    /// Creates a verifier that checks chains, but not node names.
    ///
    /// [`Credentials::authorize`](crate::Credentials::authorize) checks the name after the
    /// handshake.
    pub(crate) fn of_chains(
        trust: &Arc<Trust>,
        on_rejected: Option<OnRejected>,
    ) -> Arc<HandshakeVerifier> {
        let trusted = trust.clone();
        let check: Box<Check> = Box::new(move |end_entity, intermediates, role, now| {
            let verified =
                trusted.verifier_for(end_entity).verify(end_entity, intermediates, role, now);
            let Err(error) = verified else { return Ok(()) };

            if let Some(on_rejected) = &on_rejected {
                on_rejected(&to_identity(&error, role, end_entity, intermediates, &trusted));
            }
            Err(to_rustls(&error))
        });

        HandshakeVerifier::new(trust, check)
    }

    fn verify_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Returns the error for a TLS 1.2 signature. That version is never negotiated.
fn no_tls12() -> Error {
    PeerIncompatible::Tls13RequiredForQuic.into()
}

impl ServerCertVerifier for HandshakeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.check)(end_entity, intermediates, PeerRole::Listener, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ClientCertVerifier for HandshakeVerifier {
    fn client_auth_mandatory(&self) -> bool {
        true
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // A node has only one certificate to choose from, so this hint would only reveal our CAs to
        // unauthenticated clients.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        (self.check)(end_entity, intermediates, PeerRole::Dialler, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(no_tls12())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl fmt::Debug for HandshakeVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandshakeVerifier").finish_non_exhaustive()
    }
}
