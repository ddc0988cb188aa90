//! Stands in for the queue of ICMP errors on systems that have none.

use std::io;
use std::net::SocketAddr;

use tokio::io::Interest;
use tokio::net::{TcpSocket, TcpStream, UdpSocket};

use crate::error_queue::LateError;

/// Whether this system has an error queue.
pub const EXISTS: bool = false;

/// What to wait for, to get datagrams.
pub const READ: Interest = Interest::READABLE;

/// Does nothing.
///
/// # Errors
///
/// None.
#[allow(clippy::unnecessary_wraps, reason = "the same signature as on Linux")]
pub fn enable(_socket: &UdpSocket) -> io::Result<()> {
    Ok(())
}

/// Always `None`: this system has no error queue.
pub fn next(_socket: &UdpSocket) -> Option<LateError> {
    None
}

/// Connects to `addr`. This system cannot distinguish a router's refusal from the host's.
///
/// # Errors
///
/// Those of [`TcpSocket::connect`].
pub async fn connect(socket: TcpSocket, addr: SocketAddr) -> io::Result<TcpStream> {
    socket.connect(addr).await
}
