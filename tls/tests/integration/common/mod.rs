//! Helpers for all tests: certificates and in-memory handshakes.

#![allow(dead_code)] // Not every test uses everything.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chitchat_tls::{ClusterCa, NodeTls};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ClientConnection, ConnectionCommon, DigitallySignedStruct, Error, ServerConfig,
    ServerConnection, SideData, SignatureScheme,
};
use tokio::sync::mpsc::UnboundedReceiver;

pub(crate) const ALPN: &[u8] = b"test/1";
pub(crate) const DAY: Duration = Duration::from_hours(24);

pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}

pub(crate) fn days_ago(days: u32) -> SystemTime {
    now() - DAY * days
}

pub(crate) fn in_days(days: u32) -> SystemTime {
    now() + DAY * days
}

/// A node of cluster "c" with a valid certificate.
pub(crate) fn node(ca: &ClusterCa, id: &str) -> NodeTls {
    ca.issue(id).unwrap().tls_config().unwrap().bind("c", id).unwrap()
}

/// Receives an event, and fails if none arrives within ten minutes of virtual time.
pub(crate) async fn next_event<T>(events: &mut UnboundedReceiver<T>) -> T {
    let event = tokio::time::timeout(Duration::from_mins(10), events.recv()).await;
    event.expect("an event arrives").expect("the node runs")
}

/// A CA for cluster "c".
pub(crate) fn ca() -> ClusterCa {
    ClusterCa::generate("c").unwrap()
}

/// The result of a handshake on each side, and the connections.
pub(crate) struct Handshake {
    pub(crate) client: Result<(), Error>,
    pub(crate) server: Result<(), Error>,
    pub(crate) dialler: ClientConnection,
    pub(crate) listener: ServerConnection,
}

impl Handshake {
    /// Runs a handshake between two nodes.
    pub(crate) fn between(dialler: &NodeTls, listener: &NodeTls) -> Handshake {
        Handshake::with(
            dialler.current().client_config(ALPN),
            listener.current().server_config(ALPN),
        )
    }

    pub(crate) fn with(client: ClientConfig, server: ServerConfig) -> Handshake {
        let name = "chitchat.invalid".try_into().unwrap();
        let mut dialler = ClientConnection::new(Arc::new(client), name).unwrap();
        let mut listener = ServerConnection::new(Arc::new(server)).unwrap();
        let (mut client, mut server) = (Ok(()), Ok(()));
        loop {
            let to_server = drain(|buffer| dialler.write_tls(buffer));
            let to_client = drain(|buffer| listener.write_tls(buffer));
            if to_server.is_empty() && to_client.is_empty() {
                return Handshake { client, server, dialler, listener };
            }
            feed(&mut listener, &to_server, &mut server);
            feed(&mut dialler, &to_client, &mut client);
        }
    }

    pub(crate) fn succeeded(&self) -> bool {
        self.client.is_ok()
            && self.server.is_ok()
            && !self.dialler.is_handshaking()
            && !self.listener.is_handshaking()
    }
}

/// Everything that a connection wants to send.
fn drain(mut write: impl FnMut(&mut dyn std::io::Write) -> std::io::Result<usize>) -> Vec<u8> {
    let mut bytes = Vec::new();
    while write(&mut bytes).unwrap() > 0 {}
    bytes
}

/// Passes bytes to a connection, and keeps its first error.
fn feed<D: SideData>(
    connection: &mut ConnectionCommon<D>,
    mut bytes: &[u8],
    outcome: &mut Result<(), Error>,
) {
    while !bytes.is_empty() {
        connection.read_tls(&mut bytes).unwrap();
        let processed = connection.process_new_packets();
        if outcome.is_ok() {
            *outcome = processed.map(|_| ());
        }
        if outcome.is_err() {
            return;
        }
    }
}

/// ring, which tests always have, regardless of the crate's features.
#[allow(deprecated)] // For its key exchange, which is not what is tested.
pub(crate) fn ring() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Accepts any server.
#[derive(Debug)]
pub(crate) struct AcceptAll;

impl ServerCertVerifier for AcceptAll {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ring().signature_verification_algorithms.supported_schemes()
    }
}
