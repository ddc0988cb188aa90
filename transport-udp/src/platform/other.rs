//! The implementation for systems other than Linux. The local address of a datagram is unknown
//! there, so the routing table chooses the source address of its reply.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::net::UdpSocket;

use crate::socket::Arrival;

pub(crate) fn report_destinations(_: &socket2::Socket, _: SocketAddr) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Arrival> {
    socket.try_recv_from(buffer).map(|(len, from)| Arrival { len, from, at: None })
}

pub(crate) fn send_from(
    socket: &UdpSocket,
    bytes: &[u8],
    to: SocketAddr,
    _source: IpAddr,
) -> io::Result<usize> {
    socket.try_send_to(bytes, to)
}
