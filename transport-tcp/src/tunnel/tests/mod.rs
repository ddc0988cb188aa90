//! Tests of the tunnel over in-memory pipes.

mod acceptor;
mod conformance;
mod connector;
mod families;
mod stream_errors;

use std::collections::HashMap;
use std::future::{pending, ready};
use std::sync::Mutex;
use std::time::Duration;

use chitchat_test_support::wait::soon;
use chitchat_tls::ClusterCa;
use chitchat_transport::{
    Destination, Inbound, InboundMessage, Report, TransportReceiver, TransportSender,
    UnreachableReason,
};
use tokio::io::{
    AsyncReadExt, AsyncWriteExt, BufWriter, DuplexStream, Join, ReadHalf, duplex, join, split,
};
use tokio::time::{Instant, sleep};

use super::*;

/// The cluster id that the conformance suite uses.
const CLUSTER: &str = "conformance";

/// A network of pipes, whose clients have no address.
#[derive(Clone)]
struct Pipes {
    ca: Arc<ClusterCa>,
    /// The size of each pipe's buffer, in bytes.
    capacity: usize,
    servers: Arc<Mutex<HashMap<SocketAddr, Acceptor>>>,
}

impl Pipes {
    fn new(capacity: usize) -> Self {
        Self {
            ca: Arc::new(ClusterCa::generate(CLUSTER).unwrap()),
            capacity,
            servers: Arc::default(),
        }
    }

    fn identity(&self, node_id: &str) -> TlsConfig {
        self.ca.issue(node_id).unwrap().tls_config().unwrap()
    }

    /// Opens a pipe. Both ends hold back small writes until they are flushed, as a WebSocket does.
    fn connect(&self, addr: SocketAddr) -> Result<BufWriter<DuplexStream>, TunnelError> {
        let servers = self.servers.lock().unwrap();
        let acceptor = servers.get(&addr).ok_or_else(TunnelError::refused)?;
        let (client, server) = duplex(self.capacity);
        acceptor.accept(None, async { Ok(BufWriter::new(server)) })?;
        Ok(BufWriter::new(client))
    }

    /// Makes a transport reachable on a new port of `addr`.
    fn serve(&self, transport: &TunnelTransport, mut addr: SocketAddr) -> SocketAddr {
        let mut servers = self.servers.lock().unwrap();
        addr.set_port(1_000 + u16::try_from(servers.len()).unwrap());
        servers.insert(addr, transport.acceptor());
        addr
    }

    fn tunnel(&self, node_id: &str) -> TunnelTransport {
        let pipes = self.clone();
        TunnelTransport::new(self.identity(node_id), move |to| ready(pipes.connect(to.addr)))
    }

    fn open(&self, node_id: &str) -> End {
        self.open_with(node_id, self.tunnel(node_id))
    }

    fn open_with(&self, node_id: &str, transport: TunnelTransport) -> End {
        let addr = self.serve(&transport, host(1));
        let acceptor = transport.acceptor();
        let (sender, inbox) =
            transport.start(OpenOptions::new(CLUSTER, node_id, vec![addr])).unwrap();
        End { addr, acceptor, sender, inbox }
    }
}

/// Returns an address without a server.
fn host(number: u8) -> SocketAddr {
    ([192, 0, 2, number], 1).into()
}

struct End {
    addr: SocketAddr,
    acceptor: Acceptor,
    sender: ConnectionSender,
    inbox: Inbox,
}

impl End {
    fn greet(&self, node_id: &str, addr: SocketAddr) {
        self.sender.send(&Destination::node(node_id, [addr]), "hello".into()).unwrap();
    }

