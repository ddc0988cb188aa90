//! Runs the conformance suite with QUIC.

use std::any::Any;
use std::net::{SocketAddr, UdpSocket};

use chitchat_tls::ClusterCa;
use chitchat_transport::AddressFamily;
use chitchat_transport::conformance::{ConformanceFactory, host, inject_datagram};
use chitchat_transport_quic::QuicTransport;

struct OverQuic {
    ca: ClusterCa,
    family: AddressFamily,
}

impl OverQuic {
    fn new(family: AddressFamily) -> Self {
        Self { ca: ClusterCa::generate("conformance").unwrap(), family }
    }
}

impl ConformanceFactory for OverQuic {
    type Transport = QuicTransport;

    fn transport(&self, node_id: &str) -> QuicTransport {
        let identity = self.ca.issue(node_id).unwrap().tls_config().unwrap();
        QuicTransport::new(identity)
    }

    fn family(&self) -> AddressFamily {
        self.family
    }

    /// A socket that is connected takes nothing from anybody else, but keeps its port.
    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        let listen = self.listen_addr(self.family)?;
        let socket = UdpSocket::bind(listen).ok()?;
        socket.connect(SocketAddr::new(listen.ip(), 9)).ok()?;
        Some((socket.local_addr().ok()?, Box::new(socket)))
    }

    /// A socket that nobody reads, so that the handshake gets no answer.
    fn black_hole(&self) -> Option<SocketAddr> {
        let socket = UdpSocket::bind(self.listen_addr(self.family)?).ok()?;
        Box::leak(Box::new(socket)).local_addr().ok()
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

mod on_ipv4 {
    use super::*;

    chitchat_transport::conformance_suite!(|| async { OverQuic::new(AddressFamily::V4) });
}

mod on_ipv6 {
    use super::*;

    chitchat_transport::conformance_suite!(|| async { OverQuic::new(AddressFamily::V6) });
}
