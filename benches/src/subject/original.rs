//! chitchat 0.13 as it is published.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use chitchat_original::transport::{
    ChannelTransport, RecvOutcome, SendOutcome, Socket, Transport, UdpTransport,
};
use chitchat_original::{
    ChitchatConfig, ChitchatEnvelope, ChitchatHandle, ChitchatId, FailureDetectorConfig,
    ProtocolVersion, spawn_chitchat,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::subject::link_queue::LinkQueue;
use crate::subject::{
    KeyValueStore, MAX_DATAGRAM, NodeSpec, OnChange, Peer, Subject, Traffic, TransportKind,
};
use crate::workloads::false_positives::FaultyCluster;

/// As in what it is built into: the library has no default for users.
const INTERVAL: Duration = Duration::from_secs(1);
/// As by default in what it is built into, and in ours.
const DEAD_GRACE: Duration = Duration::from_hours(24);
const TOMBSTONE_GRACE: Duration = Duration::from_hours(2);

/// With its plain wire format, or with its compressed one.
pub(crate) struct Original<const COMPRESSED: bool>;

#[derive(Default)]
struct Counters {
    messages: AtomicU64,
    bytes: AtomicU64,
    longest: AtomicU64,
    errors: AtomicU64,
    /// Bytes that have passed a limited link.
    carried_bytes: AtomicU64,
}

/// What goes wrong.
struct Faults {
    /// Of the messages that are lost.
    loss: f64,
    dice: StdRng,
    /// Nodes that stand still, and whether what arrives meanwhile is lost.
    paused: HashMap<SocketAddr, bool>,
    /// Receivers behind a limited link, with its rate in bytes per second.
    rates: HashMap<SocketAddr, u64>,
}

impl Faults {
    fn lose_message(&mut self, to: SocketAddr) -> bool {
        self.paused.get(&to) == Some(&true) || (self.loss > 0.0 && self.dice.random_bool(self.loss))
    }
}

/// A transport of the library, and what goes through it.
#[derive(Clone)]
pub(crate) struct Counted {
    inner: Arc<dyn Transport>,
    counters: Arc<Counters>,
    faults: Arc<Mutex<Faults>>,
    resumed: Arc<Notify>,
}

struct CountedSocket {
    inner: Box<dyn Socket>,
    addr: SocketAddr,
    network: Counted,
    link: LinkQueue<RecvOutcome>,
}

#[async_trait]
impl Transport for Counted {
    async fn open(&self, addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let inner = self.inner.open(addr).await?;
        let addr = inner.local_addr()?;
        Ok(Box::new(CountedSocket { inner, addr, network: self.clone(), link: LinkQueue::new() }))
    }
}

impl Counted {
    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A node that stands still gets no further than to its next message.
    async fn pass_pause(&self, addr: SocketAddr) {
        loop {
            let resumed = self.resumed.notified();
            if !self.faults().paused.contains_key(&addr) {
                return;
            }
            resumed.await;
        }
    }
}

#[async_trait]
impl Socket for CountedSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.inner.local_addr()
    }

    async fn send(
        &mut self,
        to: SocketAddr,
        envelope: ChitchatEnvelope,
    ) -> anyhow::Result<SendOutcome> {
        self.network.pass_pause(self.addr).await;
        let lost = self.network.faults().lose_message(to);
        let outcome = if lost {
            // Its length is known to nobody but the library.
            Ok(SendOutcome { num_bytes_sent: 0 })
        } else {
            self.inner.send(to, envelope).await
        };
        let counters = &self.network.counters;
        match &outcome {
            Ok(sent) => {
                let bytes = sent.num_bytes_sent as u64;
                counters.messages.fetch_add(1, Relaxed);
                counters.bytes.fetch_add(bytes, Relaxed);
                counters.longest.fetch_max(bytes, Relaxed);
            }
            Err(_) => {
                counters.errors.fetch_add(1, Relaxed);
            }
        }
        outcome
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.network.pass_pause(self.addr).await;
        loop {
            let message = tokio::select! {
                biased;
                Some(message) = self.link.pop() => {
                    let len = message.num_bytes_received as u64;
                    self.network.counters.carried_bytes.fetch_add(len, Relaxed);
                    return Ok(message);
                }
                message = self.inner.recv() => message?,
            };
            let rate = self.network.faults().rates.get(&self.addr).copied();
            let Some(rate) = rate else { return Ok(message) };
            let len = message.num_bytes_received;
            self.link.push(message, len, rate);
        }
    }
}

