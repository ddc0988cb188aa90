//! The *greeting* that starts a connection: the TLS handshake, if any, and the exchange of
//! prefaces.
//!
//! A [`Preface`] carries the sender's node id and listening port. The dialler sends its own first.
//! The other end responds with its preface, or with a *goodbye* frame that explains a rejection.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use chitchat_transport::UnreachableReason;
use chitchat_transport::connections::{CloseCode, ConnectError, End, Established, Protocol};
use chitchat_transport::errno::{Class, classify};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

#[cfg(feature = "tls")]
use crate::application;
use crate::frame::{Decoder, FRAME_LIMIT, GOODBYE, HEADER, Received, put_goodbye};
use crate::link::TcpWire;
use crate::preface::Preface;
use crate::security::{Security, alert};
use crate::stream::{RawStream, Stream};

/// How long to keep reading after we have rejected a peer, because closing with unread bytes would
/// send a reset, which discards our explanation. It covers the round trip of an ordinary link. Much
/// longer, and rejected peers that never close would tie up sockets.
pub(crate) const LINGER: Duration = Duration::from_secs(1);

/// This node's role in a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Dialler,
    Listener,
}

/// Converts an I/O error during the dial or the greeting.
pub(crate) fn broken(error: &io::Error) -> ConnectError {
    if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) {
        return ConnectError::Gone;
    }

    ConnectError::Unreachable(match classify(error).class {
        Class::Peer(reason) => reason,
        Class::Route | Class::Family => UnreachableReason::NetworkUnreachable,
        _ => UnreachableReason::Other(error.to_string().into()),
    })
}

/// Greets the peer at `addr`, which we have dialled. `expected` is the node that must be there.
pub(crate) async fn greet<P, S>(
    stream: S,
    security: &Security,
    own: &Preface,
    addr: SocketAddr,
    expected: Option<&Arc<str>>,
) -> Result<Established<P>, ConnectError>
where
    P: Protocol<Wire = TcpWire, Stream = (Stream<S>, BytesMut)>,
    S: RawStream,
{
    let mut secured = security.dial(stream, expected).await?;
    let secured_at = Instant::now();

    // A peer that rejects us may already have closed the connection, but its explanation can still
    // be read.
    let sent = write(&mut secured.stream, &own.encode()).await;
    let mut input = BytesMut::new();
    let received = read_preface(&mut secured.stream, &mut input, Side::Dialler).await;
    let peer_preface = match (received, sent) {
        (Ok(peer_preface), _) => peer_preface,
        (Err(ConnectError::Gone), Err(write_error)) => return Err(broken(&write_error)),
        (Err(read_error), _) => return Err(read_error),
    };

    let (mut stream, node) = secured.verify_claim(peer_preface.node_id)?;
    if let Some(expected) = expected
        && expected != node.node_id()
    {
        send_goodbye(&mut stream, CloseCode::WrongNode, "").await;
        return Err(ConnectError::AnotherNode(Arc::clone(node.node_id())));
    }

    let wire = TcpWire::new(addr, secured_at.elapsed());
    Ok(Established { node, dialled: Some(addr), wire, stream: (stream, input) })
}

/// Greets a peer that has dialled us.
pub(crate) async fn greet_client<P, S>(
    stream: S,
    security: &Security,
    own: &Preface,
    addr: SocketAddr,
) -> Result<Established<P>, ConnectError>
where
    P: Protocol<Wire = TcpWire, Stream = (Stream<S>, BytesMut)>,
    S: RawStream,
{
    let begun = Instant::now();
    let mut secured = security.accept(stream).await?;
    #[cfg(feature = "tls")]
    if application::is_stream(&secured.stream) {
        return application::established(secured, addr, None);
    }

    let mut input = BytesMut::new();
    let peer_preface = read_preface(&mut secured.stream, &mut input, Side::Listener).await?;
    let (mut stream, node) = secured.verify_claim(peer_preface.node_id)?;

    write(&mut stream, &own.encode()).await.map_err(|error| broken(&error))?;

    let mut remote = addr;
    if peer_preface.listens_on != 0 {
        // Record the peer's listening port. The connection comes from an ephemeral one.
        remote.set_port(peer_preface.listens_on);
    }

    // Without TLS, this end has not waited for a response to anything. With TLS, this is an upper
    // bound, which the dialler's first message lowers.
    let round_trip =
        if node.verified_node_id().is_some() { begun.elapsed() } else { Duration::ZERO };
    let wire = TcpWire::new(remote, round_trip);
    Ok(Established { node, dialled: None, wire, stream: (stream, input) })
}

