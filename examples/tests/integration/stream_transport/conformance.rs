//! Runs the conformance suite on the transport, inside the wrapper.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Mutex;

use chitchat::tls::ClusterCa;
use chitchat::transport::conformance::ConformanceFactory;
use chitchat_test_support::ports::reserved_addr;
use futures_util::{SinkExt, StreamExt};
use tokio_tungstenite::tungstenite::Message;

use super::inspect::{Inspected, Tally};
use super::{ANY_PORT, TunnelTransport, serve, transport_of};

struct OverWebSockets {
    ca: ClusterCa,
    black_holes: Mutex<Vec<std::net::TcpListener>>,
}

impl ConformanceFactory for OverWebSockets {
    type Transport = Inspected<TunnelTransport>;

    fn transport(&self, node_id: &str) -> Self::Transport {
        Inspected::new(transport_of(&self.ca, node_id), &Tally::default())
    }

    fn start_server(&self, transport: &Self::Transport, addr: SocketAddr) -> Option<SocketAddr> {
        Some(serve(&transport.inner, addr))
    }

    fn reports_refusals(&self) -> bool {
        true
    }

    fn reports_unreachable(&self) -> bool {
        true
    }

    fn black_hole(&self) -> Option<SocketAddr> {
        let listener = std::net::TcpListener::bind(ANY_PORT).ok()?;
        let addr = listener.local_addr().ok();
        self.black_holes.lock().unwrap().push(listener);
        addr
    }

    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        Some((reserved_addr(), Box::new(())))
    }

    /// 4 MiB to send, 16 MiB received, and the kernel's buffers on both sides.
    fn queue_bound(&self) -> usize {
        40 << 20
    }

    /// Inside a WebSocket. Anything else does not get past the application's server.
    async fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        let connecting = tokio_tungstenite::connect_async(format!("ws://{to}/chitchat"));
        let (mut socket, _) = Box::pin(connecting).await.unwrap();
        // The transport may close the connection at any byte.
        let _ = socket.send(Message::binary(bytes.to_vec())).await;
        let _ = socket.close(None).await;
        while let Some(Ok(_)) = socket.next().await {}
        true
    }
}

chitchat::transport::conformance_suite!(|| async {
    OverWebSockets {
        ca: ClusterCa::generate("conformance").unwrap(),
        black_holes: Mutex::default(),
    }
});
