//! What a program for 0.13 does, and what it sees. `api` is either crate.

use std::assert_matches;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use tokio::time::sleep;

use super::api;
use crate::bridge::free_addr;
use crate::common::{GRACE_PERIOD, INTERVAL, addr, config_of, eventually};
use api::transport::{
    ChannelTransport, RecvOutcome, SendOutcome, Socket, Transport, UdpSocket, UdpTransport,
};
use api::{ChitchatEnvelope, ChitchatHandle, NodeState, spawn_chitchat};

/// A run of a node on a network in memory, with host 1 as its seed.
async fn start(host: u8, generation: u64, transport: &dyn Transport) -> ChitchatHandle {
    let config = config_of!(api, format!("node-{host}"), generation, addr(host), [addr(1)]);
    spawn_chitchat(config, Vec::new(), transport).await.unwrap()
}

/// Long enough for all gossip to arrive, in virtual time.
async fn settle() {
    sleep(INTERVAL * 20).await;
}

/// Writes under one lock.
async fn write(node: &ChitchatHandle, writes: impl FnOnce(&mut NodeState)) {
    writes(node.chitchat().lock().await.self_node_state());
}

async fn arrives(reader: &ChitchatHandle, owner: &ChitchatHandle, key: &str, value: &str) {
    eventually("the key arrives", async || {
        let view = reader.chitchat().lock_owned().await;
        view.node_state(owner.chitchat_id()).and_then(|state| state.get(key)) == Some(value)
    })
    .await;
}

/// What a node's listener has heard.
struct Heard(Arc<Mutex<Vec<String>>>);

impl Heard {
    async fn by(node: &ChitchatHandle) -> Heard {
        let events = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&events);
        let listener = node.chitchat().lock().await.subscribe_event("", move |event| {
            sink.lock().unwrap().push(format!("{}={}", event.key, event.value));
        });
        listener.forever();
        Heard(events)
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn listeners_hear_the_writes_of_one_lock_in_their_order() {
    let network = ChannelTransport::default();
    let (writer, reader) = (start(1, 1, &network).await, start(2, 1, &network).await);
    let (own, heard) = (Heard::by(&writer).await, Heard::by(&reader).await);
    write(&writer, |state| {
        state.set("k7", "first");
        state.set("k9", "a");
        state.set_with_ttl("k2", "b");
        state.set("k7", "c");
        state.set("k1", "gone");
        state.delete("k1");
        state.set("k5", "d");
    })
    .await;
    arrives(&reader, &writer, "k5", "d").await;
    assert_eq!(heard.take(), ["k9=a", "k2=b", "k7=c", "k5=d"]);
    assert_eq!(own.take(), ["k7=first", "k9=a", "k2=b", "k7=c", "k1=gone", "k5=d"]);
}

#[tokio::test(start_paused = true)]
async fn listeners_hear_each_newer_version_even_with_the_same_value() {
    let network = ChannelTransport::default();
    let (writer, reader) = (start(1, 1, &network).await, start(2, 1, &network).await);
    let (own, heard) = (Heard::by(&writer).await, Heard::by(&reader).await);
    let mut counts = Vec::new();
    let mut count = async || {
        settle().await;
        let events = heard.take();
        assert!(events.iter().all(|event| event == "k=v"), "{events:?}");
        counts.push([own.take().len(), events.len()]);
    };
    write(&writer, |state| state.set("k", "v")).await;
    count().await;
    write(&writer, |state| state.set("k", "v")).await;
    count().await;
    write(&writer, |state| ["w", "v"].into_iter().for_each(|value| state.set("k", value))).await;
    count().await;
    write(&writer, |state| {
        state.delete("k");
        state.set("k", "v");
    })
    .await;
    count().await;

    network.remove_link(addr(1), addr(2)).await;
    for value in ["w", "v"] {
        write(&writer, |state| state.set("k", value)).await;
        sleep(INTERVAL).await;
    }
    network.add_link(addr(1), addr(2)).await;
    count().await;

    write(&writer, |state| state.set_with_ttl("k", "v")).await;
    count().await;
    write(&writer, |state| state.set_with_ttl("k", "v")).await;
    count().await;
    write(&writer, |state| state.delete_after_ttl("k")).await;
    count().await;
    assert_eq!(counts, [[1, 1], [0, 0], [2, 1], [1, 1], [2, 1], [1, 1], [0, 0], [0, 1]]);
}

#[tokio::test(start_paused = true)]
async fn a_key_with_a_time_to_live_outlasts_a_restart_of_its_owner_under_the_old_id() {
    let network = ChannelTransport::default();
    let (a, b) = (start(1, 1, &network).await, start(2, 1, &network).await);
    let c = start(3, 1, &network).await;
    let (heard_by_a, heard_by_c) = (Heard::by(&a).await, Heard::by(&c).await);
    settle().await;
    for host in [1, 2] {
        network.remove_link(addr(host), addr(3)).await;
    }
    write(&b, |state| state.set_with_ttl("job", "done")).await;
    arrives(&a, &b, "job", "done").await;
    let old_id = b.chitchat_id().clone();
    b.shutdown().await.unwrap();
    let b = start(2, 2, &network).await;
    settle().await;
    for host in [1, 2] {
        network.add_link(addr(host), addr(3)).await;
    }
    let d = start(4, 1, &network).await;
    // If `c` has marked the old run dead, its last heartbeats can revive it. 0.13 then has a single
    // sample, and needs about 40 s: the phi threshold times the initial interval.
    sleep(GRACE_PERIOD * 3 / 4).await;

    for node in [&a, &b, &c, &d] {
        let view = node.chitchat().lock_owned().await;
        let keys = view
            .node_states()
            .iter()
            .flat_map(|(id, state)| state.key_values().map(move |(key, value)| (id, key, value)));
        assert_eq!(keys.collect::<Vec<_>>(), [(&old_id, "job", "done")]);
        assert!(view.dead_nodes().eq([&old_id]) && view.live_nodes().count() == 4);
    }
    assert_eq!([heard_by_a.take(), heard_by_c.take()], [["job=done"]; 2]);
    sleep(GRACE_PERIOD * 2).await;
    for node in [&a, &b, &c, &d] {
        let view = node.chitchat().lock_owned().await;
        assert!(view.node_states().values().all(|state| state.get("job").is_none()));
    }
}

/// Messages and bytes that all sockets of a transport have sent and received.
type Counts = Arc<[AtomicUsize; 4]>;

/// Counts UDP traffic for a program's metrics.
#[derive(Default)]
struct Counting(Counts);

struct CountingSocket(UdpSocket, Counts);

#[async_trait]
impl Transport for Counting {
    async fn open(&self, listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(CountingSocket(UdpSocket::open(listen_addr).await?, Arc::clone(&self.0))))
    }
}

