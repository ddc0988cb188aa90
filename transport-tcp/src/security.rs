//! The optional TLS handshake of a connection, and the verification of its peer.
//!
//! Afterwards, both ends send a *preface* with their node id. Without TLS, that id is only a claim.
//! With TLS, it must match the certificate.

use std::io;
use std::sync::Arc;

#[cfg(feature = "tls")]
use chitchat_tls::{IdentityError, NodeTls, PeerRole};
#[cfg(feature = "tls")]
use chitchat_transport::__internal::{RejectionSlot, alert_in_words, streams};
#[cfg(feature = "tls")]
use chitchat_transport::UnreachableReason;
#[cfg(feature = "tls")]
use chitchat_transport::connections::{CloseCode, Proof};
use chitchat_transport::connections::{ConnectError, RemoteNode};
#[cfg(feature = "tls")]
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

#[cfg(feature = "tls")]
use crate::application::is_stream;
#[cfg(feature = "tls")]
use crate::busy::is_turned_away;
#[cfg(feature = "tls")]
use crate::greeting::{broken, linger, send_goodbye};
use crate::stream::{RawStream, Stream};
#[cfg(feature = "tls")]
use crate::tls_io::TlsIo;

/// The ALPN protocol of gossip. Clients with an unknown protocol or version are rejected.
#[cfg(feature = "tls")]
const ALPN: &[u8] = b"chitchat/1";

/// How connections are secured.
#[derive(Debug)]
pub(crate) enum Security {
    /// Plain TCP.
    None,
    /// Mutual TLS.
    #[cfg(feature = "tls")]
    Tls(NodeTls),
}

/// A connection after its TLS handshake, if any, and before the prefaces.
pub(crate) struct Secured<S> {
    pub(crate) stream: Stream<S>,
    #[cfg(feature = "tls")]
    pub(crate) proof: Option<Proof>,
}

impl<S> Secured<S> {
    fn plain(stream: S) -> Self {
        Self {
            stream: Stream::Plain(stream),
            #[cfg(feature = "tls")]
            proof: None,
        }
    }

    /// Identifies the peer, whose preface has the node id `claimed`. With TLS, its certificate must
    /// name the same node.
    pub(crate) fn verify_claim(
        self,
        claimed: Arc<str>,
    ) -> Result<(Stream<S>, RemoteNode), ConnectError> {
        #[cfg(feature = "tls")]
        if let Some(proof) = self.proof {
            if proof.identity.node_id != claimed {
                return Err(ConnectError::Malformed);
            }
            return Ok((self.stream, RemoteNode::Verified(Box::new(proof))));
        }
        Ok((self.stream, RemoteNode::Claimed(claimed)))
    }
}

impl Security {
    /// Returns this node's credentials, if any.
    #[cfg(feature = "tls")]
    pub(crate) fn tls(&self) -> Option<&NodeTls> {
        match self {
            Self::None => None,
            Self::Tls(tls) => Some(tls),
        }
    }

    /// Runs the handshake of an outgoing connection. `expected` must be at the other end, if given.
    pub(crate) async fn dial<S: RawStream>(
        &self,
        stream: S,
        expected: Option<&Arc<str>>,
    ) -> Result<Secured<S>, ConnectError> {
        match self {
            Self::None => {
                // Without TLS, the peer will claim an id later.
                let _ = expected;
                Ok(Secured::plain(stream))
            }
            #[cfg(feature = "tls")]
            Self::Tls(tls) => dial_tls(tls, stream, ALPN, expected).await,
        }
    }

    /// Runs the handshake of an incoming connection.
    pub(crate) async fn accept<S: RawStream>(&self, stream: S) -> Result<Secured<S>, ConnectError> {
        match self {
            Self::None => Ok(Secured::plain(stream)),
            #[cfg(feature = "tls")]
            Self::Tls(tls) => accept_tls(tls, stream).await,
        }
    }
}

