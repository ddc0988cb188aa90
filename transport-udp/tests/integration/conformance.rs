//! Runs the conformance suite with plain UDP.

use std::any::Any;
use std::net::{SocketAddr, UdpSocket};

use chitchat_transport::__internal::host;
use chitchat_transport::AddressFamily;
use chitchat_transport::conformance::{ConformanceFactory, inject_datagram};
use chitchat_transport_udp::PlainUdpTransport;

struct OverUdp(AddressFamily);

impl ConformanceFactory for OverUdp {
    type Transport = PlainUdpTransport;

    fn transport(&self, _node_id: &str) -> PlainUdpTransport {
        PlainUdpTransport::new()
    }

    fn family(&self) -> AddressFamily {
        self.0
    }

    /// A socket that is connected takes nothing from anybody else, but keeps its port.
    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        let listen = self.listen_addr(self.0)?;
        let socket = UdpSocket::bind(listen).ok()?;
        socket.connect(SocketAddr::new(listen.ip(), 9)).ok()?;
        Some((socket.local_addr().ok()?, Box::new(socket)))
    }

    /// Reported by the kernel's error queue.
    fn reports_unreachable(&self) -> bool {
        host::reports_closed_ports()
    }

    fn reports_refusals(&self) -> bool {
        host::reports_closed_ports()
    }

    /// 4 MiB to send, 8 MiB received, and the kernel's two buffers, which it doubles.
    fn queue_bound(&self) -> usize {
        20 << 20
    }

    async fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        inject_datagram(to, bytes)
    }
}

mod on_ipv4 {
    use super::*;

    chitchat_transport::conformance_suite!(|| async { OverUdp(AddressFamily::V4) });
}

mod on_ipv6 {
    use super::*;

    chitchat_transport::conformance_suite!(|| async { OverUdp(AddressFamily::V6) });
}
