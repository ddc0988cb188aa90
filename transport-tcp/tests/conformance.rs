//! Runs the conformance suite with TCP, plain and with TLS.

use std::any::Any;
use std::io::Write as _;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};

use chitchat_transport::AddressFamily;
use chitchat_transport::Transport;
use chitchat_transport::conformance::ConformanceFactory;
use chitchat_transport_tcp::PlainTcpTransport;
use socket2::{Domain, Socket, Type};

/// Creates a transport for a node.
trait Make: Send + Sync {
    type Transport: Transport;

    fn make(&self, node_id: &str) -> Self::Transport;
}

struct Plain;

impl Make for Plain {
    type Transport = PlainTcpTransport;

    fn make(&self, _node_id: &str) -> PlainTcpTransport {
        PlainTcpTransport::new()
    }
}

struct OverTcp<M> {
    make: M,
    family: AddressFamily,
}

impl<M: Make> ConformanceFactory for OverTcp<M> {
    type Transport = M::Transport;

    fn transport(&self, node_id: &str) -> M::Transport {
        self.make.make(node_id)
    }

    fn family(&self) -> AddressFamily {
        self.family
    }

    /// A port that is taken and that nobody listens on.
    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        let addr = self.listen_addr(self.family)?;
        let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None).ok()?;
        socket.bind(&addr.into()).ok()?;
        Some((socket.local_addr().ok()?.as_socket()?, Box::new(socket)))
    }

    /// A port that accepts connections but never responds.
    fn black_hole(&self) -> Option<SocketAddr> {
        let listener = TcpListener::bind(self.listen_addr(self.family)?).ok()?;
        let addr = listener.local_addr().ok()?;
        Box::leak(Box::new(listener));
        Some(addr)
    }

    fn reports_refusals(&self) -> bool {
        true
    }

    fn reports_unreachable(&self) -> bool {
        true
    }

    /// 4 MiB to send, 16 MiB received, and the kernel's buffers on both sides.
    fn queue_bound(&self) -> usize {
        40 << 20
    }

    async fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        let Ok(mut stream) = TcpStream::connect(to) else { return false };
        let written = stream.write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write));
        // The transport may close the connection during the write.
        drop(written);
        true
    }
}

mod plain_on_ipv4 {
    use super::*;

    chitchat_transport::conformance_suite!(|| async {
        OverTcp { make: Plain, family: AddressFamily::V4 }
    });
}

mod plain_on_ipv6 {
    use super::*;

    chitchat_transport::conformance_suite!(|| async {
        OverTcp { make: Plain, family: AddressFamily::V6 }
    });
}

#[cfg(feature = "tls")]
mod with_tls {
    use chitchat_tls::ClusterCa;
    use chitchat_transport_tcp::TlsTcpTransport;

    use super::*;

    struct Tls(ClusterCa);

    impl Make for Tls {
        type Transport = TlsTcpTransport;

        fn make(&self, node_id: &str) -> TlsTcpTransport {
            TlsTcpTransport::new(self.0.issue(node_id).unwrap().tls_config().unwrap())
        }
    }

    fn over_tls(family: AddressFamily) -> OverTcp<Tls> {
        OverTcp { make: Tls(ClusterCa::generate("conformance").unwrap()), family }
    }

    mod on_ipv4 {
        use super::*;

        chitchat_transport::conformance_suite!(|| async { over_tls(AddressFamily::V4) });
    }

    mod on_ipv6 {
        use super::*;

        chitchat_transport::conformance_suite!(|| async { over_tls(AddressFamily::V6) });
    }
}
