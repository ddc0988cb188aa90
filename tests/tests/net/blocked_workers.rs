//! A node on a runtime whose other tasks block their threads.
//!
//! The runtime must be idle otherwise, because any activity wakes its parked workers. So the peer
//! has a runtime of its own, and nothing here spawns on the node's while a task is blocked.

use std::net::{SocketAddr, UdpSocket};
use std::sync::mpsc;
use std::time::Duration;

use chitchat::quic::QuicTransport;
use chitchat::tcp::TlsTcpTransport;
use chitchat::tls::{TlsConfig, generate_secret};
use chitchat::transport::Transport;
use chitchat::tunnel::{TunnelError, TunnelTransport};
use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatConfigBuilder, ChitchatHandle, NodeStatus};
use chitchat_compat as compat;
use chitchat_test_support::detector::{TOLERANT_PHI, detecting_phi};
use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::wait::{BLOCKING_LIMIT, block_for, block_until};
use tokio::io::DuplexStream;
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(50);
/// The default detector tolerates about six intervals of silence.
const HEARTBEATS_WHILE_BLOCKED: u64 = 8;

fn runtime(workers: usize) -> Runtime {
    Builder::new_multi_thread().worker_threads(workers).enable_all().build().unwrap()
}

fn builder(node_id: &str) -> ChitchatConfigBuilder {
    ChitchatConfig::builder("test", node_id)
        .listen(["127.0.0.1:0"])
        .gossip_interval(INTERVAL)
        .phi_threshold(detecting_phi(INTERVAL))
}

/// Keeps a worker blocked until it is dropped.
struct Blocked<T> {
    /// The result of what the task does before it blocks.
    output: mpsc::Receiver<T>,
    _release: mpsc::Sender<()>,
}

impl<T: Send + 'static> Blocked<T> {
    /// Spawns a task that blocks directly after `action`.
    fn after(runtime: &Runtime, action: impl Future<Output = T> + Send + 'static) -> Self {
        let (send_output, output) = mpsc::channel();
        let (release, released) = mpsc::channel();
        runtime.spawn(async move {
            send_output.send(action.await).unwrap();
            released.recv().unwrap_err();
        });
        Blocked { output, _release: release }
    }

    /// Waits until the task has finished its action.
    fn wait(&self) -> T {
        self.output.recv_timeout(BLOCKING_LIMIT).expect("the task runs")
    }
}

fn block_all_workers(runtime: &Runtime) -> Vec<Blocked<()>> {
    let block_one = |_| {
        let blocked = Blocked::after(runtime, async {});
        blocked.wait();
        blocked
    };
    (0..runtime.metrics().num_workers()).map(block_one).collect()
}

/// Lets the workers park, after the spawn of the calling task has woken some.
async fn settle() {
    sleep(INTERVAL * 2).await;
}

/// The node that observes the one under test.
struct Peer {
    node: ChitchatHandle,
    _runtime: Runtime,
}

impl Peer {
    fn start(transport: impl Transport) -> Peer {
        let runtime = runtime(1);
        let config = builder("peer").build().unwrap();
        let node = runtime.block_on(chitchat::spawn(config, transport)).unwrap();
        Peer { node, _runtime: runtime }
    }

    fn addr(&self) -> SocketAddr {
        self.node.local_addrs()[0]
    }

    fn status(&self) -> Option<NodeStatus> {
        Some(self.node.snapshot().node("node")?.status())
    }

    /// Waits for a condition, and fails if the node is marked dead first.
    fn expect(&self, case: &str, mut holds: impl FnMut() -> bool) {
        block_until(case, || {
            assert_ne!(self.status(), Some(NodeStatus::Dead), "{case}");
            holds()
        });
    }

    /// Checks that the node's writes arrive, that it keeps gossiping, and that it still receives.
    fn expect_gossip(&self, node: &ChitchatHandle, case: &str) {
        let heartbeat = || Some(self.node.node_health("node").unwrap()?.heartbeat);
        let first = block_for("the node joins", heartbeat);
        self.expect(case, || heartbeat() >= Some(first + HEARTBEATS_WHILE_BLOCKED));

        self.node.set("case", case).unwrap();
        self.expect(case, || has_all_of(node, &self.node) && has_all_of(&self.node, node));
    }
}

