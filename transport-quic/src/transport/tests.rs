mod busy;
mod socket;
mod stalls;

use std::time::Duration;

use bytes::Bytes;
use chitchat_test_support::clock::pace;
use chitchat_test_support::log::Log;
use chitchat_test_support::wait::until;
use chitchat_tls::ClusterCa;
use chitchat_transport::__internal::Backoffs;
use chitchat_transport::connections::{CloseCode, Protocol as _};
use chitchat_transport::errno::classify;
use chitchat_transport::{
    Destination, Inbound, InboundMessage, ReplyPath, Report, TransportReceiver, TransportSender,
};
use rustls::crypto::CryptoProvider;
use rustls::quic::{Keys, Version};
use rustls::{CipherSuite, Side, Tls13CipherSuite};
use tokio::runtime::Runtime;
use tokio::time::{Instant, advance, sleep, timeout};
use tracing::Level;

use super::*;
use crate::socket::SocketObserver as _;

/// Time limit for what should take milliseconds.
const GUARD: Duration = Duration::from_mins(1);

struct End {
    sender: ConnectionSender,
    hub: Arc<Hub<Quic>>,
    receiver: Inbox,
}

impl End {
    async fn open(ca: &ClusterCa, node_id: &str) -> End {
        End::open_with(ca.issue(node_id).unwrap().tls_config().unwrap(), node_id).await
    }

    async fn open_with(identity: TlsConfig, node_id: &str) -> End {
        let listen = vec!["127.0.0.1:0".parse().unwrap()];
        let options = OpenOptions::new("c", node_id, listen);
        let (sender, hub, receiver) = QuicTransport::new(identity).open_hub(options).unwrap();
        End { sender, hub, receiver }
    }

    fn addr(&self) -> SocketAddr {
        self.sender.local_addrs()[0]
    }

    fn to(&self, node_id: &str) -> Destination {
        Destination::node(node_id, [self.addr()])
    }

    fn send(&self, to: &Destination, content: &'static [u8]) {
        self.sender.send(to, Bytes::from_static(content)).unwrap();
    }

    async fn message(&mut self) -> InboundMessage {
        let message = async {
            loop {
                if let Some(Inbound::Message(message)) = self.receiver.recv().await {
                    return message;
                }
            }
        };
        timeout(GUARD, message).await.expect("no message comes")
    }
}

/// Number of connections that quinn holds.
fn held(end: &End) -> usize {
    end.hub.protocol.endpoint(end.addr()).unwrap().open_connections()
}

async fn pair() -> (End, End) {
    let ca = ClusterCa::generate("c").unwrap();
    (End::open(&ca, "a").await, End::open(&ca, "b").await)
}

#[tokio::test(start_paused = true)]
async fn a_connection_on_which_nothing_waits_is_flushed() {
    tokio::spawn(pace());
    let (a, mut b) = pair().await;
    a.send(&b.to("b"), b"a small one");
    b.message().await;
    a.send(&b.to("b"), &[0; 20_000]);
    b.message().await;
    until("all is on its way", || {
        let connections = a.hub.connections();
        connections.iter().all(|(link, _)| link.is_flushed())
    })
    .await;
}

