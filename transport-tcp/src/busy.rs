//! The response with which an overloaded node rejects a client before the handshake.
//!
//! Simply closing the connection would be ambiguous: a crashed node and a proxy without a backend
//! do that too, and those must be dialled again soon.

use std::io::{Read as _, Write as _};

use bytes::BytesMut;
use chitchat_transport::connections::CloseCode;
#[cfg(feature = "tls")]
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::frame::put_goodbye;
use crate::security::Security;
#[cfg(feature = "tls")]
use crate::stream::RawStream;
#[cfg(feature = "tls")]
use crate::tls_io::TlsIo;

/// A TLS record with the warning `user_canceled` (RFC 8446, section 6.1). Clients that do not look
/// for it ignore it. They would report any other alert as a rejection of their certificate.
#[cfg(feature = "tls")]
pub(crate) const BUSY_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 1, 90];

/// A client that is waiting for its handshake. Dropping this sends it the "busy" response.
pub(crate) struct WaitingClient {
    stream: Option<TcpStream>,
    /// The encoded response.
    busy: BytesMut,
}

impl WaitingClient {
    pub(crate) fn new(stream: TcpStream, security: &Security) -> Self {
        let mut busy = BytesMut::new();
        match security {
            Security::None => put_goodbye(&mut busy, CloseCode::Overloaded, ""),
            #[cfg(feature = "tls")]
            Security::Tls(_) => busy.extend_from_slice(&BUSY_ALERT),
        }
        Self { stream: Some(stream), busy }
    }

    /// Releases the stream for the handshake, without sending the response.
    pub(crate) fn into_stream(mut self) -> TcpStream {
        self.stream.take().expect("only this method takes the stream")
    }
}

impl Drop for WaitingClient {
    fn drop(&mut self) {
        // Unlike those of socket2, the standard library's writes raise no SIGPIPE.
        let Some(Ok(mut socket)) = self.stream.take().map(TcpStream::into_std) else { return };

        // Best effort, and neither call waits. Closing with the client's greeting unread would send
        // a reset, which may discard the answer.
        let _ = socket.read(&mut [0; 4_096]);
        let _ = socket.write(&self.busy);
    }
}

/// Sends the TLS `ClientHello`, and returns whether the peer responds that it is busy.
///
/// The response is only peeked at, so that the handshake can still read it.
#[cfg(feature = "tls")]
pub(crate) async fn is_turned_away(
    stream: &mut TlsIo<impl RawStream>,
    hello: &[u8],
) -> std::io::Result<bool> {
    stream.write_all(hello).await?;
    stream.flush().await?;
    stream.starts_with(&BUSY_ALERT).await
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use std::time::Duration;

    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_answer_of_a_released_node_means_busy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut released, _) = listener.accept().await.unwrap();
        released.write_all(b"\x15\x03\x03\x00\x02\x01\x5a").await.unwrap();
        assert!(is_turned_away(&mut TlsIo::new(client), b"hello").await.unwrap());
    }

    #[tokio::test]
    async fn a_response_that_arrives_in_pieces_means_busy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        tokio::spawn(async move {
            for byte in BUSY_ALERT {
                server.write_u8(byte).await.unwrap();
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            crate::greeting::drain(&mut server).await
        });

        assert!(is_turned_away(&mut TlsIo::new(client), b"hello").await.unwrap());
    }
}
