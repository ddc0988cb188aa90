//! Configurations of rustls for the application's own connections between nodes.
//!
//! A transport takes new [`Credentials`](crate::Credentials) for each connection, and checks the
//! peer's name after the handshake. An HTTP or gRPC library does neither: it gets one configuration
//! at the start. So these configurations look up the current credentials during each handshake, and
//! check the name there.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::client::ResolvesClientCert;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, ClientConfig, OtherError, ServerConfig, SignatureScheme};

use crate::error::TlsError;
use crate::node::NodeTls;
use crate::rejection_log::RejectionLog;
use crate::verify::identity::{IdentityError, PeerIdentity, PeerRole};
use crate::verify::verifier::HandshakeVerifier;

/// The ALPN protocols of gossip begin with this.
const GOSSIP_ALPN_PREFIX: &str = "chitchat/";

impl NodeTls {
    /// Returns a rustls configuration for your own server that admits only nodes of this cluster.
    ///
    /// Use [`authorize_client`](Self::authorize_client) to identify a client.
    ///
    /// `alpn` lists the protocols that you serve, such as `h2` and `http/1.1`, in order of
    /// preference. They keep your connections apart from those of gossip.
    ///
    /// Create it once. Each handshake uses the current secrets, certificate, CAs and revocation
    /// lists of the [`TlsConfig`](crate::TlsConfig), and no session is resumed. Files are watched
    /// while a transport has a clone of that `TlsConfig`, or [`run`](Self::run) runs.
    ///
    /// A rejected certificate is logged as a warning, once a minute for each kind of error. rustls
    /// itself rejects a client without a certificate, and reports that only to the code that
    /// accepts the connection.
    ///
    /// ```
    /// # use chitchat_tls::{TlsConfig, generate_secret};
    /// # let tls = TlsConfig::from_secret(generate_secret()?)?;
    /// let identity = tls.bind("prod", "node-1")?;
    /// let server = identity.server_config(&["h2", "http/1.1"])?;
    /// let client = identity.client_config("node-2", &["h2"])?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if `alpn` is empty, or a protocol is empty, longer than 255 bytes, or starts with
    /// `chitchat/`.
    pub fn server_config(&self, alpn: &[&str]) -> Result<ServerConfig, TlsError> {
        let verifier = self.verifier(None);
        let resolver = CurrentCertificate::of(self);
        Ok(self.current().generation.server_config_with(protocols(alpn)?, verifier, resolver))
    }

    /// Returns a rustls configuration for your own connections to the node `node_id`.
    ///
    /// With any other peer, the handshake fails, and the error contains the [`IdentityError`]. The
    /// address and server name that you dial do not matter, and the name is not sent.
    ///
    /// Keep a pool of connections for each node: another node may take over an address. `alpn` and
    /// reloads work as in [`server_config`](Self::server_config).
    ///
    /// Replace the connections after each reload, which [`subscribe`](Self::subscribe) reports. They
    /// keep the certificate of their handshake, which servers reject at the end of a rotation.
    ///
    /// In TLS 1.3 a client finishes its handshake first. So if the server rejects this node, the
    /// first read fails, with the server's alert.
    ///
    /// # Errors
    ///
    /// Fails like [`server_config`](Self::server_config).
    pub fn client_config(&self, node_id: &str, alpn: &[&str]) -> Result<ClientConfig, TlsError> {
        let verifier = self.verifier(Some(node_id.into()));
        let resolver = CurrentCertificate::of(self);
        Ok(self.current().generation.client_config_with(protocols(alpn)?, verifier, resolver))
    }

    /// Verifies a client of your server, and returns its identity.
    ///
    /// Pass the connection's `peer_certificates` as `chain`.
    ///
    /// A connection stays open after a revocation, an expiry or the removal of a secret. This
    /// method verifies the chain with the current credentials, so call it for each request. An
    /// accepted chain is cached until it expires or the credentials are reloaded, so further calls
    /// are cheap. To check a server again, call
    /// [`Credentials::authorize`](crate::Credentials::authorize) with [`PeerRole::Listener`].
    ///
    /// # Errors
    ///
    /// Fails if a handshake with this client would fail now.
    pub fn authorize_client(
        &self,
        chain: &[CertificateDer<'_>],
    ) -> Result<PeerIdentity, IdentityError> {
        self.current().authorize(chain, PeerRole::Dialler, SystemTime::now(), None)
    }

    /// Returns a verifier that admits only `expected_node`, or any node of the cluster if it is
    /// `None`.
    fn verifier(&self, expected_node: Option<Box<str>>) -> Arc<HandshakeVerifier> {
        let node = self.clone();
        let log = RejectionLog::default();

        HandshakeVerifier::new(
            &self.current().generation.trust,
            Box::new(move |end_entity, intermediates, role, now| {
                let chain = [std::slice::from_ref(end_entity), intermediates].concat();
                let now = UNIX_EPOCH + Duration::from_secs(now.as_secs());

                match node.current().authorize(&chain, role, now, expected_node.as_deref()) {
                    Ok(_) => Ok(()),
                    Err(error) => {
                        // A client gets the error from its own request, so only a server logs it.
                        if role == PeerRole::Dialler {
                            log.record(&error);
                        }
                        Err(rejection(error, role).into())
                    }
                }
            }),
        )
    }
}

/// Validates the application's ALPN protocols, and converts them for rustls.
fn protocols(alpn: &[&str]) -> Result<Vec<Vec<u8>>, TlsError> {
    let is_usable =
        |name: &&str| (1..=255).contains(&name.len()) && !name.starts_with(GOSSIP_ALPN_PREFIX);
    // Without any, rustls would complete a handshake with a gossip transport.
    if alpn.is_empty() || !alpn.iter().all(is_usable) {
        return Err(TlsError::BadAlpn {
            protocols: alpn.iter().map(|&name| name.into()).collect(),
        });
    }

    Ok(alpn.iter().map(|name| name.as_bytes().to_vec()).collect())
}

/// Converts the reason for a rejection to an error for rustls.
///
/// That error can carry either our full message or a specific TLS alert for the peer. The client
/// should learn why its request failed, so a client keeps the message, and a server prefers the
/// alert where TLS has one.
fn rejection(error: IdentityError, peer: PeerRole) -> CertificateError {
    use IdentityError::{Expired, NotYetValid, Revoked, UnknownIssuer, WrongSecret};
    match (peer, error) {
        (PeerRole::Dialler, Expired { .. }) => CertificateError::Expired,
        (PeerRole::Dialler, NotYetValid { .. }) => CertificateError::NotValidYet,
        (PeerRole::Dialler, Revoked { .. }) => CertificateError::Revoked,
        (PeerRole::Dialler, UnknownIssuer { .. } | WrongSecret { .. }) => {
            CertificateError::UnknownIssuer
        }
        (_, error) => CertificateError::Other(OtherError(Arc::new(error))),
    }
}

/// Gives rustls the certificate that the node has at the time of a handshake.
#[derive(Debug)]
struct CurrentCertificate(NodeTls);

impl CurrentCertificate {
    fn of(node: &NodeTls) -> Arc<CurrentCertificate> {
        Arc::new(CurrentCertificate(node.clone()))
    }

    fn get(&self) -> Arc<CertifiedKey> {
        self.0.current().generation.own.certified.clone()
    }
}

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }
}

impl ResolvesClientCert for CurrentCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
