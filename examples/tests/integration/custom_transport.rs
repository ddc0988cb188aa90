//! Runs the conformance suite on the example transport, and checks that it is as short as
//! documented.

#[path = "../../custom_transport/unix.rs"]
mod unix;

use std::any::Any;
use std::net::SocketAddr;
use std::os::unix::net::UnixDatagram;

use chitchat::transport::conformance::ConformanceFactory;
use chitchat::transport::{
    AddressFamily, Destination, Inbound, OpenOptions, Transport, TransportReceiver, TransportSender,
};
use chitchat_test_support::wait::soon;
use tempfile::TempDir;
use unix::UnixTransport;

struct OverUnixSockets(TempDir);

impl OverUnixSockets {
    fn new() -> Self {
        // The path of a socket has at most 103 bytes, and `TMPDIR` may be longer.
        Self(tempfile::tempdir_in("/tmp").expect("a folder for the sockets"))
    }
}

impl ConformanceFactory for OverUnixSockets {
    type Transport = UnixTransport;

    fn transport(&self, _node_id: &str) -> UnixTransport {
        UnixTransport(self.0.path().into())
    }

    /// Addresses of both families are file names, whatever the host supports.
    fn listen_addr(&self, family: AddressFamily) -> Option<SocketAddr> {
        let addr = match family {
            AddressFamily::V4 => "127.0.0.1:0",
            AddressFamily::V6 => "[::1]:0",
        };
        addr.parse().ok()
    }

    fn reports_unreachable(&self) -> bool {
        true
    }

    /// The file does not exist, and only these tests create any.
    fn dead_addr(&self) -> Option<(SocketAddr, Box<dyn Any + Send>)> {
        Some((SocketAddr::from(([127, 0, 0, 1], 60_000)), Box::new(())))
    }

    /// 8 MiB in the node. The rest depends on the host's `net.unix.max_dgram_qlen`.
    fn queue_bound(&self) -> usize {
        20 << 20
    }

    async fn inject_garbage(&self, to: SocketAddr, bytes: &[u8]) -> bool {
        let path = self.0.path().join(to.to_string());
        UnixDatagram::unbound().and_then(|socket| socket.send_to(bytes, path)).is_ok()
    }
}

chitchat::transport::conformance_suite!(|| async { OverUnixSockets::new() });

fn options(listen: &str) -> OpenOptions {
    OpenOptions::new("c", "n", vec![listen.parse().expect("an address")])
}

#[tokio::test]
async fn the_socket_file_of_a_killed_process_is_replaced() {
    let network = OverUnixSockets::new();
    let path = network.0.path().join("127.0.0.1:7");
    // Closing the socket leaves the file behind, like a killed process.
    drop(UnixDatagram::bind(&path).expect("a socket"));
    assert!(path.exists());
    let opened = network.transport("n").open(options("127.0.0.1:7")).await;
    let (sender, _receiver) = opened.expect("the file is in nobody's use");
    let other = network.transport("n").open(options("127.0.0.1:7")).await;
    assert!(other.is_err(), "now it is in use");
    sender.close().await;
    assert!(!path.exists());
}

#[tokio::test]
async fn a_peer_that_does_not_read_delays_nobody_else() {
    let network = OverUnixSockets::new();
    let (sender, _inbox) = network.transport("n").open(options("127.0.0.1:0")).await.expect("open");
    let (live, mut received) =
        network.transport("n").open(options("127.0.0.1:0")).await.expect("open");
    // Sockets that are never read, like those of suspended processes.
    let stopped: Vec<(UnixDatagram, Destination)> = (1_000..1_004)
        .map(|port| {
            let addr = SocketAddr::from(([127, 0, 0, 1], port));
            let path = network.0.path().join(addr.to_string());
            (UnixDatagram::bind(path).expect("a socket"), Destination::addr(addr))
        })
        .collect();
    let long = vec![7; sender.preferred_message_len()];
    for (_socket, destination) in &stopped {
        let mut taken = 0;
        while sender.send(destination, long.clone().into()).is_ok() {
            taken += 1;
            assert!(taken < 10_000, "the queue of a peer has no bound");
        }
        assert!(taken > 0);
    }
    let to = Destination::addr(live.local_addrs()[0]);
    sender.send(&to, long.clone().into()).expect("there is room for others");
    let Some(Inbound::Message(message)) = soon("a message", received.recv()).await else {
        panic!("no message")
    };
    assert_eq!(message.bytes, long);
    assert_eq!(message.peer, None, "nothing was proved");
}

#[test]
fn the_guide_quotes_the_example_exactly() {
    let source = concat!(
        include_str!("../../custom_transport/unix.rs"),
        include_str!("../../tunnel_axum/gossip.rs"),
        include_str!("../../tunnel_axum/main.rs"),
    );
    let guide = include_str!("../../../docs/custom-transports.md");
    let mut quotes = 0;
    for quote in guide.split("```rs\n").skip(1) {
        let (quote, _) = quote.split_once("```").expect("a quote ends");
        assert!(source.contains(quote), "this is in no example:\n{quote}");
        quotes += 1;
    }
    assert!(quotes >= 3, "only {quotes} quotes were found");
}
