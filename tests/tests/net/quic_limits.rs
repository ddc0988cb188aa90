//! The limits that the threat model states for QUIC, as a client sees them.
//!
//! A message is a stream that starts with the message's length. One that fits into a packet can also
//! be a datagram, as on slow paths.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use chitchat::quic::{QuicConfig, QuicTransport};
use chitchat::tls::{ClusterCa, NodeTls};
use chitchat::transport::{Transport, TransportSender as _};
use chitchat_conditions::{LinkProfile, Network};
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::wait::{soon, until};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{
    ClientConfig, Connecting, Connection, Endpoint, EndpointConfig, SendStream, TokioRuntime,
    TransportConfig,
};
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, timeout};

use crate::possession::open;
use crate::secure::harness::{CLUSTER, identity};

const MIB: usize = 1 << 20;
const MESSAGE_BURST: u64 = 2_048;
const MESSAGES_PER_SECOND: f64 = 4_096.0;

/// A transport whose receive queue nobody reads.
struct Server {
    ca: ClusterCa,
    sender: <QuicTransport as Transport>::Sender,
    _receiver: <QuicTransport as Transport>::Receiver,
}

impl Server {
    async fn start(config: QuicConfig) -> Server {
        let ca = ClusterCa::generate(CLUSTER).unwrap();
        let transport = QuicTransport::with_config(identity(&ca, "alice"), config).unwrap();
        let (sender, _receiver) = open(transport).await;
        Server { ca, sender, _receiver }
    }

    async fn with_client() -> (Server, Connection) {
        let server = Server::start(QuicConfig::default()).await;
        let client = server.dial_as_member(server.addr()).await.unwrap();
        (server, client)
    }

    fn addr(&self) -> SocketAddr {
        self.sender.local_addrs()[0]
    }

    fn dial_as_member(&self, addr: SocketAddr) -> Connecting {
        let tls = identity(&self.ca, "mallory").bind(CLUSTER, "mallory").unwrap();
        dial(&Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap(), &tls, addr)
    }

    /// Returns how many messages the server has read from its connections.
    fn messages_read(&self) -> u64 {
        let stats = self.sender.stats();
        stats.messages_received + stats.dropped_receive_queue_full
    }
}

fn dial(endpoint: &Endpoint, tls: &NodeTls, addr: SocketAddr) -> Connecting {
    let crypto = QuicClientConfig::try_from(tls.current().client_config(b"chitchat/1"));
    let mut transport = TransportConfig::default();
    transport.send_window(u64::MAX).datagram_send_buffer_size(16 << 10);
    let mut config = ClientConfig::new(Arc::new(crypto.unwrap()));
    config.transport_config(Arc::new(transport));

    endpoint.connect_with(config, addr, "chitchat.invalid").unwrap()
}

/// Polls a future once, so that the server gets no chance to run.
fn immediately<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Opens a stream, and sends only the length of a message.
async fn announce(client: &Connection, len: usize) -> SendStream {
    let mut stream = client.open_uni().await.unwrap();
    stream.write_all(&u32::try_from(len).unwrap().to_be_bytes()).await.unwrap();
    stream
}

async fn send_stream(client: &Connection, len: usize) {
    let mut stream = announce(client, len).await;
    stream.write_all(&vec![0; len]).await.unwrap();
    stream.finish().unwrap();
}

async fn send_datagram(client: &Connection, len: usize) {
    client.send_datagram_wait(vec![0; len].into()).await.unwrap();
}

/// Sends as fast as possible, until the server has read well beyond the burst.
async fn flood(server: &Server, send: impl AsyncFn()) {
    let flooding = async {
        while server.messages_read() < MESSAGE_BURST * 3 / 2 {
            send().await;
        }
    };
    soon("the server reads the flood", flooding).await;
}

#[test]
fn a_member_starts_with_32_streams_and_8_mib_of_buffers() {
    in_virtual_time(async {
        let (_server, client) = Server::with_client().await;
        assert!(immediately(client.open_bi()).is_none());

        let open_stream = || immediately(client.open_uni()).map(Result::unwrap);
        let mut streams: Vec<_> = std::iter::from_fn(open_stream).collect();
        assert_eq!(streams.len(), 32);

        let data = vec![0; MIB];
        let written = streams.iter_mut().filter_map(|stream| immediately(stream.write(&data)));
        assert_eq!(written.map(Result::unwrap).sum::<usize>(), 8 * MIB);
    });
}