fn has_all_of(reader: &ChitchatHandle, owner: &ChitchatHandle) -> bool {
    let node_id = owner.id().node_id;
    let version = |node: &ChitchatHandle| Some(node.snapshot().node(&node_id)?.max_version());
    version(reader) == version(owner)
}

/// What a task does directly before it blocks.
#[derive(Clone, Copy, Debug)]
enum Action {
    Timer,
    Change,
    /// The node's task yields after publishing this change, because it took long to apply.
    LargeChange,
    Write,
    Broadcast,
    NewBroadcastReader,
}

fn survives_each_action(runtime: &Runtime, node: &ChitchatHandle, peer: &Peer) {
    use Action::{Broadcast, Change, LargeChange, NewBroadcastReader, Timer, Write};

    for action in [Timer, Change, LargeChange, Write, Broadcast, NewBroadcastReader] {
        let own = node.clone();
        let other = peer.node.clone();
        let blocked = Blocked::after(runtime, async move {
            settle().await;
            match action {
                Timer => {}
                Change => receive(&own, &other, 1).await,
                LargeChange => receive(&own, &other, 1_000).await,
                Write => assert!(own.set("key", "value").is_ok()),
                Broadcast => assert!(own.broadcast("topic", "text", BLOCKING_LIMIT).is_ok()),
                NewBroadcastReader => assert!(own.broadcasts("topic").is_ok()),
            }
        });

        blocked.wait();
        let workers = runtime.metrics().num_workers();
        peer.expect_gossip(node, &format!("{workers} workers, blocked after {action:?}"));
    }
}

/// Has the peer write a batch, and waits until it arrives.
async fn receive(node: &ChitchatHandle, peer: &ChitchatHandle, keys: usize) {
    let prefix = format!("{keys}/");
    let mut changes = node.subscribe(&prefix);
    peer.set_many((0..keys).map(|key| (format!("{prefix}{key}"), ""))).unwrap();
    changes.next().await.unwrap();
}

/// Returns the sizes of the runtimes. In the quick run, each test has another one.
fn worker_counts(quick: usize) -> Vec<usize> {
    quick_or_full(vec![quick], vec![2, 4, 8])
}

fn survives_one_blocked_worker<T: Transport>(workers: usize, transport: impl Fn() -> T) {
    let peer = Peer::start(transport());
    let runtime = runtime(workers);
    let config = builder("node").seeds([peer.addr()]).build().unwrap();

    let blocked = Blocked::after(&runtime, chitchat::spawn(config, transport()));
    let node = blocked.wait().unwrap();
    peer.expect_gossip(&node, "blocked after the start");
    drop(blocked);

    survives_each_action(&runtime, &node, &peer);
}

#[test]
fn a_udp_node_survives_one_blocked_worker() {
    for workers in worker_counts(8) {
        survives_one_blocked_worker(workers, PlainUdpTransport::new);
    }
}

#[test]
fn a_quic_node_survives_one_blocked_worker() {
    let tls = TlsConfig::from_secret(generate_secret().unwrap()).unwrap();
    for workers in worker_counts(4) {
        survives_one_blocked_worker(workers, || QuicTransport::new(tls.clone()));
    }
}

#[test]
fn a_tcp_node_survives_one_blocked_worker() {
    let tls = TlsConfig::from_secret(generate_secret().unwrap()).unwrap();
    for workers in worker_counts(2) {
        survives_one_blocked_worker(workers, || TlsTcpTransport::new(tls.clone()));
    }
}

fn compat_config(seed: SocketAddr) -> compat::ChitchatConfig {
    let addr = SocketAddr::from(([127, 0, 0, 1], 0));
    compat::ChitchatConfig {
        chitchat_id: compat::ChitchatId::new("node", 1, addr),
        cluster_id: "test".to_owned(),
        gossip_interval: INTERVAL,
        listen_addr: addr,
        seed_nodes: vec![seed.to_string()],
        failure_detector_config: compat::FailureDetectorConfig {
            phi_threshold: TOLERANT_PHI,
            ..Default::default()
        },
        marked_for_deletion_grace_period: Duration::from_hours(1),
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: compat::ProtocolVersion::V1,
    }
}

