//! ICMP errors of a UDP socket, for the transports over UDP and QUIC. Not a stable interface.
//!
//! Linux has an error queue that tells which address an ICMP error concerns. Without it, an
//! unconnected socket never learns that nobody listens at its peer. With it, each error also fails
//! the socket's next call, whichever peer that is about. On other systems, the queue is always empty.

use std::io;
use std::net::SocketAddr;

pub use system::{READ, enable, next};

/// An ICMP error about a datagram that was sent earlier. Anybody can forge one.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "tests of the transports make them")]
pub struct LateError {
    /// The destination of the datagram.
    pub addr: SocketAddr,
    /// The error that the ICMP message stands for.
    pub error: io::Error,
}

impl LateError {
    /// Whether it says that nobody listens at the port.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        self.error.kind() == io::ErrorKind::ConnectionRefused
    }
}

#[cfg(target_os = "linux")]
mod system {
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

    use super::LateError;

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
        let message = recvmsg::<SockaddrStorage>(
            socket.as_raw_fd(),
            &mut payload,
            Some(&mut control),
            flags,
        )?;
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
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::io;

    use tokio::io::Interest;
    use tokio::net::UdpSocket;

    use super::LateError;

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
}
