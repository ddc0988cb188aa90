//! The library of this workspace.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use chitchat::auto::AutoTransport;
use chitchat::quic::QuicTransport;
use chitchat::tcp::TlsTcpTransport;
use chitchat::testing::{Cluster, ClusterBuilder};
use chitchat::tls::{ClusterCa, TlsConfig};
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::tunnel::{AcceptError, TunnelTransport};
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, KeyEvent, NodeStatus};
use tokio::net::TcpListener;

use crate::machine::thread_time;
use crate::subject::{KeyValueStore, NodeSpec, OnChange, Peer, Subject, Traffic, TransportKind};
use crate::workloads::false_positives::FaultyCluster;

pub(crate) struct Ours;

const CLUSTER: &str = "benches";
/// The memory network's default: a message fits into one packet.
const PREFERRED_LEN: usize = 1_400;

pub(crate) enum Network {
    Memory(MemoryNetwork),
    Udp,
    /// Any transport with mutual TLS.
    Secure {
        kind: TransportKind,
        ca: Box<ClusterCa>,
        /// CPU time that certificates took, in nanoseconds.
        issuing: AtomicU64,
    },
}

impl Subject for Ours {
    const NAME: &'static str = "chitchat";
    type Network = Network;
    type Node = ChitchatHandle;

    fn network(kind: TransportKind, seed: u64) -> anyhow::Result<Network> {
        Ok(match kind {
            TransportKind::Memory => Network::Memory(MemoryNetwork::new(seed)),
            TransportKind::Udp => Network::Udp,
            TransportKind::Quic
            | TransportKind::TcpTls
            | TransportKind::Auto
            | TransportKind::Tunnel => Network::Secure {
                kind,
                ca: Box::new(ClusterCa::generate(CLUSTER)?),
                issuing: AtomicU64::new(0),
            },
        })
    }

    fn preparations(network: &Network) -> Duration {
        match network {
            Network::Secure { issuing, .. } => Duration::from_nanos(issuing.load(Relaxed)),
            _ => Duration::ZERO,
        }
    }

    async fn spawn(network: &Network, spec: NodeSpec) -> anyhow::Result<ChitchatHandle> {
        let node_id = spec.peer.node_id;
        let builder = ChitchatConfig::builder(CLUSTER, &*node_id);
        let builder = match spec.push_fanout {
            Some(peers) => builder.push_fanout(peers),
            None => builder,
        };
        let builder = match spec.push_bytes_per_second {
            Some(bytes) => builder.push_bytes_per_second(bytes),
            None => builder,
        };
        let builder = match spec.interval {
            Some(interval) => builder.gossip_interval(interval),
            None => builder,
        };
        let config = builder
            .listen([spec.peer.addr])
            .seeds(spec.seeds.iter().map(SocketAddr::to_string))
            .generation_id(spec.peer.generation)
            .initial_key_values(spec.key_values)
            .tokio_clock()
            .build()?;
        Ok(match network {
            Network::Memory(network) => {
                let transport =
                    network.transport().with_message_lens(PREFERRED_LEN, spec.max_message_len);
                chitchat::spawn(config, transport).await?
            }
            Network::Udp => chitchat::spawn(config, PlainUdpTransport::new()).await?,
            Network::Secure { kind, ca, issuing } => {
                let begin = thread_time();
                let identity = match spec.secret {
                    Some(secret) => TlsConfig::from_secret(secret)?,
                    None => ca.issue(&node_id)?.tls_config()?,
                };
                let took = (thread_time() - begin).as_nanos();
                issuing.fetch_add(u64::try_from(took)?, Relaxed);
                match kind {
                    TransportKind::Auto => {
                        chitchat::spawn(config, AutoTransport::new(identity)).await?
                    }
                    TransportKind::Quic => {
                        chitchat::spawn(config, QuicTransport::new(identity)).await?
                    }
                    TransportKind::Tunnel => {
                        chitchat::spawn(config, tunnel(identity, spec.peer.addr).await?).await?
                    }
                    _ => chitchat::spawn(config, TlsTcpTransport::new(identity)).await?,
                }
            }
        })
    }

    async fn kill(node: ChitchatHandle) {
        node.abort().await;
    }

    async fn live(node: &ChitchatHandle) -> usize {
        node.snapshot().live_nodes().count()
    }

    async fn is_live(node: &ChitchatHandle, peer: &Peer) -> bool {
        let snapshot = node.snapshot();
        snapshot.node(&peer.node_id).is_some_and(|state| {
            state.status() == NodeStatus::Alive && state.id().generation_id == peer.generation
        })
    }

    async fn set(node: &ChitchatHandle, key: String, value: String) {
        node.set(key, value).expect("a short value");
    }

