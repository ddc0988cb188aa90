//! Runs the conformance suite with all its optional checks.

use std::any::Any;
use std::net::TcpListener;

use chitchat::tcp::ConnectionConfig;
use chitchat::tls::ClusterCa;
use chitchat::transport::conformance::ConformanceFactory;
use tokio::net::TcpSocket;

use super::*;

struct OverHttp {
    ca: ClusterCa,
    black_hole: TcpListener,
}

impl ConformanceFactory for OverHttp {
    type Transport = TunnelTransport;

    fn transport(&self, node_id: &str) -> TunnelTransport {
        // Small queues keep the flood short.
        let mut config = ConnectionConfig::default();
        config.send_queue_bytes = 2 << 20;
        config.receive_queue_bytes = 2 << 20;

        let identity = self.ca.issue(node_id).unwrap().tls_config().unwrap();
        TunnelTransport::with_config(identity, config, gossip::connect).unwrap()
    }

    fn start_server(&self, transport: &TunnelTransport, addr: SocketAddr) -> Option<SocketAddr> {
        Some(serve(routes(transport), addr))
    }

    fn reports_unreachable(&self) -> bool {
        true
    }

    fn reports_refusals(&self) -> bool {
        true
    }

    /// A port that is bound, but on which nothing listens.
    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(ANY_PORT.parse().unwrap()).unwrap();
        Some((socket.local_addr().unwrap(), Box::new(socket)))
    }

    fn black_hole(&self) -> Option<SocketAddr> {
        self.black_hole.local_addr().ok()
    }

    async fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        // The transport may close the connection at any byte.
        let _ = upgraded(to).await.write_all(bytes).await;
        true
    }
}

chitchat::transport::conformance_suite!(|| async {
    OverHttp {
        ca: ClusterCa::generate("conformance").unwrap(),
        black_hole: TcpListener::bind(ANY_PORT).unwrap(),
    }
});
