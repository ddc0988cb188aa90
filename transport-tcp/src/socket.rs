//! Creates and configures sockets.

mod segments;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

pub(crate) use segments::Segments;

/// Number of clients that the operating system queues: as many as the default `max_handshakes`.
/// With a much shorter queue, nodes that dial a seed at the same time would have to wait for their
/// SYN to be retransmitted.
const BACKLOG: i32 = 1_024;
/// How many bytes the operating system buffers before sending them. A short message waits for at
/// most this much of a long one: 3 ms at 100 Mbit/s. This does not reduce the throughput, because
/// bytes in flight do not count.
const UNSENT_LIMIT: u32 = 32 << 10;

/// Listens on an address.
pub(crate) fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    if addr.is_ipv6() {
        // IPv4 has its own socket.
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    // Allows listening on a port while old connections are still ending. On Windows the option
    // means something else, and is not needed.
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    socket.bind(&addr.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Connects to `addr`. Binds to the IP address of `local` unless that is a wildcard, so that the
/// peer sees the address that we listen on.
pub(crate) async fn connect(
    addr: SocketAddr,
    local: SocketAddr,
    segments: &Segments,
) -> io::Result<TcpStream> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if !local.ip().is_unspecified() {
        let mut from = local;
        from.set_port(0);
        socket.bind(from)?;
    }
    if let Some(size) = segments.size_for(addr)
        && let Err(error) = limit_segments(&socket, size)
    {
        tracing::debug!(%addr, %error, "tcp: cannot limit the segment size");
    }
    socket.connect(addr).await
}

#[cfg(any(target_os = "android", target_os = "linux"))]
fn limit_segments(socket: &TcpSocket, size: u32) -> io::Result<()> {
    SockRef::from(socket).set_tcp_mss(size)
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
fn limit_segments(_: &TcpSocket, _: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Sets the options of a connected socket.
pub(crate) fn prepare(stream: &TcpStream, keep_alive: Option<Duration>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    limit_unsent(&socket)?;
    if let Some(every) = keep_alive {
        let probes = TcpKeepalive::new().with_time(every);
        #[cfg(not(target_os = "openbsd"))]
        let probes = probes.with_interval(every);
        socket.set_tcp_keepalive(&probes)?;
    }
    Ok(())
}

#[cfg(any(target_os = "android", target_os = "linux"))]
fn limit_unsent(socket: &SockRef<'_>) -> io::Result<()> {
    // Sandboxes that only resemble Linux may lack the option.
    socket.set_tcp_notsent_lowat(UNSENT_LIMIT).or_else(|_| limit_buffer(socket))
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
fn limit_unsent(socket: &SockRef<'_>) -> io::Result<()> {
    limit_buffer(socket)
}

/// The fallback without `TCP_NOTSENT_LOWAT`: a small send buffer limits the bytes ahead of a short
/// message. It also limits the throughput of long links to 128 KiB per round trip.
fn limit_buffer(socket: &SockRef<'_>) -> io::Result<()> {
    socket.set_send_buffer_size(UNSENT_LIMIT as usize * 4)
}
