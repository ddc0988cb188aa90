//! The trait through which the conformance suite creates transports and learns their capabilities.

use std::any::Any;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use crate::addr::AddressFamily;
use crate::contract::Transport;

/// Creates the transports for a check, and describes their capabilities.
///
/// Only [`transport`](Self::transport) is required. The defaults suit an ordinary transport over
/// IP.
pub trait ConformanceFactory: Send + Sync {
    /// The transport to check.
    type Transport: Transport;

    /// Creates a transport for the node `node_id` of the cluster `conformance`.
    ///
    /// All transports of one factory can reach each other.
    fn transport(&self, node_id: &str) -> Self::Transport;

    /// Returns a listen address, or `None` if the transport or host does not support the family.
    ///
    /// By default, this is determined by binding a socket.
    fn listen_addr(&self, family: AddressFamily) -> Option<SocketAddr> {
        let addr = match family {
            AddressFamily::V4 => SocketAddr::from((own_loopback(), 0)),
            AddressFamily::V6 => SocketAddr::from((Ipv6Addr::LOCALHOST, 0)),
        };
        UdpSocket::bind(addr).is_ok().then_some(addr)
    }

    /// Starts a server at `addr` for a transport that does not bind a port itself.
    ///
    /// Returns the server's address with its real port. The transport is then opened with that
    /// address, and the checks about binding and releasing ports are skipped. This is called within
    /// the check's runtime, whose tasks end with the check.
    ///
    /// The default, `None`, means that the transport binds its own ports.
    fn start_server(&self, transport: &Self::Transport, addr: SocketAddr) -> Option<SocketAddr> {
        let _ = (transport, addr);
        None
    }

    /// Returns the address family for checks that use only one.
    fn family(&self) -> AddressFamily {
        AddressFamily::V4
    }

    /// Returns whether the transport reports an address with a closed port as unreachable.
    fn reports_unreachable(&self) -> bool {
        false
    }

    /// Returns whether the transport reports closed ports to the failure detector.
    ///
    /// If so, it must deliver [`Inbound::Refused`](crate::Inbound::Refused) for the [dead
    /// address](Self::dead_addr).
    fn reports_refusals(&self) -> bool {
        false
    }

    /// Returns an address with a closed port, and a guard that reserves it during the check.
    ///
    /// For UDP, use a socket that is connected elsewhere, and for TCP one that is bound but does
    /// not listen. By default, the suite opens and closes a transport and uses its address, which
    /// another process could take.
    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        None
    }

    /// Returns an address that accepts everything and never replies, if one is available.
    ///
    /// For a stream transport, that is a listener that never accepts.
    fn black_hole(&self) -> Option<SocketAddr> {
        None
    }

    /// Returns the maximum number of bytes that can be buffered between `send` and `recv`.
    ///
    /// This includes the operating system's buffers. The suite sends three times as much.
    fn queue_bound(&self) -> usize {
        16 << 20
    }

    /// Sends bytes that are not in the transport's format to a listening transport.
    ///
    /// Returns false if there is no way to do so, which skips the check.
    fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> impl Future<Output = bool> + Send {
        let _ = (to, bytes);
        async { false }
    }

    /// Returns the timeout for operations that should take milliseconds.
    ///
    /// Only a failing check waits this long, so be generous.
    fn patience(&self) -> Duration {
        Duration::from_secs(20)
    }
}

/// Sends a raw UDP datagram, and returns whether that succeeded.
///
/// Use it to implement [`ConformanceFactory::inject_garbage`] for a transport over UDP.
#[must_use]
pub fn inject_datagram(to: SocketAddr, bytes: &[u8]) -> bool {
    let from = SocketAddr::new(to.ip(), 0);
    UdpSocket::bind(from).and_then(|socket| socket.send_to(bytes, to)).is_ok()
}

/// Returns a loopback address that is unique to this process, if the host has more than one.
///
/// With a shared address, another run of these tests could take a port that was just closed.
fn own_loopback() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let own = Ipv4Addr::new(127, high.wrapping_add(1), middle, low.clamp(1, 254));
    if cfg!(target_os = "linux") && super::host::is_local(own) { own } else { Ipv4Addr::LOCALHOST }
}
