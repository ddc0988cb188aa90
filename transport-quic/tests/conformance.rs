//! Runs the conformance suite with QUIC, alone and with its fallback.

use std::any::Any;
use std::net::{SocketAddr, UdpSocket};

use chitchat_tls::{ClusterCa, TlsConfig};
use chitchat_transport::__internal::host;
use chitchat_transport::conformance::{ConformanceFactory, inject_datagram};
use chitchat_transport::{AddressFamily, Transport};
use chitchat_transport_quic::QuicTransport;
use socket2::{Domain, Socket, Type};

struct OverQuic<T> {
    make: fn(TlsConfig) -> T,
    ca: ClusterCa,
    family: AddressFamily,
}

impl<T> OverQuic<T> {
    fn new(make: fn(TlsConfig) -> T, family: AddressFamily) -> Self {
        Self { make, ca: ClusterCa::generate("conformance").unwrap(), family }
    }
}

impl<T: Transport> ConformanceFactory for OverQuic<T> {
    type Transport = T;

    fn transport(&self, node_id: &str) -> T {
        let identity = self.ca.issue(node_id).unwrap().tls_config().unwrap();
        (self.make)(identity)
    }

    fn family(&self) -> AddressFamily {
        self.family
    }

    /// A socket that is connected takes nothing from anybody else, but keeps its port.
    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        let listen = self.listen_addr(self.family)?;
        let (socket, tcp) = reserve_port(listen)?;
        socket.connect(SocketAddr::new(listen.ip(), 9)).ok()?;
        Some((socket.local_addr().ok()?, Box::new((socket, tcp))))
    }

    /// A socket that nobody reads, so that the handshake gets no answer.
    fn black_hole(&self) -> Option<SocketAddr> {
        let sockets = reserve_port(self.listen_addr(self.family)?)?;
        let (socket, _) = Box::leak(Box::new(sockets));
        socket.local_addr().ok()
    }

    /// Reported by the kernel's error queue.
    fn reports_refusals(&self) -> bool {
        host::reports_closed_ports()
    }

    fn reports_unreachable(&self) -> bool {
        true
    }

    /// 4 MiB to send, 4 MiB unacknowledged, 16 MiB received, 8 MiB in quinn's window, and partial
    /// messages.
    fn queue_bound(&self) -> usize {
        40 << 20
    }

    async fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        inject_datagram(to, bytes)
    }
}

/// Also takes the TCP port, without listening, so that a fallback cannot reach another test there.
fn reserve_port(addr: SocketAddr) -> Option<(UdpSocket, Socket)> {
    loop {
        let udp = UdpSocket::bind(addr).ok()?;
        let tcp = Socket::new(Domain::for_address(addr), Type::STREAM, None).ok()?;
        if tcp.bind(&udp.local_addr().ok()?.into()).is_ok() {
            return Some((udp, tcp));
        }
    }
}

mod on_ipv4 {
    use super::*;

    chitchat_transport::conformance_suite!(|| async {
        OverQuic::new(QuicTransport::new, AddressFamily::V4)
    });
}

mod on_ipv6 {
    use super::*;

    chitchat_transport::conformance_suite!(|| async {
        OverQuic::new(QuicTransport::new, AddressFamily::V6)
    });
}

#[cfg(feature = "auto")]
mod auto_on_ipv4 {
    use chitchat_transport_quic::AutoTransport;

    use super::*;

    chitchat_transport::conformance_suite!(|| async {
        OverQuic::new(AutoTransport::new, AddressFamily::V4)
    });
}

#[cfg(feature = "auto")]
mod auto_on_ipv6 {
    use chitchat_transport_quic::AutoTransport;

    use super::*;

    chitchat_transport::conformance_suite!(|| async {
        OverQuic::new(AutoTransport::new, AddressFamily::V6)
    });
}
