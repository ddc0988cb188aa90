//! Accepts incoming connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat_transport::canonical;
use chitchat_transport::connections::{Hub, OpenSocket, OpenSockets, Verdict};
use chitchat_transport::errno::{Class, classify};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::greeting::welcome;
use crate::socket::{self, prepare};
use crate::transport::Tcp;

/// How long to wait after an error that prevents accepting connections.
const PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// After this many errors in a row, the socket is reopened.
const REOPEN_AFTER: u32 = 5;

/// A socket that is listened on.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) local: SocketAddr,
    socket: TcpListener,
    // Dropped after the socket.
    open: OpenSocket,
}

impl Listener {
    /// Listens on an address of the configuration. Port 0 becomes one that is free.
    pub(crate) fn open(addr: SocketAddr, sockets: &OpenSockets) -> io::Result<Self> {
        let socket = socket::listen(addr)?;
        let local = canonical(socket.local_addr()?);
        Ok(Self { local, socket, open: sockets.add() })
    }
}

/// Accepts connections on one socket until the transport closes.
pub(crate) async fn listen(hub: Arc<Hub<Tcp>>, listener: Listener) {
    // Fields are dropped in reverse order.
    let Listener { local, open: _open, mut socket } = listener;
    let mut in_a_row = 0;
    loop {
        let error = match socket.accept().await {
            Ok((stream, addr)) => {
                in_a_row = 0;
                take_in(&hub, stream, canonical(addr), local);
                continue;
            }
            Err(error) => error,
        };
        let failure = classify(&error);
        if matches!(failure.class, Class::WouldBlock | Class::Interrupted) {
            continue;
        }
        hub.sink.os_failure(&failure);
        // An error of one connection says nothing about the next one.
        in_a_row += 1;
        if in_a_row > 1 {
            sleep(pause(in_a_row)).await;
        }
        if failure.class != Class::Local && in_a_row >= REOPEN_AFTER {
            socket = reopened(&hub, socket, local).await;
            in_a_row = 0;
        }
    }
}

fn pause(in_a_row: u32) -> Duration {
    PAUSE.saturating_mul(1 << in_a_row.saturating_sub(2).min(10)).min(LONGEST_PAUSE)
}

/// Listens on the same address with another socket, as soon as that is possible.
async fn reopened(hub: &Hub<Tcp>, broken: TcpListener, local: SocketAddr) -> TcpListener {
    // It keeps the address until it is dropped.
    drop(broken);
    let mut in_a_row = 1;
    loop {
        match socket::listen(local) {
            Ok(socket) => {
                hub.sink.counters.reopened.add(1);
                tracing::info!(%local, "tcp: listening again");
                return socket;
            }
            Err(error) => hub.sink.os_failure(&classify(&error)),
        }
        in_a_row += 1;
        sleep(pause(in_a_row)).await;
    }
}

fn take_in(hub: &Arc<Hub<Tcp>>, stream: TcpStream, addr: SocketAddr, local: SocketAddr) {
    // A TCP client has proved its address by connecting.
    let Verdict::Accept(place) = hub.judge(addr, true) else { return };
    if let Err(error) = prepare(&stream, hub.config.keep_alive) {
        return hub.sink.os_failure(&classify(&error));
    }
    let shared = Arc::clone(hub);
    hub.welcome(addr, place, async move {
        welcome(stream, &shared.protocol.security, &Tcp::preface(&shared.own_id, local), addr).await
    });
}

#[cfg(test)]
mod tests {
    use chitchat_transport::connections::ConnectionConfig;
    use tokio::time::Instant;

    use super::*;
    use crate::security::Security;

    /// On Linux, a shutdown ends a listening socket. Other systems reject it.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_socket_that_fails_again_and_again_is_opened_anew_at_the_same_address() {
        let sockets = OpenSockets::default();
        let listener = Listener::open("127.0.0.1:0".parse().unwrap(), &sockets).unwrap();
        let local = listener.local;
        let (tcp, config) = (Tcp::new(Security::None), ConnectionConfig::default());
        let (hub, _inbox) = Hub::new(tcp, config, "n".into(), vec![local], sockets, 0);
        let broken = socket2::SockRef::from(&listener.socket).shutdown(std::net::Shutdown::Read);
        broken.unwrap();
        hub.spawn(listen(Arc::clone(&hub), listener));
        let begin = Instant::now();
        while hub.stats().reopened == 0 {
            assert!(begin.elapsed() < Duration::from_secs(20), "{:?}", hub.stats());
            sleep(Duration::from_millis(10)).await;
        }
        TcpStream::connect(local).await.unwrap();
        // It waited between the failures instead of spinning.
        let failures: u64 = hub.stats().failures.values().sum();
        assert!((5..10).contains(&failures), "{:?}", hub.stats().failures);
    }

    #[test]
    fn pauses_grow_up_to_a_bound() {
        let pauses: Vec<u128> = (2..10).map(|row| pause(row).as_millis()).collect();
        assert_eq!(pauses, [100, 200, 400, 800, 1_000, 1_000, 1_000, 1_000]);
    }
}