#[async_trait]
impl Socket for CountingSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        sent: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        let outcome = self.0.send(to, sent).await?;
        self.1[0].fetch_add(1, Relaxed);
        self.1[1].fetch_add(outcome.num_bytes_sent, Relaxed);
        Ok(outcome)
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        let outcome = self.0.recv().await?;
        self.1[2].fetch_add(1, Relaxed);
        self.1[3].fetch_add(outcome.num_bytes_received, Relaxed);
        Ok(outcome)
    }
}

/// Encrypts datagrams with a toy cipher, whose key is this byte.
struct Encrypting(u8);

/// Shows whether a datagram was decrypted with the right key.
const TAG: &[u8] = b"sixteen byte tag";

/// 0.13.0 has no public way from an envelope to bytes, or back. So both pass through `codec`.
struct EncryptingSocket {
    key: u8,
    wire: tokio::net::UdpSocket,
    codec: UdpSocket,
    /// The other end of `codec`.
    tap: tokio::net::UdpSocket,
    /// The sender and length of the datagram that waits in `codec`.
    decoding: Option<(SocketAddr, usize)>,
    buffer: Vec<u8>,
}

fn cipher(key: u8, bytes: &[u8]) -> Vec<u8> {
    bytes.iter().zip((0..=u8::MAX).cycle()).map(|(byte, count)| byte ^ count ^ key).collect()
}

#[async_trait]
impl Transport for Encrypting {
    async fn open(&self, listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let wire = tokio::net::UdpSocket::bind(listen_addr).await?;
        let any_port = SocketAddr::new(listen_addr.ip(), 0);
        let codec = UdpSocket::open(any_port).await?;
        let tap = tokio::net::UdpSocket::bind(any_port).await?;
        tap.connect(codec.local_addr()?).await?;
        let (key, buffer) = (self.0, vec![0; 1 << 16]);
        Ok(Box::new(EncryptingSocket { key, wire, codec, tap, decoding: None, buffer }))
    }
}