/// Returns how many streams a client can open after it has sent `count` messages, one per `period`,
/// with a round trip of 200 ms.
async fn streams_after(count: u64, period: Duration) -> usize {
    let link = LinkProfile { delay: Duration::from_millis(100), ..LinkProfile::default() };
    let network = Network::new(link, 0);
    let (server, _inbox) = network.add_host().open("alice").await;

    let mut config = EndpointConfig::default();
    config.rng_seed(Some([0; 32]));
    let socket = Arc::new(network.add_host().socket());
    let endpoint = Endpoint::new_with_abstract_socket(config, None, socket, Arc::new(TokioRuntime));
    let tls =
        chitchat_conditions::identity(0).bind(chitchat_conditions::CLUSTER, "mallory").unwrap();
    let client = dial(&endpoint.unwrap(), &tls, server.local_addrs()[0]).await.unwrap();

    for _ in 0..count {
        send_stream(&client, 100).await;
        sleep(period).await;
    }
    sleep(Duration::from_secs(1)).await;
    let stats = server.stats();
    assert_eq!(stats.messages_received + stats.dropped_receive_queue_full, count);

    let open_stream = || immediately(client.open_uni()).map(Result::unwrap);
    std::iter::from_fn(open_stream).collect::<Vec<_>>().len()
}

/// quinn keeps memory for each stream that it has allowed.
#[tokio::test(start_paused = true)]
async fn the_limit_on_streams_grows_only_on_demand_and_to_at_most_256() {
    let after_gossip = streams_after(100, Duration::from_millis(250)).await;
    assert!(after_gossip <= 32, "{after_gossip}");

    let after_flood = streams_after(1_200, Duration::ZERO).await;
    assert!((200..=256).contains(&after_flood), "{after_flood}");
}

#[test]
fn a_message_above_4_mib_is_rejected_by_its_length() {
    in_virtual_time(async {
        let (server, client) = Server::with_client().await;

        let stream = announce(&client, 4 * MIB + 1).await;

        // After ten seconds, the server would stop any stream that has stalled.
        timeout(Duration::from_secs(8), stream.stopped()).await.expect("a rejection").unwrap();
        assert_eq!(server.sender.stats().dropped_malformed, 1);
    });
}

#[test]
fn large_messages_in_progress_share_4_mib() {
    in_virtual_time(async {
        let (server, client) = Server::with_client().await;
        let mut unfinished = announce(&client, 4 * MIB).await;
        send_stream(&client, 16 << 10).await;
        until("the small message passes", || server.messages_read() == 1).await;

        send_stream(&client, (16 << 10) + 1).await;
        sleep(Duration::from_millis(500)).await;
        assert_eq!(server.messages_read(), 1);

        unfinished.reset(0_u32.into()).unwrap();
        until("the large message has room", || server.messages_read() == 2).await;
    });
}

async fn check_rate_limit(send: impl AsyncFn(&Connection, usize)) {
    let (server, client) = Server::with_client().await;
    let began_at = Instant::now();

    flood(&server, async || send(&client, 100).await).await;

    // The server reads one message before it finds the limit exceeded.
    let refilled = (began_at.elapsed().as_secs_f64() * MESSAGES_PER_SECOND).ceil() as u64;
    let allowed = MESSAGE_BURST + refilled + 1;
    let read = server.messages_read();
    assert!(read <= allowed, "read {read} messages, but only {allowed} are allowed");
}

#[test]
fn datagrams_are_rate_limited() {
    in_virtual_time(check_rate_limit(send_datagram));
}

#[test]
fn streams_are_rate_limited() {
    in_virtual_time(check_rate_limit(send_stream));
}

#[test]
fn datagrams_beyond_the_rate_limit_do_not_pile_up() {
    const LEN: usize = 300;

    in_virtual_time(async {
        let (server, client) = Server::with_client().await;
        flood(&server, async || send_datagram(&client, LEN).await).await;

        let read_before = server.messages_read();
        sleep(Duration::from_secs(1)).await;

        // The server buffers 128 KiB, and some more datagrams were still in flight.
        let backlog = (server.messages_read() - read_before) * LEN as u64;
        assert!(backlog <= 400 << 10, "{backlog} bytes were buffered");
    });
}

/// Sends only the first packet of a handshake, and returns whether the response is a Retry packet.
async fn demands_address_validation(server: &Server) -> bool {
    const PACKET_TYPE_BITS: u8 = 0x30;
    const RETRY: u8 = 0x30;

    let mut packet = vec![0; 2_048];
    let recorder = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let _connecting = server.dial_as_member(recorder.local_addr().unwrap());
    let len = soon("the first packet", recorder.recv(&mut packet)).await.unwrap();

    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(server.addr()).await.unwrap();
    socket.send(&packet[..len]).await.unwrap();
    soon("a response", socket.recv(&mut packet)).await.unwrap();
    packet[0] & PACKET_TYPE_BITS == RETRY
}

#[test]
fn clients_validate_their_address_once_many_handshakes_are_in_progress() {
    in_virtual_time(async {
        let mut config = QuicConfig::default();
        assert_eq!(config.max_unproven_handshakes, 64);
        config.max_unproven_handshakes = 1;
        let server = Server::start(config).await;

        assert!(!demands_address_validation(&server).await);
        assert!(demands_address_validation(&server).await);
        server.dial_as_member(server.addr()).await.expect("a real client passes");
    });
}