#[test]
fn a_compat_node_survives_one_blocked_worker() {
    for workers in worker_counts(4) {
        let peer = Peer::start(PlainUdpTransport::new());
        let runtime = runtime(workers);
        let config = compat_config(peer.addr());
        let start = compat::spawn_chitchat(config, Vec::new(), &compat::transport::UdpTransport);
        let handle = runtime.block_on(start).unwrap();
        let node = handle.native().clone();
        survives_each_action(&runtime, &node, &peer);

        // With a pause, the task that applies the write is already waiting for the lock.
        for pause in [None, Some(INTERVAL)] {
            let case = format!("{workers} workers, blocked after a lock held for {pause:?}");
            let view = handle.chitchat();
            let key = case.clone();
            let blocked = Blocked::after(&runtime, async move {
                settle().await;
                let mut view = view.lock().await;
                view.self_node_state().set(key, "");
                if let Some(pause) = pause {
                    sleep(pause).await;
                }
            });

            blocked.wait();
            peer.expect(&case, || node.get(&case).is_some());
            peer.expect_gossip(&node, &case);
        }

        let blocked = Blocked::after(&runtime, async move {
            settle().await;
            drop(handle);
        });
        blocked.wait();
        block_until("the node stops", || node.is_closed());
    }
}

fn udp_node(runtime: &Runtime, peer: &Peer) -> ChitchatHandle {
    let config = builder("node").seeds([peer.addr()]).build().unwrap();
    let node = runtime.block_on(chitchat::spawn(config, PlainUdpTransport::new())).unwrap();
    peer.expect_gossip(&node, "before any task blocks");
    node
}

/// The socket's task yields during a burst, just when the reader of the change blocks.
#[test]
fn a_udp_node_survives_a_worker_that_blocks_during_a_burst() {
    let peer = Peer::start(PlainUdpTransport::new());
    let runtime = runtime(2);
    let node = udp_node(&runtime, &peer);
    let mut changes = node.subscribe("burst");
    let blocked = Blocked::after(&runtime, async move { changes.next().await });
    peer.expect_gossip(&node, "before the burst");

    let mut all_blocked = block_all_workers(&runtime);
    peer.node.set("burst", "").unwrap();
    // Count rounds instead of pushes, because a peer that is short of CPU time does not push.
    let rounds = || peer.node.stats().protocol.rounds;
    let before = rounds();
    block_until("the change is sent", || rounds() > before + 1);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for _ in 0..200 {
        socket.send_to(b"noise", node.local_addrs()[0]).unwrap();
    }

    // With only one free worker, the socket's task and the reader run on the same.
    all_blocked.pop();
    blocked.wait();
    drop(all_blocked);
    peer.expect_gossip(&node, "blocked during a burst");
}

#[test]
fn a_node_is_marked_dead_while_all_workers_are_blocked() {
    let peer = Peer::start(PlainUdpTransport::new());
    let runtime = runtime(2);
    let _node = udp_node(&runtime, &peer);

    let all_blocked = block_all_workers(&runtime);
    block_until("it is marked dead", || peer.status() == Some(NodeStatus::Dead));
    drop(all_blocked);
    block_until("it recovers", || peer.status() == Some(NodeStatus::Alive));
}

#[test]
fn a_tunnel_begins_a_handshake_although_the_task_that_accepted_it_blocks() {
    let runtime = runtime(2);
    let tls = TlsConfig::from_secret(generate_secret().unwrap()).unwrap();
    let no_stream = || Err::<DuplexStream, _>(TunnelError::refused());
    let transport = TunnelTransport::new(tls, move |_| async move { no_stream() });
    let acceptor = transport.acceptor();
    // A tunnel binds no port.
    let config = builder("node").listen(["127.0.0.1:7280"]).build().unwrap();
    let _node = runtime.block_on(chitchat::spawn(config, transport)).unwrap();

    let (begin, begun) = mpsc::channel();
    let stream = async move {
        begin.send(()).unwrap();
        no_stream()
    };
    let blocked = Blocked::after(&runtime, async move {
        settle().await;
        acceptor.accept(None, stream)
    });
    blocked.wait().unwrap();
    begun.recv_timeout(BLOCKING_LIMIT).expect("the handshake begins");
}
