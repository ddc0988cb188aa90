//! Hostile peers: they verify nobody, can present any certificate, and misuse their connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chitchat::tls::TlsConfig;
use chitchat::transport::Transport;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{DigitallySignedStruct, DistinguishedName, SignatureScheme};

/// A certificate chain and its key.
#[derive(Debug)]
pub struct Credentials {
    /// The node id that the peer claims, for transports that send one.
    pub name: String,
    /// Leaf certificate first.
    pub chain: Vec<CertificateDer<'static>>,
    /// The leaf's key.
    pub key: PrivateKeyDer<'static>,
}

impl Clone for Credentials {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), chain: self.chain.clone(), key: self.key.clone_key() }
    }
}

/// A secure transport, for both honest and hostile peers. The same tests run for all
/// implementations.
pub trait Wire: Clone + Send + Sync + 'static {
    /// The transport.
    type Transport: Transport;
    /// A hostile peer's connection.
    type Session: Session;

    /// The transport's name, as in `quickstart`.
    const NAME: &'static str;

    /// The transport of a node with this identity.
    fn transport(&self, identity: TlsConfig) -> Self::Transport;

    /// Connects with these credentials, or without any. The handshake may appear to succeed before
    /// the other side rejects it.
    fn dial(
        &self,
        to: SocketAddr,
        credentials: Option<Credentials>,
    ) -> impl Future<Output = Result<Self::Session, String>> + Send;

    /// Listens with these credentials, and accepts every connection.
    fn listen(
        &self,
        credentials: Credentials,
    ) -> impl Future<Output = Result<RogueListener<Self::Session>, String>> + Send;

    /// Sends bytes that do not follow the transport's protocol.
    fn garbage(&self, to: SocketAddr, bytes: &[u8]) -> impl Future<Output = ()> + Send;
}

/// A hostile listener.
#[derive(Debug)]
pub struct RogueListener<S> {
    /// Its address.
    pub addr: SocketAddr,
    /// Accepted connections.
    pub sessions: tokio::sync::mpsc::Receiver<S>,
}

/// A hostile peer's connection. Cheap to clone.
pub trait Session: Clone + Send + Sync + 'static {
    /// Sends a message with the transport's framing.
    fn send(&self, message: Bytes) -> impl Future<Output = Result<(), String>> + Send;

    /// The next message from the other side. `None` when the connection is closed.
    fn recv(&self) -> impl Future<Output = Option<Vec<u8>>> + Send;

    /// Opens as many messages as possible without completing any.
    fn flood(&self, during: Duration) -> impl Future<Output = ()> + Send;

    /// Announces a message that exceeds the maximum length, and sends part of it.
    fn endless(&self, during: Duration) -> impl Future<Output = ()> + Send;

    /// Waits until the other side closes the connection, and returns its reason.
    fn closed(&self) -> impl Future<Output = String> + Send;
}

/// Accepts every certificate, but checks that its owner has the key, as TLS requires.
#[derive(Debug)]
pub struct VerifiesNobody(pub Arc<CryptoProvider>);

impl ServerCertVerifier for VerifiesNobody {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("TLS 1.3 only".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for VerifiesNobody {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        ServerCertVerifier::verify_tls13_signature(self, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(self)
    }
}

/// Presents the credentials without checking that the key belongs to the certificate.
fn resolver(credentials: Credentials) -> Result<Arc<SingleCertAndKey>, String> {
    let keys = rustls::crypto::aws_lc_rs::default_provider().key_provider;
    let key = keys.load_private_key(credentials.key).map_err(|error| error.to_string())?;
    Ok(Arc::new(CertifiedKey::new(credentials.chain, key).into()))
}

/// The TLS configuration for dialling.
pub(super) fn client_config(
    credentials: Option<Credentials>,
    alpn: &[u8],
) -> Result<rustls::ClientConfig, String> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(VerifiesNobody(provider)));
    let mut config = match credentials {
        None => builder.with_no_client_auth(),
        Some(credentials) => builder.with_client_cert_resolver(resolver(credentials)?),
    };
    config.alpn_protocols = vec![alpn.to_vec()];
    Ok(config)
}

/// The TLS configuration for listening.
pub(super) fn server_config(
    credentials: Credentials,
    alpn: &[u8],
) -> Result<rustls::ServerConfig, String> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(Arc::new(VerifiesNobody(provider)))
        .with_cert_resolver(resolver(credentials)?);
    config.alpn_protocols = vec![alpn.to_vec()];
    Ok(config)
}
