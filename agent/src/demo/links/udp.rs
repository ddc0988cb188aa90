//! Relays datagrams. The source address of each one identifies its sender.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use socket2::SockRef;
use tokio::net::UdpSocket;
use tokio::sync::watch::Receiver;

use super::Network;

/// Larger than any datagram.
const BUFFER: usize = 65_536;
/// Holds the bursts of a large value, as a node's own socket does.
const SOCKET_BUFFER: usize = 2 << 20;

pub(super) fn bind(addr: SocketAddr) -> io::Result<UdpSocket> {
    // On no system do child processes inherit a socket of std, and keep its port open.
    let socket = std::net::UdpSocket::bind(addr)?;
    socket.set_nonblocking(true)?;
    // With a smaller buffer, a large value only takes longer.
    let _ = SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER);
    UdpSocket::from_std(socket)
}

/// Forwards the datagrams that arrive on `socket` to `node`.
pub(super) async fn relay(network: Receiver<Network>, node: usize, socket: Arc<UdpSocket>) {
    let route = |sender: SocketAddr| {
        let network = network.borrow();
        if network.is_udp_blocked {
            return None;
        }
        let from = network.ends.iter().position(|end| end.addrs.contains(&sender))?;
        network.route(from, node, sender.is_ipv6())
    };

    let mut buffer = vec![0; BUFFER];
    loop {
        // Errors count as lost datagrams.
        let Ok((len, sender)) = socket.recv_from(&mut buffer).await else { continue };
        if let Some((from, to)) = route(sender) {
            let _ = from.send_to(&buffer[..len], to).await;
        }
    }
}