async fn write(stream: &mut Stream<impl RawStream>, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Reads the other end's preface, or its reason for a rejection. Bytes that follow stay in `input`.
async fn read_preface(
    stream: &mut Stream<impl RawStream>,
    input: &mut BytesMut,
    side: Side,
) -> Result<Preface, ConnectError> {
    read_some(stream, input).await?;
    if input.first() == Some(&GOODBYE) {
        return Err(read_goodbye(stream, input, side).await);
    }

    loop {
        match Preface::decode(input) {
            Ok(Some(preface)) => return Ok(preface),
            Ok(None) => read_some(stream, input).await?,
            Err(_) => return Err(ConnectError::Malformed),
        }
    }
}

/// Reads the goodbye frame that the peer sent instead of a preface, and converts it to an error.
async fn read_goodbye(
    stream: &mut Stream<impl RawStream>,
    input: &mut BytesMut,
    side: Side,
) -> ConnectError {
    let mut decoder = Decoder::default();
    loop {
        match decoder.next(input) {
            Ok(Some(Received::Goodbye { code: Some(CloseCode::Overloaded), .. })) => {
                return ConnectError::Unreachable(UnreachableReason::Busy);
            }
            Ok(Some(Received::Goodbye { code, reason })) => {
                return match End::closed_by_peer(code, &reason, side == Side::Dialler) {
                    End::RejectedByPeer(reason) => ConnectError::RejectedByPeer(reason),
                    _ => ConnectError::Gone,
                };
            }
            Ok(Some(_)) | Err(_) => return ConnectError::Malformed,
            Ok(None) => {}
        }

        if let Err(failed) = read_some(stream, input).await {
            return failed;
        }
    }
}

/// Appends at least one byte to `input`.
async fn read_some(
    stream: &mut Stream<impl RawStream>,
    input: &mut BytesMut,
) -> Result<(), ConnectError> {
    input.reserve(FRAME_LIMIT + HEADER);
    match stream.read_buf(input).await {
        Ok(0) => Err(ConnectError::Gone),
        Ok(_) => Ok(()),
        Err(error) => Err(alert(&error).unwrap_or_else(|| broken(&error))),
    }
}

/// Tells the other end why it is rejected, and waits briefly until it has closed.
pub(crate) async fn send_goodbye(
    stream: &mut Stream<impl RawStream>,
    code: CloseCode,
    reason: &str,
) {
    let mut goodbye = BytesMut::new();
    put_goodbye(&mut goodbye, code, reason);
    let sending = async {
        write(stream, &goodbye).await?;
        stream.shutdown().await?;
        drain(stream).await
    };
    // Best effort: the peer may not be reading.
    let _ = timeout(LINGER, sending).await;
}

/// Reads and discards until the peer closes. Closing earlier would send a reset, which discards the
/// data that the peer has not read yet.
pub(crate) async fn drain(stream: &mut (impl AsyncReadExt + Unpin)) -> io::Result<()> {
    let mut sink = [0; 1_024];
    while stream.read(&mut sink).await? > 0 {}
    Ok(())
}

/// Shuts down and [drains](drain) a connection whose TLS handshake has failed, so that the alert
/// arrives.
#[cfg(feature = "tls")]
pub(crate) async fn linger(mut stream: impl AsyncReadExt + AsyncWriteExt + Unpin) {
    let closed = async {
        stream.shutdown().await?;
        drain(&mut stream).await
    };
    // Best effort: the peer may not be reading.
    let _ = timeout(LINGER, closed).await;
}