fn id_of(peer: &Peer) -> ChitchatId {
    ChitchatId::new(peer.node_id.as_str(), peer.generation, peer.addr)
}

impl<const COMPRESSED: bool> Subject for Original<COMPRESSED> {
    const NAME: &'static str = if COMPRESSED { "chitchat 0.13.0, V1" } else { "chitchat 0.13.0" };
    type Network = Counted;
    type Node = ChitchatHandle;

    fn network(kind: TransportKind, seed: u64) -> anyhow::Result<Counted> {
        let inner: Arc<dyn Transport> = match kind {
            TransportKind::Memory => Arc::new(ChannelTransport::with_mtu(MAX_DATAGRAM)),
            TransportKind::Udp => Arc::new(UdpTransport),
            TransportKind::Quic
            | TransportKind::TcpTls
            | TransportKind::Auto
            | TransportKind::Tunnel => {
                anyhow::bail!("{} has no such transport", Self::NAME)
            }
        };
        let dice = StdRng::seed_from_u64(seed);
        let faults = Arc::new(Mutex::new(Faults {
            loss: 0.0,
            dice,
            paused: HashMap::new(),
            rates: HashMap::new(),
        }));
        Ok(Counted { inner, counters: Arc::default(), faults, resumed: Arc::default() })
    }

    async fn spawn(network: &Counted, spec: NodeSpec) -> anyhow::Result<ChitchatHandle> {
        let interval = spec.interval.unwrap_or(INTERVAL);
        let config = ChitchatConfig {
            chitchat_id: id_of(&spec.peer),
            cluster_id: "benches".to_owned(),
            gossip_interval: interval,
            listen_addr: spec.peer.addr,
            seed_nodes: spec.seeds.iter().map(SocketAddr::to_string).collect(),
            failure_detector_config: FailureDetectorConfig {
                initial_interval: interval,
                dead_node_grace_period: DEAD_GRACE,
                ..FailureDetectorConfig::default()
            },
            marked_for_deletion_grace_period: TOMBSTONE_GRACE,
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: if COMPRESSED { ProtocolVersion::V1 } else { ProtocolVersion::V0 },
        };
        spawn_chitchat(config, spec.key_values, network).await
    }

    async fn kill(node: ChitchatHandle) {
        node.abort();
    }

    async fn live(node: &ChitchatHandle) -> usize {
        node.with_chitchat(|chitchat| chitchat.live_nodes().count()).await
    }

    async fn is_live(node: &ChitchatHandle, peer: &Peer) -> bool {
        let id = id_of(peer);
        node.with_chitchat(|chitchat| chitchat.live_nodes().any(|live| *live == id)).await
    }

    async fn set(node: &ChitchatHandle, key: String, value: String) {
        let chitchat = node.chitchat();
        chitchat.lock().await.self_node_state().set(key, value);
    }

    async fn on_change(node: &ChitchatHandle, prefix: &str, callback: OnChange) {
        let chitchat = node.chitchat();
        let chitchat = chitchat.lock().await;
        // The key comes without the prefix.
        let listener = chitchat.subscribe_event(prefix, move |event| {
            callback(&event.node.node_id, event.key, event.value);
        });
        listener.forever();
    }
}

impl<const COMPRESSED: bool> KeyValueStore for Original<COMPRESSED> {
    type Cluster = Cluster<COMPRESSED>;

