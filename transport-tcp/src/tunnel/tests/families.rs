//! The comparison of two address families, which uses the round trips of the greetings.

use std::io;

use bytes::BytesMut;

use super::*;

const BUFFER_LEN: usize = 64 << 10;
/// The time for a signature with a large RSA key, on a slow host.
const SIGNING: Duration = Duration::from_millis(40);

/// Forwards each flight after `latency`, and the first one `extra` later.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    latency: Duration,
    mut extra: Duration,
) -> io::Result<()> {
    let mut flight = BytesMut::with_capacity(BUFFER_LEN);
    while from.read_buf(&mut flight).await? > 0 {
        sleep(latency + std::mem::take(&mut extra)).await;
        to.write_all_buf(&mut flight).await?;
    }
    to.shutdown().await
}

/// Opens a pipe to a listener whose first flight is delayed by its signature.
fn connect(acceptor: &Acceptor, client: SocketAddr, latency: Duration) -> DuplexStream {
    let (dialler, near) = duplex(BUFFER_LEN);
    let (listener, far) = duplex(BUFFER_LEN);
    let (from_dialler, to_dialler) = split(near);
    let (from_listener, to_listener) = split(far);
    tokio::spawn(forward(from_dialler, to_listener, latency, Duration::ZERO));
    tokio::spawn(forward(from_listener, to_dialler, latency, SIGNING));

    acceptor.accept(Some(client), async { Ok(listener) }).unwrap();
    dialler
}

/// Returns a host's IPv4 and IPv6 address.
fn addrs(number: u8) -> [SocketAddr; 2] {
    [host(number), ([0x2001, 0xdb8, 0, 0, 0, 0, 0, number.into()], 1).into()]
}

/// Returns whether a node that has accepted a connection over IPv4 moves to IPv6 after testing it.
async fn moves_to_ipv6(latency_millis: [u64; 2]) -> bool {
    let pipes = Pipes::new(BUFFER_LEN);
    let [mut a, mut b] = [("a", addrs(1)), ("b", addrs(2))].map(|(node_id, own)| {
        let servers = Arc::clone(&pipes.servers);
        let transport = TunnelTransport::new(pipes.identity(node_id), move |to| {
            let family = usize::from(to.addr.is_ipv6());
            let latency = Duration::from_millis(latency_millis[family]);
            ready(Ok(connect(&servers.lock().unwrap()[&to.addr], own[family], latency)))
        });

        let acceptor = transport.acceptor();
        pipes.servers.lock().unwrap().extend(own.map(|addr| (addr, acceptor.clone())));
        let options = OpenOptions::new(CLUSTER, node_id, own.into());
        let (sender, inbox) = transport.start(options).unwrap();
        End { addr: own[0], acceptor, sender, inbox }
    });

    a.greet("b", b.addr);
    b.message().await;
    b.sender.send(&Destination::addr(addrs(1)[1]), "test".into()).unwrap();
    a.message().await;

    b.sender.send(&Destination::node("a", addrs(1)), "request".into()).unwrap();
    a.message().await.from.remote().is_ipv6()
}

#[tokio::test(start_paused = true)]
async fn slow_signatures_do_not_count_against_an_accepted_connection() {
    assert!(!moves_to_ipv6([10, 10]).await);
    assert!(moves_to_ipv6([30, 10]).await);
}
