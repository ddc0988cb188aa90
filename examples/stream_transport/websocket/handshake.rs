//! Mutual TLS inside the tunnel. Then the dialler states its port, and the other end accepts the
//! connection or says why it does not.

use std::io;
use std::sync::Arc;

use chitchat::tls::{IdentityError, NodeTls, PeerRole};
use chitchat::transport::connections::{
    CloseCode, ConnectError, End, Proof, RejectionSlot, RemoteNode, alert_in_words,
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::rustls::Error as TlsError;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::connection::{Frame, LINGER, Stream};
use super::tunnel::Tunnel;

/// Names this transport's frames. Change it with them.
const ALPN: &[u8] = b"chitchat-websocket-example/1";

pub(super) async fn dial(
    tls: &NodeTls,
    tunnel: Tunnel,
    expected: Option<&str>,
    own_port: u16,
) -> Result<(RemoteNode, Stream), ConnectError> {
    let (credentials, rejection) = (tls.current(), RejectionSlot::default());
    let slot = rejection.clone();
    let config = credentials.client_config_reporting(ALPN, move |error| slot.put(error));
    let handshake = TlsConnector::from(Arc::new(config)).connect(credentials.server_name(), tunnel);
    let mut stream = match handshake.into_fallible().await {
        Ok(stream) => Stream::from(stream),
        Err((error, tunnel)) => return Err(failed(&error, tunnel, &rejection).await),
    };
    let epoch = credentials.leaf_epoch();
    let node = verify(tls, &mut stream, PeerRole::Listener, expected, epoch).await?;
    // If the peer has closed already, its reason can still be read.
    let _ = Frame::Hello(own_port).write(&mut stream).await;
    match Frame::read(&mut stream).await.map_err(|error| broken(&error))? {
        Frame::Ack => Ok((node, stream)),
        Frame::Goodbye(code, reason) => Err(match End::closed_by_peer(code, &reason, true) {
            End::RejectedByPeer(reason) => ConnectError::RejectedByPeer(reason),
            _ => ConnectError::Gone,
        }),
        _ => Err(ConnectError::Malformed),
    }
}

/// Also returns the port on which the peer listens.
pub(super) async fn accept(
    tls: &NodeTls,
    tunnel: Tunnel,
) -> Result<(RemoteNode, Stream, u16), ConnectError> {
    let (credentials, rejection) = (tls.current(), RejectionSlot::default());
    let slot = rejection.clone();
    let config = credentials.server_config_reporting(ALPN, move |error| slot.put(error));
    let handshake = TlsAcceptor::from(Arc::new(config)).accept(tunnel);
    let mut stream = match handshake.into_fallible().await {
        Ok(stream) => Stream::from(stream),
        Err((error, tunnel)) => return Err(failed(&error, tunnel, &rejection).await),
    };
    let node = verify(tls, &mut stream, PeerRole::Dialler, None, credentials.leaf_epoch()).await?;
    let hello = Frame::read(&mut stream).await.map_err(|error| broken(&error))?;
    let Frame::Hello(port) = hello else { return Err(ConnectError::Gone) };
    Frame::Ack.write(&mut stream).await.map_err(|error| broken(&error))?;
    Ok((node, stream, port))
}

/// TLS has verified only the chain. This checks that it names a node of the cluster, and the
/// expected one, with the credentials that are current now.
async fn verify(
    tls: &NodeTls,
    stream: &mut Stream,
    role: PeerRole,
    expected: Option<&str>,
    leaf_epoch: u64,
) -> Result<RemoteNode, ConnectError> {
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    match Proof::of(&tls.current(), chain, role, expected, leaf_epoch) {
        Ok(proof) => Ok(RemoteNode::Verified(Box::new(proof))),
        Err(error) => {
            let goodbye = Frame::Goodbye(Some(CloseCode::of(&error)), error.to_string().into());
            let _ = goodbye.write(stream).await;
            linger(stream).await;
            Err(ConnectError::Identity(error))
        }
    }
}

/// Why a TLS handshake has failed.
async fn failed(error: &io::Error, tunnel: Tunnel, rejection: &RejectionSlot) -> ConnectError {
    linger(tunnel).await;
    rejection.take().map_or_else(|| broken(error), ConnectError::Identity)
}

fn broken(error: &io::Error) -> ConnectError {
    match error.get_ref().and_then(|error| error.downcast_ref()) {
        Some(TlsError::AlertReceived(alert)) => {
            ConnectError::RejectedByPeer(alert_in_words(u8::from(*alert)))
        }
        Some(TlsError::NoCertificatesPresented) => {
            ConnectError::Identity(IdentityError::NoCertificate)
        }
        Some(_) => ConnectError::Malformed,
        None => ConnectError::Gone,
    }
}

/// Reads until the peer closes. To close with unread bytes would send a reset, which discards the
/// reason of a rejection.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let closed = async {
        stream.flush().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = timeout(LINGER, closed).await;
}
