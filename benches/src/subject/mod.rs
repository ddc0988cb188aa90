//! What is measured: libraries behind one interface, so that the same code measures all of them.

pub(crate) mod foca;
mod link_queue;
#[cfg(feature = "memberlist")]
pub(crate) mod memberlist;
pub(crate) mod original;
pub(crate) mod ours;

use std::net::SocketAddr;
use std::time::Duration;

use crate::workloads::false_positives::FaultyCluster;

/// The limit of a datagram over IPv4.
pub(crate) const MAX_DATAGRAM: usize = 65_507;
/// Leaves room in a datagram for a key and the headers.
pub(crate) const MAX_VALUE_IN_DATAGRAM: u32 = 64_000;

/// What the nodes talk over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum TransportKind {
    /// Within the process; messages are encoded and counted, and arrive at once.
    Memory,
    /// UDP sockets.
    Udp,
    /// QUIC with mutual TLS, each node with a certificate.
    Quic,
    /// TCP with mutual TLS, each node with a certificate.
    TcpTls,
    /// QUIC with a fallback to TCP, each node with a certificate.
    Auto,
    /// A tunnel over bare TCP streams, each node with a certificate.
    Tunnel,
}

/// One run of a node.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) node_id: String,
    pub(crate) generation: u64,
    pub(crate) addr: SocketAddr,
}

/// What a node is started with.
#[derive(Clone, Debug)]
pub(crate) struct NodeSpec {
    pub(crate) peer: Peer,
    pub(crate) seeds: Vec<SocketAddr>,
    /// How many nodes there will be, for a library whose defaults depend on it.
    pub(crate) cluster_size: usize,
    /// Time between two rounds of gossip; `None`: the library's default.
    pub(crate) interval: Option<Duration>,
    /// Of the library of this workspace; `None`: its default.
    pub(crate) push_fanout: Option<usize>,
    /// Of the library of this workspace; `None`: its default.
    pub(crate) push_bytes_per_second: Option<u64>,
    /// A shared secret for QUIC and TLS; `None`: a certificate of the network's CA.
    pub(crate) secret: Option<String>,
    /// The longest message of this library in the memory network, in bytes.
    pub(crate) max_message_len: usize,
    pub(crate) key_values: Vec<(String, String)>,
}

/// What has gone through a network.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) messages: u64,
    /// Bytes of the messages, without headers of the network.
    pub(crate) bytes: u64,
    pub(crate) longest: u64,
    /// Messages that did not go out.
    pub(crate) errors: u64,
    /// Connections that were opened. Each counts at both of its ends.
    pub(crate) connections: u64,
}

impl Traffic {
    pub(crate) fn dials_per_node(self, nodes: usize) -> f64 {
        self.connections as f64 / 2.0 / nodes as f64
    }

    pub(crate) fn since(self, before: Traffic) -> Traffic {
        Traffic {
            messages: self.messages - before.messages,
            bytes: self.bytes - before.bytes,
            longest: self.longest,
            errors: self.errors - before.errors,
            connections: self.connections - before.connections,
        }
    }
}

/// Called with the owner's id, the key and the value.
pub(crate) type OnChange = Box<dyn Fn(&str, &str, &str) + Send + Sync>;

/// A library with which nodes know each other, and each publishes something about itself.
pub(crate) trait Subject: 'static {
    /// As it is printed.
    const NAME: &'static str;
    type Network: Send + Sync + 'static;
    type Node: Send + Sync + 'static;

    /// With the transport, unless it is UDP, which all of them have.
    fn name_over(kind: TransportKind) -> String {
        match kind {
            TransportKind::Memory | TransportKind::Udp => Self::NAME.to_owned(),
            TransportKind::Quic => format!("{} over QUIC", Self::NAME),
            TransportKind::Auto => format!("{} over auto", Self::NAME),
            TransportKind::Tunnel => format!("{} over a tunnel", Self::NAME),
            TransportKind::TcpTls => format!("{} over TCP with TLS", Self::NAME),
        }
    }

    fn network(kind: TransportKind, seed: u64) -> anyhow::Result<Self::Network>;

    /// CPU time that went into what a measurement needs, and a cluster does not: certificates
    /// that are made on the spot.
    fn preparations(_network: &Self::Network) -> Duration {
        Duration::ZERO
    }

    fn spawn(
        network: &Self::Network,
        spec: NodeSpec,
    ) -> impl Future<Output = anyhow::Result<Self::Node>> + Send;

    /// Ends a node without a word to anybody.
    fn kill(node: Self::Node) -> impl Future<Output = ()> + Send;

    /// Number of nodes that a node takes for live, itself included.
    fn live(node: &Self::Node) -> impl Future<Output = usize> + Send;

    /// Whether this run of a peer is live to a node.
    fn is_live(node: &Self::Node, peer: &Peer) -> impl Future<Output = bool> + Send;

    /// Publishes a value. A library without keys has one value for each node.
    fn set(node: &Self::Node, key: String, value: String) -> impl Future<Output = ()> + Send;

    /// From now on, calls back for each change of a key under the prefix, whosever it is.
    fn on_change(
        node: &Self::Node,
        prefix: &str,
        callback: OnChange,
    ) -> impl Future<Output = ()> + Send;
}

/// A library that replicates all key-values of all nodes.
pub(crate) trait KeyValueStore: Subject {
    /// For [`false_deaths`](crate::workloads::false_positives).
    type Cluster: FaultyCluster;

    /// Sets several keys at once.
    fn set_many(node: &Self::Node, batch: Vec<(String, String)>)
    -> impl Future<Output = ()> + Send;

    /// All traffic of these nodes so far, and of those of the network that are gone.
    fn traffic(network: &Self::Network, nodes: &[Self::Node]) -> Traffic;

    /// From now on this share of the messages is lost. Within the process only.
    fn set_loss(network: &Self::Network, share: f64);

    /// Limits the rate at which messages from all other nodes reach `reader`. Within the process
    /// only, and for one reader.
    fn limit_rate(network: &Self::Network, others: &[Peer], reader: &Peer, bytes_per_second: u64);

    /// A counter of the bytes that reach the reader of [`Self::limit_rate`].
    fn carried_bytes(network: &Self::Network, reader: &Self::Node) -> u64;

    /// Number of nodes that a node takes for dead.
    fn dead(node: &Self::Node) -> impl Future<Output = usize> + Send;

    /// Number of keys that a node has, of all owners.
    fn keys(node: &Self::Node) -> impl Future<Output = usize> + Send;

    /// How much of a peer's writes a node has: the version of the last one.
    fn version(node: &Self::Node, peer: &Peer) -> impl Future<Output = u64> + Send;
}
