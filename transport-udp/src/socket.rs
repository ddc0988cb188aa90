//! Opens UDP sockets, behind traits that let tests replace them.

use std::io;
use std::net::{IpAddr, SocketAddr};

use chitchat_transport::__internal::error_queue;
pub(crate) use chitchat_transport::__internal::error_queue::LateError;
use chitchat_transport::canonical;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::platform;

/// A datagram that was received.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) len: usize,
    pub(crate) from: SocketAddr,
    /// The local address that it was sent to. Known only on Linux, for a socket bound to a
    /// wildcard.
    pub(crate) at: Option<IpAddr>,
}

/// A socket. This is a trait so that tests can inject every error.
pub(crate) trait Datagrams: Send + Sync + 'static {
    /// Waits until the socket is readable (or has an error) or writable.
    fn ready(&self, read: bool, write: bool) -> impl Future<Output = io::Result<()>> + Send;

    /// Sends a datagram without waiting, from the local address `source` if given.
    fn try_send_to(
        &self,
        bytes: &[u8],
        to: SocketAddr,
        source: Option<IpAddr>,
    ) -> io::Result<usize>;

    /// Receives a datagram without waiting.
    fn try_recv_from(&self, buffer: &mut [u8]) -> io::Result<Arrival>;

    /// Removes the next ICMP error from the kernel's queue, on systems that have one.
    fn try_late_error(&self) -> Option<LateError>;
}

/// Opens sockets, at the start and after errors.
pub(crate) trait OpenSocket: Send + Sync + 'static {
    type Socket: Datagrams;

    /// Binds a socket, and returns it with its actual address.
    fn open(&self, addr: SocketAddr) -> io::Result<(Self::Socket, SocketAddr)>;
}

/// Opens the operating system's sockets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RealSockets {
    pub(crate) buffer_bytes: usize,
}

impl OpenSocket for RealSockets {
    type Socket = RealSocket;

    fn open(&self, addr: SocketAddr) -> io::Result<(RealSocket, SocketAddr)> {
        let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
        if addr.is_ipv6() {
            // IPv4 has its own socket.
            socket.set_only_v6(true)?;
        }

        if self.buffer_bytes > 0 {
            // Best effort: the host may not allow this size.
            for granted in [
                socket.set_recv_buffer_size(self.buffer_bytes),
                socket.set_send_buffer_size(self.buffer_bytes),
            ] {
                if let Err(error) = granted {
                    tracing::debug!(%addr, %error, "cannot enlarge a socket buffer");
                }
            }
        }

        if addr.ip().is_unspecified()
            && let Err(error) = platform::report_destinations(&socket, addr)
        {
            tracing::debug!(%addr, %error, "cannot ask for the destinations of datagrams");
        }

        socket.set_nonblocking(true)?;
        socket.bind(&addr.into())?;
        let socket = UdpSocket::from_std(socket.into())?;
        if let Err(error) = error_queue::enable(&socket) {
            tracing::debug!(%addr, %error, "cannot ask for ICMP errors");
        }

        let local = canonical(socket.local_addr()?);
        Ok((RealSocket { socket }, local))
    }
}

#[derive(Debug)]
pub(crate) struct RealSocket {
    socket: UdpSocket,
}

impl Datagrams for RealSocket {
    async fn ready(&self, read: bool, write: bool) -> io::Result<()> {
        let interest = match (read, write) {
            (_, false) => error_queue::READ,
            (true, true) => error_queue::READ.add(Interest::WRITABLE),
            (false, true) => Interest::WRITABLE,
        };
        self.socket.ready(interest).await.map(drop)
    }

    fn try_send_to(
        &self,
        bytes: &[u8],
        to: SocketAddr,
        source: Option<IpAddr>,
    ) -> io::Result<usize> {
        match source {
            Some(source) => platform::send_from(&self.socket, bytes, to, source),
            None => self.socket.try_send_to(bytes, to),
        }
    }

    fn try_recv_from(&self, buffer: &mut [u8]) -> io::Result<Arrival> {
        platform::receive(&self.socket, buffer)
    }

    fn try_late_error(&self) -> Option<LateError> {
        error_queue::next(&self.socket)
    }
}
