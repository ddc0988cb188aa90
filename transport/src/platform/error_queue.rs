//! Linux's queue of ICMP errors (`IP_RECVERR` in ip(7)).

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};

use nix::cmsg_space;
use nix::libc::{EACCES, ECONNREFUSED, sock_extended_err, sockaddr_in6};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrIn6, SockaddrStorage, recvmsg, setsockopt,
    sockopt,
};
use tokio::io::Interest;
use tokio::net::{TcpSocket, TcpStream, UdpSocket};

use crate::error_queue::LateError;

/// Whether this system has an error queue.
pub const EXISTS: bool = true;

/// What to wait for, to get both datagrams and errors.
pub const READ: Interest = Interest::READABLE.add(Interest::ERROR);

/// Room for the control messages that come before the error: destination, traffic class, time.
type OtherControls = [u8; 192];

/// Enables the error queue of a bound socket.
///
/// # Errors
///
/// Fails if the system does not support the socket option.
pub fn enable(socket: &UdpSocket) -> io::Result<()> {
    keep_errors(socket, socket.local_addr()?, true)
}

/// Turns the error queue on or off. `addr` is any address of the socket's family.
fn keep_errors(socket: &impl AsFd, addr: SocketAddr, is_on: bool) -> io::Result<()> {
    if addr.is_ipv4() {
        setsockopt(socket, sockopt::Ipv4RecvErr, &is_on)?;
    } else {
        setsockopt(socket, sockopt::Ipv6RecvErr, &is_on)?;
    }
    Ok(())
}

/// Connects to `addr`.
///
/// # Errors
///
/// Fails like [`TcpSocket::connect`], but with "permission denied" if a router has refused the
/// connection. Detecting that requires Linux 5.8.
pub async fn connect(socket: TcpSocket, addr: SocketAddr) -> io::Result<TcpStream> {
    // Sandboxes that only resemble Linux may lack the option.
    if keep_errors(&socket, addr, true).is_err() {
        return socket.connect(addr).await;
    }

    // A failed dial closes its descriptor, so keep a duplicate from which to read the queue.
    let queue = socket.as_fd().try_clone_to_owned()?;
    match socket.connect(addr).await {
        Ok(stream) => {
            // Otherwise any ICMP error would end the connection.
            keep_errors(&stream, addr, false)?;
            Ok(stream)
        }
        // A reset leaves nothing in the queue.
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            Err(read(&queue).ok().flatten().map_or(error, |late| late.error))
        }
        Err(error) => Err(error),
    }
}

/// Removes the next error from the queue, without waiting.
pub fn next(socket: &UdpSocket) -> Option<LateError> {
    // Skips entries without the necessary information, up to a limit.
    for _ in 0..16 {
        let entry = socket.try_io(Interest::ERROR, || {
            // Any error when reading this queue means that it is empty. This clears the
            // readiness.
            read(socket).map_err(|_| io::ErrorKind::WouldBlock.into())
        });
        match entry {
            Ok(Some(late)) => return Some(late),
            Ok(None) => {}
            Err(_) => return None,
        }
    }
    None
}

/// Reads one entry of the error queue. Returns `Ok(None)` if it lacks the address or the error.
fn read(socket: &impl AsRawFd) -> io::Result<Option<LateError>> {
    // The datagram's content is not needed.
    let mut payload = [0; 1];
    let mut payload = [IoSliceMut::new(&mut payload)];
    let mut control = cmsg_space!(OtherControls, sock_extended_err, sockaddr_in6);
    let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
    let message =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut payload, Some(&mut control), flags)?;

    let report = message.cmsgs().into_iter().flatten().find_map(|control| match control {
        ControlMessageOwned::Ipv4RecvErr(error, sender) => {
            Some((error, sender.map(|sender| IpAddr::V4(SockaddrIn::from(sender).ip()))))
        }
        ControlMessageOwned::Ipv6RecvErr(error, sender) => {
            Some((error, sender.map(|sender| SockaddrIn6::from(sender).ip().to_canonical())))
        }
        _ => None,
    });
    let addr = message.address.and_then(|addr| {
        let v4 = addr.as_sockaddr_in().map(|addr| SocketAddr::from(*addr));
        v4.or_else(|| addr.as_sockaddr_in6().map(|addr| SocketAddr::from(*addr)))
    });

    let Some(addr) = addr.map(crate::canonical) else { return Ok(None) };
    let Some((error, sender)) = report else { return Ok(None) };
    let number = match i32::try_from(error.ee_errno) {
        Ok(ECONNREFUSED) if is_from_router(sender, addr) => EACCES,
        Ok(number) => number,
        Err(_) => return Ok(None),
    };
    Ok(Some(LateError { addr, error: io::Error::from_raw_os_error(number) }))
}

/// Returns whether an ICMP error about `destination` came from a different address.
///
/// A host responds from the address that the packet was sent to, even if it has several.
fn is_from_router(sender: Option<IpAddr>, destination: SocketAddr) -> bool {
    sender.is_some_and(|sender| !sender.is_unspecified() && sender != destination.ip())
}