    async fn set_many(node: &ChitchatHandle, batch: Vec<(String, String)>) {
        let chitchat = node.chitchat();
        let mut chitchat = chitchat.lock().await;
        for (key, value) in batch {
            chitchat.self_node_state().set(key, value);
        }
    }

    fn traffic(network: &Counted, _nodes: &[ChitchatHandle]) -> Traffic {
        let Counters { messages, bytes, longest, errors, .. } = &*network.counters;
        Traffic {
            messages: messages.load(Relaxed),
            bytes: bytes.load(Relaxed),
            longest: longest.load(Relaxed),
            errors: errors.load(Relaxed),
            connections: 0,
        }
    }

    fn set_loss(network: &Counted, share: f64) {
        network.faults().loss = share;
    }

    fn limit_rate(network: &Counted, _others: &[Peer], reader: &Peer, bytes_per_second: u64) {
        network.faults().rates.insert(reader.addr, bytes_per_second);
    }

    fn carried_bytes(network: &Counted, _reader: &ChitchatHandle) -> u64 {
        network.counters.carried_bytes.load(Relaxed)
    }

    async fn dead(node: &ChitchatHandle) -> usize {
        node.with_chitchat(|chitchat| chitchat.dead_nodes().count()).await
    }

    async fn keys(node: &ChitchatHandle) -> usize {
        node.with_chitchat(|chitchat| {
            chitchat.node_states().values().map(|state| state.num_key_values()).sum()
        })
        .await
    }

    async fn version(node: &ChitchatHandle, peer: &Peer) -> u64 {
        let id = id_of(peer);
        node.with_chitchat(|chitchat| {
            chitchat.node_state(&id).map_or(0, |state| state.max_version())
        })
        .await
    }
}

/// Nodes that differ in their ports: that of the first one, and so on.
const FIRST_PORT: u16 = 7_280;

fn addr_of(node: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], FIRST_PORT + u16::try_from(node).expect("few nodes")))
}

/// A cluster that can be troubled.
pub(crate) struct Cluster<const COMPRESSED: bool> {
    network: Counted,
    nodes: Vec<ChitchatHandle>,
}

impl<const COMPRESSED: bool> FaultyCluster for Cluster<COMPRESSED> {
    async fn start(nodes: usize, interval: Duration, seed: u64) -> anyhow::Result<Self> {
        let network = Original::<COMPRESSED>::network(TransportKind::Memory, seed)?;
        let mut cluster = Self { network, nodes: Vec::new() };
        for node in 0..nodes {
            let spec = NodeSpec {
                peer: Peer { node_id: format!("node-{node}"), generation: 1, addr: addr_of(node) },
                seeds: (0..nodes.min(3)).map(addr_of).collect(),
                cluster_size: nodes,
                interval: Some(interval),
                push_fanout: None,
                push_bytes_per_second: None,
                secret: None,
                max_message_len: MAX_DATAGRAM,
                key_values: Vec::new(),
            };
            cluster.nodes.push(Original::<COMPRESSED>::spawn(&cluster.network, spec).await?);
            sleep(interval.div_f64(nodes as f64)).await;
        }
        Ok(cluster)
    }

    fn set_loss(&mut self, share: f64) {
        self.network.faults().loss = share;
    }

    fn pause(&mut self, node: usize, is_machine: bool) {
        self.network.faults().paused.insert(addr_of(node), is_machine);
    }

    fn resume(&mut self, node: usize) {
        self.network.faults().paused.remove(&addr_of(node));
        self.network.resumed.notify_waiters();
    }

    async fn live(&self, node: usize) -> BTreeSet<usize> {
        let index = |id: &ChitchatId| usize::from(id.gossip_advertise_addr.port() - FIRST_PORT);
        self.nodes[node].with_chitchat(|chitchat| chitchat.live_nodes().map(index).collect()).await
    }
}