#[cfg(feature = "tls")]
pub(crate) async fn dial_tls<S: RawStream>(
    tls: &NodeTls,
    stream: S,
    alpn: &[u8],
    expected: Option<&Arc<str>>,
) -> Result<Secured<S>, ConnectError> {
    let credentials = tls.current();
    let leaf_epoch = credentials.leaf_epoch();
    let rejection = RejectionSlot::default();
    let config = {
        let rejection = rejection.clone();
        credentials.client_config_reporting(alpn, move |error| rejection.put(error))
    };

    // Send the `ClientHello` ourselves, to see a "busy" response before rustls discards it.
    let connector = TlsConnector::from(Arc::new(config));
    let stream = TlsIo::new(stream);
    let mut hello = Vec::new();
    let mut connecting = connector.connect_with(credentials.server_name(), stream, |session| {
        // Writing to memory cannot fail.
        let _ = session.write_tls(&mut hello);
    });
    if let Some(stream) = connecting.get_mut()
        && !hello.is_empty()
    {
        let is_busy = is_turned_away(stream, &hello).await.map_err(|error| broken(&error))?;
        if is_busy {
            return Err(ConnectError::Unreachable(UnreachableReason::Busy));
        }
    }

    match connecting.into_fallible().await {
        Ok(stream) => {
            let role = PeerRole::Listener;
            let expected = expected.map(|node_id| &**node_id);
            verify_peer(tls, stream.into(), role, expected, leaf_epoch).await
        }
        Err((error, stream)) => Err(handshake_failed(&error, stream, &rejection).await),
    }
}

#[cfg(feature = "tls")]
async fn accept_tls<S: RawStream>(tls: &NodeTls, stream: S) -> Result<Secured<S>, ConnectError> {
    let credentials = tls.current();
    let leaf_epoch = credentials.leaf_epoch();
    let rejection = RejectionSlot::default();
    let mut config = {
        let rejection = rejection.clone();
        credentials.server_config_reporting(ALPN, move |error| rejection.put(error))
    };
    config.alpn_protocols.push(streams::ALPN.into());

    let accepting = TlsAcceptor::from(Arc::new(config)).accept(TlsIo::new(stream));
    match accepting.into_fallible().await {
        Ok(stream) => verify_peer(tls, stream.into(), PeerRole::Dialler, None, leaf_epoch).await,
        Err((error, stream)) => Err(handshake_failed(&error, stream, &rejection).await),
    }
}

/// Accepts the peer if its certificate names a node of this cluster. Otherwise sends it a goodbye
/// with the reason.
#[cfg(feature = "tls")]
async fn verify_peer<S: RawStream>(
    tls: &NodeTls,
    stream: TlsStream<TlsIo<S>>,
    role: PeerRole,
    expected: Option<&str>,
    leaf_epoch: u64,
) -> Result<Secured<S>, ConnectError> {
    let (_, session) = stream.get_ref();
    let chain = session.peer_certificates().unwrap_or_default().to_vec();
    let mut stream = Stream::Tls(Box::new(stream));

    // The credentials may have been replaced since the handshake started.
    match Proof::of(&tls.current(), chain, role, expected, leaf_epoch) {
        Ok(proof) => Ok(Secured { stream, proof: Some(proof) }),
        // An application's stream has no goodbye frame.
        Err(error) if is_stream(&stream) => Err(ConnectError::Identity(error)),
        Err(error) => {
            send_goodbye(&mut stream, CloseCode::of(&error), &error.to_string()).await;
            Err(ConnectError::Identity(error))
        }
    }
}

/// Handles a failed handshake. TLS has already sent an alert if necessary.
#[cfg(feature = "tls")]
async fn handshake_failed(
    error: &io::Error,
    stream: TlsIo<impl RawStream>,
    rejection: &RejectionSlot,
) -> ConnectError {
    linger(stream).await;

    if let Some(error) = rejection.take() {
        return ConnectError::Identity(error);
    }
    alert(error).unwrap_or_else(|| match tls_error(error) {
        // rustls calls no verifier if there is no certificate, so `rejection` is empty.
        Some(rustls::Error::NoCertificatesPresented) => {
            ConnectError::Identity(IdentityError::NoCertificate)
        }
        Some(_) => ConnectError::Malformed,
        None => broken(error),
    })
}

#[cfg(feature = "tls")]
fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Returns why the other end rejected our certificate, if it sent a TLS alert (RFC 8446, section
/// 6).
#[cfg(feature = "tls")]
pub(crate) fn alert(error: &io::Error) -> Option<ConnectError> {
    match tls_error(error)? {
        rustls::Error::AlertReceived(alert) => {
            Some(ConnectError::RejectedByPeer(alert_in_words(u8::from(*alert))))
        }
        _ => None,
    }
}

/// Without TLS there are no alerts.
#[cfg(not(feature = "tls"))]
pub(crate) fn alert(_error: &io::Error) -> Option<ConnectError> {
    None
}