    async fn message(&mut self) -> InboundMessage {
        match soon("a message", self.inbox.recv()).await {
            Some(Inbound::Message(message)) => message,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the next report. Neither a message nor a refusal may come first.
    async fn report(&mut self) -> Report {
        match soon("a report", self.inbox.recv()).await {
            Some(Inbound::Report(report)) => report,
            other => panic!("{other:?}"),
        }
    }

    async fn unreachable_reason(&mut self) -> String {
        match self.report().await {
            Report::Unreachable { reason, .. } => reason.to_string(),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_connect_through_a_buffer_of_one_byte() {
    let pipes = Pipes::new(1);
    let mut a = pipes.open("a");
    let mut b = pipes.open("b");

    a.greet("b", b.addr);
    let request = b.message().await;
    assert_eq!(request.peer.as_deref(), Some("a"));

    b.sender.send(&Destination::reply(request.from), "reply".into()).unwrap();
    assert_eq!(a.message().await.peer.as_deref(), Some("b"));
}

/// The parts of a transfer count as heartbeats, so they must not wait for each other.
#[tokio::test(start_paused = true)]
async fn parts_that_are_sent_together_arrive_one_by_one_on_a_slow_link() {
    let pipes = Pipes::new(1_024);
    let mut b = pipes.open("b");
    let network = pipes.clone();
    let connector = move |to: Target| ready(network.connect(to.addr).map(throttled));
    let a = pipes.open_with("a", TunnelTransport::new(pipes.identity("a"), connector));

    for _ in 0..4 {
        a.sender.send(&Destination::node("b", [b.addr]), vec![7; 4_000].into()).unwrap();
    }
    let mut previous = Instant::now();
    for _ in 0..4 {
        b.message().await;
        assert!(Instant::now() > previous);
        previous = Instant::now();
    }
}

/// Limits the writes to a stream to 100 KB/s.
fn throttled(stream: BufWriter<DuplexStream>) -> Join<ReadHalf<DuplexStream>, DuplexStream> {
    let (incoming, mut outgoing) = split(stream.into_inner());
    let (input, mut queue) = duplex(1_000);

    tokio::spawn(async move {
        let mut packet = [0; 1_000];
        while let Ok(len @ 1..) = queue.read(&mut packet).await {
            sleep(Duration::from_millis(10)).await;
            if outgoing.write_all(&packet[..len]).await.is_err() {
                break;
            }
        }
    });
    join(incoming, input)
}

#[tokio::test(start_paused = true)]
async fn a_renewed_certificate_replaces_the_connection() {
    let pipes = Pipes::new(1_024);
    let transport = pipes.tunnel("a");
    let identity = transport.identity.clone();
    let a = pipes.open_with("a", transport);
    let mut b = pipes.open("b");
    a.greet("b", b.addr);
    let before = b.message().await.from;

    identity.update(pipes.ca.issue("a").unwrap().material()).unwrap();
    let replacement = async {
        loop {
            sleep(Duration::from_secs(1)).await;
            a.greet("b", b.addr);
            if b.message().await.from != before {
                break;
            }
        }
    };
    soon("a new connection", replacement).await;
    assert!(a.sender.stats().failures.is_empty(), "{:?}", a.sender.stats());
}

#[tokio::test]
async fn placeholders_are_not_in_the_host_network() {
    let pipes = Pipes::new(1_024);
    let direct = pipes.open("a");
    assert_eq!(direct.sender.local_addrs(), [direct.addr]);
    assert!(direct.sender.uses_host_network());

    let options = OpenOptions::new(CLUSTER, "b", vec!["0.0.0.0:0".parse().unwrap()]);
    let (routed, _) = pipes.tunnel("b").route_by_node_id().open(options.clone()).await.unwrap();
    assert_eq!(routed.local_addrs(), options.placeholder_addrs().unwrap());
    assert!(!routed.uses_host_network());
}

#[test]
fn a_setting_out_of_range_is_rejected() {
    let pipes = Pipes::new(1_024);
    let mut config = ConnectionConfig::default();
    config.max_handshakes = 0;

    let identity = pipes.identity("a");
    let result =
        TunnelTransport::with_config(identity, config, move |to| ready(pipes.connect(to.addr)));
    assert!(result.unwrap_err().to_string().contains("max_handshakes"));
}
