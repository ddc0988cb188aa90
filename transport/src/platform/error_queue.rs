//! Linux's queue of ICMP errors (`IP_RECVERR` in ip(7)).

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use nix::cmsg_space;
use nix::libc::{sock_extended_err, sockaddr_in6};
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::error_queue::LateError;

/// Whether this system has an error queue.
pub const EXISTS: bool = true;

/// What to wait for, to get both datagrams and errors.
pub const READ: Interest = Interest::READABLE.add(Interest::ERROR);

/// Room for the control messages that come before the error: destination, traffic class, time.
type OtherControls = [u8; 192];

/// Makes the system keep the errors of a bound socket.
///
/// # Errors
///
/// If the system does not allow that.
pub fn enable(socket: &UdpSocket) -> io::Result<()> {
    if socket.local_addr()?.is_ipv4() {
        setsockopt(socket, sockopt::Ipv4RecvErr, &true)?;
    } else {
        setsockopt(socket, sockopt::Ipv6RecvErr, &true)?;
    }
    Ok(())
}

/// The next error in the queue.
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

fn read(socket: &UdpSocket) -> io::Result<Option<LateError>> {
    // The datagram's content is not needed.
    let mut payload = [0; 1];
    let mut payload = [IoSliceMut::new(&mut payload)];
    let mut control = cmsg_space!(OtherControls, sock_extended_err, sockaddr_in6);
    let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
    let message =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut payload, Some(&mut control), flags)?;
    let number = message.cmsgs().into_iter().flatten().find_map(|control| match control {
        ControlMessageOwned::Ipv4RecvErr(error, _) => i32::try_from(error.ee_errno).ok(),
        ControlMessageOwned::Ipv6RecvErr(error, _) => i32::try_from(error.ee_errno).ok(),
        _ => None,
    });
    let addr = message.address.and_then(|addr| {
        let v4 = addr.as_sockaddr_in().map(|addr| SocketAddr::from(*addr));
        v4.or_else(|| addr.as_sockaddr_in6().map(|addr| SocketAddr::from(*addr)))
    });
    Ok(addr.zip(number).map(|(addr, number)| LateError {
        addr: crate::canonical(addr),
        error: io::Error::from_raw_os_error(number),
    }))
}
