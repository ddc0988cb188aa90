//! Tests of the minimal `connections::Protocol`.

#[path = "../../custom_framing/framed.rs"]
mod framed;

use std::any::Any;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::transport::conformance::ConformanceFactory;
use chitchat::transport::{Destination, OpenOptions, Transport, TransportSender};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::ports::reserved_addr;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use framed::PlainFramedTransport;

struct Framed;

impl ConformanceFactory for Framed {
    type Transport = PlainFramedTransport;

    fn transport(&self, _node_id: &str) -> PlainFramedTransport {
        crate::provide_descriptors();
        PlainFramedTransport
    }

    fn reports_refusals(&self) -> bool {
        true
    }

    fn reports_unreachable(&self) -> bool {
        true
    }

    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        Some((reserved_addr(), Box::new(())))
    }

    /// 4 MiB to send, 16 MiB received, and the kernel's buffers on both sides.
    fn queue_bound(&self) -> usize {
        40 << 20
    }

    async fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        // The transport may close the connection at any byte.
        let _ = TcpStream::connect(to).await.unwrap().write_all(bytes).await;
        true
    }
}

chitchat::transport::conformance_suite!(|| async { Framed });

#[test]
fn a_message_without_a_reply_keeps_the_connection() {
    in_virtual_time(async {
        let open = async |node_id| {
            let options = OpenOptions::new("c", node_id, vec!["127.0.0.1:0".parse().unwrap()]);
            PlainFramedTransport.open(options).await.unwrap()
        };
        let ((a, _), (b, _inbox)) = (open("a").await, open("b").await);

        a.send(&Destination::node("b", b.local_addrs()), "hello".into()).unwrap();
        // Longer than the hub waits for an answer.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(a.stats().connections, 1, "{:?}", a.stats());
    });
}
