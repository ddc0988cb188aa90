//! No write raises SIGPIPE, which ends a program that does not ignore it.

use std::io::Write as _;
use std::net::Shutdown;

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use socket2::SockRef;

use super::*;
use crate::busy::WaitingClient;

/// Linux keeps a blocked signal for the thread that has raised it, even if the process ignores it.
async fn raises_sigpipe(work: impl Future<Output = ()>) -> bool {
    let sigpipe = SigSet::from(Signal::SIGPIPE);
    sigpipe.thread_block().unwrap();
    let pending = SignalFd::with_flags(&sigpipe, SfdFlags::SFD_NONBLOCK).unwrap();
    work.await;
    pending.read_signal().unwrap().is_some()
}

async fn connection() -> (TcpStream, TcpStream) {
    let (listener, addr) = listener().await;
    let client = TcpStream::connect(addr).await.unwrap();
    (client, listener.accept().await.unwrap().0)
}

fn securities() -> Vec<Security> {
    vec![
        Security::None,
        #[cfg(feature = "tls")]
        {
            let issued = chitchat_tls::ClusterCa::generate("c").unwrap().issue("a").unwrap();
            Security::Tls(issued.tls_config().unwrap().bind("c", "a").unwrap())
        },
    ]
}

#[tokio::test]
async fn a_bare_write_is_seen_to_raise_it() {
    let (client, _server) = connection().await;
    let mut socket = &*SockRef::from(&client);
    socket.shutdown(Shutdown::Write).unwrap();
    assert!(raises_sigpipe(async { assert!(socket.write(b"x").is_err()) }).await);
}

#[tokio::test]
async fn turning_away_a_client_that_has_reset_does_not_raise_it() {
    for security in securities() {
        let (client, server) = connection().await;
        SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
        drop(client);
        server.readable().await.unwrap();
        assert!(!raises_sigpipe(async { drop(WaitingClient::new(server, &security)) }).await);
    }
}

#[tokio::test]
async fn writing_to_a_broken_connection_does_not_raise_it() {
    for security in securities() {
        let (client, server) = connection().await;
        let sockets = [&client, &server].map(|it| SockRef::from(it).try_clone().unwrap());
        let ends = tokio::join!(security.dial(client, None), security.accept(server));
        for (end, socket) in <[_; 2]>::from(ends).into_iter().zip(sockets) {
            let mut stream = end.unwrap().stream;
            socket.shutdown(Shutdown::Write).unwrap();
            let writes = async {
                assert!(stream.write_all(b"short").await.is_err());
                assert!(stream.write_all(&vec![0; 100_000]).await.is_err());
                let _ = stream.shutdown().await;
            };
            assert!(!raises_sigpipe(writes).await, "{security:?}");
        }
    }
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn a_handshake_on_a_broken_connection_does_not_raise_it() {
    let tls = securities().pop().unwrap();
    let (client, mut server) = connection().await;
    server.shutdown().await.unwrap();
    let handshake = Box::pin(async {
        let (dialled, accepted) = tokio::join!(tls.dial(client, None), tls.accept(server));
        assert!(dialled.is_err() && accepted.is_err());
    });
    assert!(!raises_sigpipe(handshake).await);
}