#[async_trait]
impl Socket for EncryptingSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.wire.local_addr()?)
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        sent: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        self.codec.send(self.tap.local_addr()?, sent).await?;
        let len = self.tap.recv(&mut self.buffer).await?;
        let sealed = cipher(self.key, &[&self.buffer[..len], TAG].concat());
        Ok(SendOutcome { num_bytes_sent: self.wire.send_to(&sealed, to).await? })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            if let Some((from_addr, num_bytes_received)) = self.decoding {
                let envelope = self.codec.recv().await?.envelope;
                self.decoding = None;
                return Ok(RecvOutcome { from_addr, envelope, num_bytes_received });
            }
            let (len, from_addr) = self.wire.recv_from(&mut self.buffer).await?;
            if let Some(plain) = cipher(self.key, &self.buffer[..len]).strip_suffix(TAG) {
                self.tap.send(plain).await?;
                self.decoding = Some((from_addr, len));
            }
        }
    }
}

/// A node on a real socket, which has the key `from`.
async fn start_udp(name: &str, seeds: &[SocketAddr], transport: &dyn Transport) -> ChitchatHandle {
    let addr = free_addr(120);
    let keys = vec![("from".to_owned(), name.to_owned())];
    spawn_chitchat(config_of!(api, name, 1, addr, seeds), keys, transport).await.unwrap()
}

#[tokio::test]
async fn a_counting_socket_counts_both_directions_and_gossips_with_plain_udp() {
    let counting = Counting::default();
    let counted = start_udp("counted", &[], &counting).await;
    let addr = counted.chitchat_id().gossip_advertise_addr;
    let plain = start_udp("plain", &[addr], &UdpTransport).await;
    arrives(&plain, &counted, "from", "counted").await;
    arrives(&counted, &plain, "from", "plain").await;
    let [sent, sent_bytes, received, received_bytes] =
        counting.0.each_ref().map(|count| count.load(Relaxed));
    assert!(0 < sent && sent < sent_bytes && 0 < received && received < received_bytes);

    assert!(counting.open(addr).await.is_err(), "the port is in use");
    counted.shutdown().await.unwrap();
    assert_eq!(counting.open(addr).await.unwrap().local_addr().unwrap(), addr);
}

#[tokio::test]
async fn an_encrypting_socket_admits_only_nodes_with_its_key() {
    let seed = start_udp("seed", &[], &Encrypting(7)).await;
    let seeds = [seed.chitchat_id().gossip_advertise_addr];
    let other_key = start_udp("other key", &seeds, &Encrypting(8)).await;
    let plain = start_udp("plain", &seeds, &UdpTransport).await;
    let member = start_udp("member", &seeds, &Encrypting(7)).await;
    for round in ["1", "2", "3"] {
        write(&seed, |state| state.set("round", round)).await;
        arrives(&member, &seed, "round", round).await;
        sleep(INTERVAL).await;
    }
    arrives(&seed, &member, "from", "member").await;
    for (node, known) in [(seed, 2), (member, 2), (other_key, 1), (plain, 1)] {
        assert_eq!(node.with_chitchat(|view| view.node_states().len()).await, known);
    }
}

/// Programs such as Quickwit deny warnings.
#[tokio::test]
#[deny(deprecated)]
async fn nothing_is_deprecated() {
    let node = start(1, 1, &ChannelTransport::default()).await;
    let mut view = node.chitchat().lock_owned().await;
    view.reset_node_state_if_update(node.chitchat_id(), std::iter::empty(), 0, 0);
    let mut state = NodeState::for_test();
    state.set_max_version(7);
    assert!(!state.try_set_heartbeat(view.self_node_state().heartbeat()));
    assert_eq!(state.max_version(), 7);
    let _: Option<api::CatchupCallback> = None;
}

#[tokio::test]
async fn a_test_of_a_socket_can_send_bad_cluster_as_a_sample() {
    let any_port = "127.0.0.1:0".parse().unwrap();
    let mut sender = UdpTransport.open(any_port).await.unwrap();
    let mut receiver = UdpTransport.open(any_port).await.unwrap();
    let sample = || ChitchatEnvelope {
        version: api::ProtocolVersion::V0,
        message: api::ChitchatMessage::BadCluster,
    };
    sender.send(receiver.local_addr().unwrap(), sample()).await.unwrap();
    let received = receiver.recv().await.unwrap().envelope;
    assert_eq!(received, sample());
    assert_matches!(received.message, api::ChitchatMessage::BadCluster);
}