    async fn on_change(node: &ChitchatHandle, prefix: &str, callback: OnChange) {
        let mut changes = node.subscribe(prefix);
        tokio::spawn(async move {
            while let Some(change) = changes.next().await {
                if let KeyEvent::Set { owner, key, value, .. } = change {
                    callback(&owner.node_id, &key, &value);
                }
            }
        });
    }
}

/// A tunnel over bare TCP, so that a comparison with `tcp-tls` shows the cost of the tunnel itself.
async fn tunnel(identity: TlsConfig, addr: SocketAddr) -> anyhow::Result<TunnelTransport> {
    let listener = TcpListener::bind(addr).await?;
    let transport = TunnelTransport::new(identity, |to| async move { to.connect_tcp().await });
    let acceptor = transport.acceptor();

    tokio::spawn(async move {
        while let Ok((stream, client)) = listener.accept().await {
            let admission = acceptor.accept(Some(client), async move {
                stream.set_nodelay(true)?;
                Ok(stream)
            });
            if matches!(admission, Err(AcceptError::Stopped)) {
                break;
            }
        }
    });
    Ok(transport)
}

impl KeyValueStore for Ours {
    type Cluster = Cluster;

    async fn set_many(node: &ChitchatHandle, batch: Vec<(String, String)>) {
        let written = match &batch[..] {
            [(key, value)] => node.set(key, value).map(drop),
            _ => node.set_many(batch).map(drop),
        };
        written.expect("a batch within the limits");
    }

    fn traffic(network: &Network, nodes: &[ChitchatHandle]) -> Traffic {
        match network {
            Network::Memory(network) => {
                let stats = network.stats();
                Traffic {
                    messages: stats.messages_sent,
                    bytes: stats.bytes_sent,
                    longest: stats.longest_message as u64,
                    errors: stats.dropped_mtu + stats.dropped_queue_full,
                    connections: 0,
                }
            }
            Network::Udp | Network::Secure { .. } => {
                nodes.iter().fold(Traffic::default(), |sum, node| {
                    let stats = node.stats();
                    let errors = stats.send_errors;
                    Traffic {
                        messages: sum.messages + stats.transport.messages_sent,
                        bytes: sum.bytes + stats.transport.bytes_sent,
                        // Not told by sockets.
                        longest: 0,
                        errors: sum.errors + errors.queue_full + errors.too_large + errors.other,
                        connections: sum.connections + stats.transport.connections_opened,
                    }
                })
            }
        }
    }

    fn set_loss(network: &Network, share: f64) {
        if let Network::Memory(network) = network {
            network.set_conditions(Conditions::default().with_loss(share));
        }
    }

    fn limit_rate(network: &Network, others: &[Peer], reader: &Peer, bytes_per_second: u64) {
        if let Network::Memory(network) = network {
            let senders: Vec<_> = others.iter().map(|peer| peer.addr).collect();
            let limited = Conditions::default().with_rate(bytes_per_second);
            network.set_conditions_between(&senders, &[reader.addr], Some(&limited));
        }
    }

    fn carried_bytes(_network: &Network, reader: &ChitchatHandle) -> u64 {
        reader.stats().transport.bytes_received
    }

    async fn dead(node: &ChitchatHandle) -> usize {
        node.snapshot().dead_nodes().count()
    }

    async fn keys(node: &ChitchatHandle) -> usize {
        node.snapshot().nodes().map(|state| state.num_key_values()).sum()
    }

    async fn version(node: &ChitchatHandle, peer: &Peer) -> u64 {
        node.snapshot().node(&peer.node_id).map_or(0, |state| state.max_version())
    }
}

impl FaultyCluster for Cluster {
    async fn start(nodes: usize, interval: Duration, seed: u64) -> anyhow::Result<Self> {
        let builder = ClusterBuilder::new(seed, nodes)
            .configure(move |_, config| config.gossip_interval(interval))
            .conditions(Conditions::default());
        Ok(builder.start().await)
    }

    fn set_loss(&mut self, share: f64) {
        self.set_conditions(Conditions::default().with_loss(share));
    }

    fn pause(&mut self, node: usize, is_machine: bool) {
        if is_machine {
            let everybody: Vec<usize> = (0..self.len()).collect();
            let all_lost = Conditions::default().with_loss(1.0);
            self.set_conditions_between(&everybody, &[node], Some(all_lost));
        }
        Cluster::pause(self, node);
    }

    fn resume(&mut self, node: usize) {
        let everybody: Vec<usize> = (0..self.len()).collect();
        self.set_conditions_between(&everybody, &[node], None);
        Cluster::resume(self, node);
    }

    async fn live(&self, node: usize) -> BTreeSet<usize> {
        Cluster::live(self, node).into_iter().collect()
    }
}
