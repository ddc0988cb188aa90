//! Runs the conformance suite over pipes with a tiny buffer.

use std::any::Any;

use chitchat_transport::conformance::ConformanceFactory;

use super::*;

const QUEUE_BYTES: usize = 128 << 10;

impl ConformanceFactory for Pipes {
    type Transport = TunnelTransport;

    fn transport(&self, node_id: &str) -> TunnelTransport {
        // Small limits keep the checks quick. The largest message still takes several frames.
        let mut config = ConnectionConfig::default();
        config.max_message_len = 100_000;
        config.send_queue_bytes = QUEUE_BYTES;
        config.receive_queue_bytes = QUEUE_BYTES;

        let pipes = self.clone();
        let connect = move |to: Target| {
            let pipes = pipes.clone();
            async move {
                if pipes.black_hole() == Some(to.addr) {
                    pending::<()>().await;
                }
                pipes.connect(to.addr)
            }
        };
        TunnelTransport::with_config(self.identity(node_id), config, connect).unwrap()
    }

    fn start_server(&self, transport: &TunnelTransport, addr: SocketAddr) -> Option<SocketAddr> {
        Some(self.serve(transport, addr))
    }

    fn reports_unreachable(&self) -> bool {
        true
    }

    fn reports_refusals(&self) -> bool {
        true
    }

    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        Some((host(2), Box::new(())))
    }

    fn black_hole(&self) -> Option<SocketAddr> {
        Some(host(3))
    }

    /// Both queues, and a message on its way at each end.
    fn queue_bound(&self) -> usize {
        4 * QUEUE_BYTES
    }

    async fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        // The transport may close the pipe at any byte.
        let _ = self.connect(to).unwrap().into_inner().write_all(bytes).await;
        true
    }
}

chitchat_transport::conformance_suite!(|| async { Pipes::new(16) });
