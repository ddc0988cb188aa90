//! Reads the local address at which a datagram arrived, and sets the one from which a datagram
//! leaves (`IP_PKTINFO` in ip(7), and RFC 3542, section 6).

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::socket::Arrival;

/// Room for one control message with an `in6_pktinfo`, aligned as its header needs.
#[repr(align(8))]
struct Control([u8; 64]);

/// Makes the kernel report the local address of each datagram. `addr` selects the family.
pub(crate) fn report_destinations(socket: &socket2::Socket, addr: SocketAddr) -> nix::Result<()> {
    if addr.is_ipv4() {
        setsockopt(socket, sockopt::Ipv4PacketInfo, &true)
    } else {
        setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)
    }
}

/// Receives a datagram with its local address, without waiting.
pub(crate) fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Arrival> {
    socket.try_io(Interest::READABLE, || {
        let mut payload = [IoSliceMut::new(buffer)];
        let mut control = Control([0; 64]);
        let message =
            recvmsg(socket.as_raw_fd(), &mut payload, Some(&mut control.0), MsgFlags::empty())?;

        let at = message.cmsgs().into_iter().flatten().find_map(|control| match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                Some(IpAddr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()))
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
            _ => None,
        });
        let from = message.address.and_then(socket_addr).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Arrival { len: message.bytes, from, at })
    })
}

/// Sends a datagram from the local address `source`, without waiting.
pub(crate) fn send_from(
    socket: &UdpSocket,
    bytes: &[u8],
    to: SocketAddr,
    source: IpAddr,
) -> io::Result<usize> {
    let payload = [IoSlice::new(bytes)];
    let to = SockaddrStorage::from(to);
    let send_with = |control: ControlMessage<'_>| {
        socket.try_io(Interest::WRITABLE, || {
            Ok(sendmsg(socket.as_raw_fd(), &payload, &[control], MsgFlags::empty(), Some(&to))?)
        })
    };

    // Interface 0 leaves the choice to the routing table.
    match source {
        IpAddr::V4(ip) => send_with(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
            ipi_ifindex: 0,
            ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(ip.octets()) },
            ipi_addr: in_addr { s_addr: 0 },
        })),
        IpAddr::V6(ip) => send_with(ControlMessage::Ipv6PacketInfo(&in6_pktinfo {
            ipi6_ifindex: 0,
            ipi6_addr: in6_addr { s6_addr: ip.octets() },
        })),
    }
}

fn socket_addr(addr: SockaddrStorage) -> Option<SocketAddr> {
    let v4 = addr.as_sockaddr_in().map(|addr| SocketAddr::from(*addr));
    v4.or_else(|| addr.as_sockaddr_in6().map(|addr| SocketAddr::from(*addr)))
}