/// A worker runs the task that it has woken last before all others.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn long_messages_keep_their_order_if_no_packet_is_lost() {
    let (a, mut b) = pair().await;
    let a = Arc::new(a);
    a.send(&b.to("b"), b"connect");
    b.message().await;
    for _ in 0..10 {
        let (a, to) = (Arc::clone(&a), b.to("b"));
        let send = async move {
            (0..3).for_each(|index| a.sender.send(&to, vec![index; 20_000].into()).unwrap());
        };
        tokio::spawn(send).await.unwrap();
        for index in 0..3 {
            assert_eq!(b.message().await.bytes[0], index);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn datagrams_go_in_bundles_only_while_a_long_message_is_sent() {
    tokio::spawn(pace());
    let (a, mut b) = pair().await;
    let socket = Observer(Arc::downgrade(&a.hub));
    a.send(&b.to("b"), &[0; 5_000]);
    b.message().await;
    assert!(!socket.sends_bundles());
    a.send(&b.to("b"), &[0; 1_000_000]);
    while a.sender.stats().send_queue_bytes > 0 {
        tokio::task::yield_now().await;
    }
    assert!(socket.sends_bundles());
    b.message().await;
    until("it is acknowledged", || !socket.sends_bundles()).await;
}

#[tokio::test(start_paused = true)]
async fn an_address_that_could_not_be_sent_to_is_dialled_again() {
    tokio::spawn(pace());
    let (a, mut b) = pair().await;
    let network_down = classify(&std::io::ErrorKind::NetworkUnreachable.into());
    Observer(Arc::downgrade(&a.hub)).send_failed(b.addr(), network_down);
    a.send(&b.to("b"), b"the network is back");
    assert_eq!(b.message().await.bytes, "the network is back");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_is_revoked_just_before_it_is_taken_in_is_cut_off() {
    tokio::spawn(pace());
    let ca = ClusterCa::generate("c").unwrap();
    let papers = ca.issue("a").unwrap();
    let (identity, of_b) = (papers.tls_config().unwrap(), ca.issue("b").unwrap());
    let a = End::open_with(identity.clone(), "a").await;
    let b = End::open_with(of_b.tls_config().unwrap(), "b").await;
    let hub = &a.hub;
    let established = Quic::dial(Arc::clone(hub), b.addr(), None).await.unwrap();
    let revoked = ca.revoke(&[&of_b]).unwrap().der().clone();
    identity.update(papers.material().with_crls(vec![revoked])).unwrap();
    // By now, all connections have been verified again.
    sleep(Duration::from_millis(600)).await;
    hub.admit(established);
    until("b is cut off", || a.sender.stats().identities_rejected.get("revoked") == Some(&1)).await;
}

#[test]
fn a_connection_that_was_dialled_with_a_former_certificate_counts_as_such() {
    let (runs, stands) = (paced_runtime(), paced_runtime());
    let ca = ClusterCa::generate("c").unwrap();
    let identity = ca.issue("a").unwrap().tls_config().unwrap();
    let a = runs.block_on(End::open_with(identity.clone(), "a"));
    let b = stands.block_on(End::open(&ca, "b"));
    a.send(&b.to("b"), b"dialled with the former one");
    // The first packet is on its way, and nobody replies yet.
    runs.block_on(until("it dials", || held(&a) == 1));
    identity.update(ca.issue("a").unwrap().material()).unwrap();
    take_turns([&runs, &stands], || b.sender.stats().messages_received == 1);
    let connections = a.hub.connections();
    let shown: Vec<u64> =
        connections.iter().map(|(link, _)| link.proof().unwrap().leaf_epoch()).collect();
    assert_eq!(shown, [0]);
    assert_eq!(a.hub.protocol.tls.current().leaf_epoch(), 1);
}

/// The address of a node that is gone now belongs to another one.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_taken_for_another_keeps_its_connection() {
    tokio::spawn(pace());
    let (a, mut b) = pair().await;
    a.send(&b.to("b"), b"hello");
    b.message().await;
    let token = b.hub.connections().iter().map(|(link, _)| link.token).next();
    a.send(&b.to("c"), b"for somebody who was here");
    until("a has found out", || a.sender.stats().identities_rejected.contains_key("wrong_node"))
        .await;
    until("b has, too", || {
        let stats = b.sender.stats();
        stats.connections_opened == 2 && stats.connections == 1
    })
    .await;
    {
        let connections = b.hub.connections();
        let serves = connections.of_node("a").map(|link| link.token);
        assert_eq!(serves, token);
        assert!(connections.iter().all(|(link, _)| !link.is_ending()));
    }
    assert!(!b.sender.stats().failures.contains_key("rejected by peer"));
}

/// For the dialler, the handshake is complete before the listener has checked its certificate.
#[tokio::test(start_paused = true)]
async fn a_peer_that_rejects_us_is_dialled_less_and_less_often() {
    tokio::spawn(pace());
    let ca = ClusterCa::generate("c").unwrap();
    let (of_a, of_b) = (ca.issue("a").unwrap(), ca.issue("b").unwrap());
    let revoked = ca.revoke(&[&of_a]).unwrap().der().clone();
    let papers = of_b.material().with_crls(vec![revoked]);
    let a = End::open_with(of_a.tls_config().unwrap(), "a").await;
    let b = End::open_with(TlsConfig::builder().der(papers).build().unwrap(), "b").await;
    until("it was rejected four times", || {
        a.send(&b.to("b"), b"let me in");
        a.sender.stats().failures.get("rejected by peer").is_some_and(|times| *times >= 4)
    })
    .await;
    assert!(Backoffs::of(&a.hub.connections()).in_a_row(b.addr()) >= 4);
}

#[tokio::test(start_paused = true)]
async fn a_short_message_does_not_wait_for_a_long_one_that_stands() {
    tokio::spawn(pace());
    let (a, mut b) = pair().await;
    a.send(&b.to("b"), b"hello");
    b.message().await;
    let links = || a.hub.connections().of_node("b").cloned();
    let mut long = links().unwrap().wire.connection().open_uni().await.unwrap();
    long.write_all(&(4_u32 << 20).to_be_bytes()).await.unwrap();
    long.write_all(&[0; 1_000]).await.unwrap();
    sleep(Duration::from_millis(100)).await;
    a.send(&b.to("b"), &[0; 10_000]);
    assert_eq!(b.message().await.bytes.len(), 10_000);
}

#[tokio::test(start_paused = true)]
async fn a_short_stream_overtakes_a_long_one_that_has_begun_and_long_ones_keep_their_order() {
    tokio::spawn(pace());
    let (a, mut b) = pair().await;
    a.send(&b.to("b"), b"hello");
    b.message().await;
    let connection = a.hub.connections().of_node("b").unwrap().wire.connection().clone();
    a.send(&b.to("b"), &[0; 1_000_000]);
    a.send(&b.to("b"), &[0; 500_000]);
    while connection.stats().frame_tx.stream == 0 {
        tokio::task::yield_now().await;
    }
    a.send(&b.to("b"), &[0; 5_000]);
    assert_eq!(b.message().await.bytes.len(), 5_000);
    assert!(connection.stats().udp_tx.bytes < 1_000_000);
    assert_eq!(b.message().await.bytes.len(), 1_000_000);
}

#[tokio::test(start_paused = true)]
async fn streams_are_waited_for_while_one_of_them_advances() {
    tokio::spawn(pace());
    let (a, mut b) = pair().await;
    a.send(&b.to("b"), b"hello");
    b.message().await;
    until("it is acknowledged", || !a.hub.connections().of_node("b").unwrap().unanswered.holds())
        .await;
    let connection = a.hub.connections().of_node("b").unwrap().wire.connection().clone();
    let _silent = connection.open_uni().await.unwrap();
    let mut slow = connection.open_uni().await.unwrap();
    let pass_a_second = async || {
        sleep(Duration::from_millis(40)).await;
        advance(Duration::from_secs(1)).await;
    };
    slow.write_all(&25_u32.to_be_bytes()).await.unwrap();
    for byte in 0..25 {
        slow.write_all(&[byte]).await.unwrap();
        pass_a_second().await;
    }
    slow.finish().unwrap();
    assert_eq!(b.message().await.bytes.len(), 25);
    assert_eq!(b.sender.stats().dropped_malformed, 0);
    for _ in 0..25 {
        pass_a_second().await;
    }
    assert_eq!(b.sender.stats().dropped_malformed, 1);
}

/// Replies that arrived during a pause are still unread, so the time limit restarts.
#[test]
fn a_peer_is_not_given_up_because_we_were_stopped() {
    let (stops, stands, a, b) = pair_apart();
    let waits = || a.hub.connections().of_node("b").unwrap().unanswered.holds();
    take_turns([&stops, &stands], || !waits());
    stops.block_on(async {
        a.send(&b.to("b"), b"and silence");
        until("it is sent", waits).await;
        advance(Duration::from_millis(3_500)).await;
        sleep(Duration::from_millis(500)).await;
        assert_eq!(a.sender.stats().failures.get("unanswered"), None);
        until("it is given up", || a.sender.stats().failures.contains_key("unanswered")).await;
    });
}

/// A runtime whose tasks and clock run only while the test blocks on it.
fn paced_runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().start_paused(true).build().unwrap();
    runtime.spawn(pace());
    runtime
}

/// Runs both runtimes until a condition holds.
fn take_turns(runtimes: [&Runtime; 2], holds: impl Fn() -> bool) {
    let mut turns = runtimes.iter().cycle().take(10_000);
    while !holds() {
        let runtime = turns.next().expect("the condition holds within five seconds");
        runtime.block_on(async { sleep(Duration::from_millis(1)).await });
    }
}

/// Two connected nodes, each with its own runtime, so that one can be stopped while the other runs.
fn pair_apart() -> (Runtime, Runtime, End, End) {
    let (runs, stands) = (paced_runtime(), paced_runtime());
    let ca = ClusterCa::generate("c").unwrap();
    let a = runs.block_on(End::open(&ca, "a"));
    let mut b = stands.block_on(End::open(&ca, "b"));
    a.send(&b.to("b"), b"first");
    take_turns([&runs, &stands], || b.sender.stats().messages_received == 1);
    stands.block_on(b.message());
    (runs, stands, a, b)
}

#[test]
fn the_last_messages_of_a_peer_that_closes_are_read() {
    let (runs, stands, a, mut b) = pair_apart();
    for _ in 0..20 {
        a.send(&b.to("b"), b"one of the last");
    }
    runs.block_on(a.sender.close());
    for _ in 0..20 {
        assert_eq!(stands.block_on(b.message()).bytes, "one of the last");
    }
}

const PING: u8 = 1;
const CONNECTION_CLOSE: u8 = 0x1c;

/// A client's first packet, or a later one before it hears of the server. Its keys are public (RFC
/// 9001, section 5.2), so anybody can send it from any address.
fn initial(
    provider: &CryptoProvider,
    connection: u8,
    number: u8,
    token: &[u8],
    frame: u8,
) -> Vec<u8> {
    const LEN: usize = 1_200;
    const TAG: usize = 16;
    let suites = provider.cipher_suites.iter().filter_map(|suite| suite.tls13());
    let is_initial =
        |suite: &&Tls13CipherSuite| suite.common.suite == CipherSuite::TLS13_AES_128_GCM_SHA256;
    let suite = suites.into_iter().find(is_initial).unwrap();
    let id = [connection; 8];
    let keys = Keys::initial(Version::V1, suite, suite.quic.unwrap(), &id, Side::Client).local;
    // Initial with a packet number of 1 byte, version 1, both connection ids, and the token.
    let mut packet = vec![0xc0, 0, 0, 0, 1, 8];
    let token_len = u8::try_from(token.len()).unwrap();
    packet.extend([&id[..], &[8], &id, &[token_len], token].concat());
    let rest = u16::try_from(LEN - packet.len() - 2).unwrap();
    packet.extend((0x4000 | rest).to_be_bytes());
    packet.push(number);
    let header = packet.len();
    // The frame and padding. CONNECTION_CLOSE has error 0, frame type 0 and no reason.
    packet.push(frame);
    packet.resize(LEN - TAG, 0);
    let (head, payload) = packet.split_at_mut(header);
    let tag = keys.packet.encrypt_in_place(number.into(), head, payload).unwrap();
    packet.extend(tag.as_ref());
    let (head, payload) = packet.split_at_mut(header);
    let (first, number) = head.split_at_mut(1);
    let number = number.last_mut().unwrap();
    let sample = &payload[3..3 + keys.header.sample_len()];
    keys.header.encrypt_in_place(sample, &mut first[0], std::slice::from_mut(number)).unwrap();
    packet
}

#[tokio::test(start_paused = true)]
async fn a_forged_packet_that_closes_its_connection_at_once_leaves_nothing_behind() {
    tokio::spawn(pace());
    let (a, mut b) = pair().await;
    let client = a.hub.protocol.tls.current().client_config(b"");
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for number in 0..10 {
        let packet = initial(client.crypto_provider(), number, 0, b"", CONNECTION_CLOSE);
        socket.send_to(&packet, b.addr()).await.unwrap();
    }
    until("all have arrived", || held(&b) == 10).await;
    until("all are forgotten", || held(&b) == 0).await;
    a.send(&b.to("b"), b"hello");
    b.message().await;
}

/// quinn logs a warning for each packet whose token differs from that of the first packet.
#[tokio::test(start_paused = true)]
async fn no_stranger_can_fill_the_log() {
    tokio::spawn(pace());
    let warnings = Log::start("quinn", Level::WARN);
    let (a, b) = pair().await;
    let client = a.hub.protocol.tls.current().client_config(b"");
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let first = initial(client.crypto_provider(), 1, 0, b"", PING);
    socket.send_to(&first, b.addr()).await.unwrap();
    until("it has arrived", || held(&b) == 1).await;
    for number in 1..100 {
        let packet = initial(client.crypto_provider(), 1, number, b"token", PING);
        socket.send_to(&packet, b.addr()).await.unwrap();
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(warnings.take(), []);
}

#[test]
fn a_peer_that_closes_gets_no_more_messages_through_than_its_rate_allows() {
    let (runs, stands, a, b) = pair_apart();
    // Streams would wait for the peer, but datagrams do not.
    let connection = a.hub.connections().of_node("b").unwrap().wire.connection().clone();
    for _ in 0..3_500 {
        runs.block_on(connection.send_datagram_wait(Bytes::from_static(b"m"))).unwrap();
    }
    runs.block_on(until("they are sent", || connection.stats().frame_tx.datagram == 3_500));
    runs.block_on(a.sender.close());
    let elapsed = stands.block_on(async {
        let begin = Instant::now();
        until("the connection has ended", || b.hub.connections().is_empty()).await;
        begin.elapsed()
    });
    let stats = b.sender.stats();
    let received = stats.messages_received + stats.dropped_receive_queue_full;
    // The allowed burst, plus what the rate allows.
    let allowed = 2_048 + 4_096 * u64::try_from(elapsed.as_millis()).unwrap() / 1_000;
    assert!(received > 1_000, "{received}");
    assert!(received <= allowed + 10, "{received} messages instead of {allowed}");
}

/// The node verifies its members again when it gets this report.
#[tokio::test(start_paused = true)]
async fn a_reload_is_reported_although_the_queue_of_the_node_was_full() {
    tokio::spawn(pace());
    let ca = ClusterCa::generate("c").unwrap();
    let identity = ca.issue("a").unwrap().tls_config().unwrap();
    let mut a = End::open_with(identity.clone(), "a").await;
    let sink = &a.hub.sink;
    while sink.stats().dropped_receive_queue_full == 0 {
        sink.deliver(InboundMessage::new(Bytes::new(), ReplyPath::new(a.addr(), 0)));
    }
    identity.update(ca.issue("a").unwrap().material()).unwrap();
    until("the report found no room", || sink.stats().reports_suppressed > 0).await;
    let reloaded = async {
        while !matches!(a.receiver.recv().await, Some(Inbound::Report(Report::Credentials(_)))) {}
    };
    timeout(GUARD, reloaded).await.expect("it was lost");
}

/// A client that is told "busy" would find the node later after its restart.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_shutting_down_does_not_claim_to_be_busy() {
    tokio::spawn(pace());
    let (a, b) = pair().await;
    let _still_open = b.hub.protocol.close(CloseCode::ShuttingDown);
    a.send(&b.to("b"), b"hello");
    until("the dial fails", || a.sender.stats().dropped_sending == 1).await;
    assert!(!Backoffs::of(&a.hub.connections()).was_busy(b.addr()));
}
