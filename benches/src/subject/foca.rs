//! foca 2.0 as it is published. It has neither a runtime nor a transport: this gives it a UDP
//! socket and timers on tokio, as its examples do. It carries any broadcast of an application; the
//! one value per node is this adapter's.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use foca::{BroadcastHandler, Config, Identity, Invalidates, Notification, PostcardCodec, Timer};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use tokio::net::UdpSocket;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::subject::{NodeSpec, OnChange, Peer, Subject, TransportKind};

/// A node that knows nobody asks its seed once more after this: the first datagram may be lost.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// foca sends no more than 1,400 bytes at once by default.
const MAX_DATAGRAM: usize = 1_500;

pub(crate) struct Foca;

pub(crate) struct Node {
    peer: Peer,
    members: Arc<Mutex<Members>>,
    /// Values that it published so far.
    writes: AtomicU64,
    on_change: Arc<OnceLock<OnChange>>,
    task: JoinHandle<()>,
}

type Members = foca::Foca<Member, PostcardCodec, StdRng, Values>;

/// A run of a node. One that was taken for dead comes back as the next run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    addr: SocketAddr,
    run: u64,
}

impl Identity for Member {
    type Addr = SocketAddr;

    fn renew(&self) -> Option<Self> {
        Some(Member { run: self.run + 1, ..*self })
    }

    fn addr(&self) -> SocketAddr {
        self.addr
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.run > other.run
    }
}

/// What a node publishes: a value in place of the one before.
#[derive(Serialize, Deserialize)]
struct Update {
    version: Version,
    node_id: String,
    value: String,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Version {
    owner: SocketAddr,
    number: u64,
}

impl Invalidates for Version {
    fn invalidates(&self, other: &Self) -> bool {
        self.owner == other.owner && self.number > other.number
    }
}

/// Takes in the newest value of each node.
struct Values {
    newest: HashMap<SocketAddr, u64>,
    on_change: Arc<OnceLock<OnChange>>,
}

impl BroadcastHandler<Member> for Values {
    type Key = Version;
    type Error = postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>;

    fn receive_item(
        &mut self,
        data: &[u8],
        _sender: Option<&Member>,
    ) -> Result<Option<Version>, Self::Error> {
        let Update { version, node_id, value } = postcard::from_bytes(data)?;
        let newest = self.newest.entry(version.owner).or_default();
        if version.number <= *newest {
            return Ok(None);
        }
        *newest = version.number;
        if let Some(on_change) = self.on_change.get() {
            on_change(&node_id, "", &value);
        }
        Ok(Some(version))
    }
}

/// What foca asks of its surroundings.
struct Runtime {
    socket: UdpSocket,
    timers: BinaryHeap<Reverse<(Instant, Timer<Member>)>>,
}

impl foca::Runtime<Member> for Runtime {
    fn notify(&mut self, _notification: Notification<'_, Member>) {}

    fn send_to(&mut self, to: Member, data: &[u8]) {
        // What does not fit into the socket's buffer is lost, as on the network.
        let _ = self.socket.try_send_to(data, to.addr);
    }

    fn submit_after(&mut self, timer: Timer<Member>, after: Duration) {
        self.timers.push(Reverse((Instant::now() + after, timer)));
    }
}

fn lock(members: &Mutex<Members>) -> MutexGuard<'_, Members> {
    members.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a node until the task is aborted.
async fn drive(members: Arc<Mutex<Members>>, mut runtime: Runtime, seed: Option<Member>) {
    let mut datagram = vec![0; MAX_DATAGRAM];
    let mut ask_at = Instant::now();
    loop {
        let next = runtime.timers.peek().map(|Reverse((at, _))| *at);
        let asks = seed.as_ref().filter(|_| lock(&members).num_members() == 0);
        let wake_at = next.into_iter().chain(asks.map(|_| ask_at)).min();
        let received = tokio::select! {
            received = runtime.socket.recv_from(&mut datagram) => received.ok(),
            () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => None,
        };
        let now = Instant::now();
        let mut members = lock(&members);
        // Errors are about single messages, such as one to a former run of this node.
        if let Some((length, _)) = received {
            let _ = members.handle_data(&datagram[..length], &mut runtime);
        }
        while let Some(Reverse((at, _))) = runtime.timers.peek()
            && *at <= now
            && let Some(Reverse((_, timer))) = runtime.timers.pop()
        {
            let _ = members.handle_timer(timer, &mut runtime);
        }
        if let Some(seed) = asks
            && ask_at <= now
        {
            let _ = members.announce(seed.clone(), &mut runtime);
            ask_at = now + ASK_AGAIN;
        }
    }
}

/// foca's settings for a LAN, with this time between two probes.
fn config(cluster_size: usize, interval: Option<Duration>) -> anyhow::Result<Config> {
    let mut config = Config::new_lan(u32::try_from(cluster_size)?.try_into()?);
    if let Some(interval) = interval {
        let factor = interval.div_duration_f64(config.probe_period);
        config.probe_period = interval;
        config.probe_rtt = config.probe_rtt.mul_f64(factor);
        config.suspect_to_down_after = config.suspect_to_down_after.mul_f64(factor);
    }
    // When all start at once, a node can miss every transmission of a join, and learns of that
    // member only from its probe, or from an announce after 30 s. More cost nothing when idle.
    config.max_transmissions = config.max_transmissions.saturating_mul(2.try_into()?);
    Ok(config)
}

impl Subject for Foca {
    const NAME: &'static str = "foca 2.0.0";
    type Network = ();
    type Node = Node;

    fn network(kind: TransportKind, _seed: u64) -> anyhow::Result<()> {
        anyhow::ensure!(kind == TransportKind::Udp, "foca is measured over UDP only");
        Ok(())
    }

    async fn spawn(_network: &(), spec: NodeSpec) -> anyhow::Result<Node> {
        let Peer { addr, generation, .. } = spec.peer;
        let config = config(spec.cluster_size, spec.interval)?;
        let on_change = Arc::default();
        let values = Values { newest: HashMap::new(), on_change: Arc::clone(&on_change) };
        // A generation would add five bytes to each id, and fewer members would fit into a message.
        let member = Member { addr, run: 0 };
        let rng = StdRng::seed_from_u64(generation);
        let members = foca::Foca::with_custom_broadcast(member, config, rng, PostcardCodec, values);
        let members = Arc::new(Mutex::new(members));
        let socket = UdpSocket::bind(addr).await?;
        // Until this is known, nothing can be sent without waiting.
        socket.writable().await?;
        let runtime = Runtime { socket, timers: BinaryHeap::new() };
        let seed = spec.seeds.into_iter().find(|seed| *seed != addr);
        let seed = seed.map(|addr| Member { addr, run: 0 });
        let task = tokio::spawn(drive(members.clone(), runtime, seed));
        Ok(Node { peer: spec.peer, members, writes: AtomicU64::new(0), on_change, task })
    }

    async fn kill(node: Node) {
        node.task.abort();
        // Always an error: it was aborted.
        let _ = node.task.await;
    }

    async fn live(node: &Node) -> usize {
        lock(&node.members).num_members() + 1
    }

    async fn is_live(node: &Node, peer: &Peer) -> bool {
        lock(&node.members).iter_members().any(|member| member.id().addr == peer.addr)
    }

    async fn set(node: &Node, _key: String, value: String) {
        let number = node.writes.fetch_add(1, Relaxed) + 1;
        let version = Version { owner: node.peer.addr, number };
        let update = Update { version, node_id: node.peer.node_id.clone(), value };
        let update = postcard::to_vec(&update).expect("plain data");
        // Goes out with the next messages.
        lock(&node.members).add_broadcast(&update).expect("a short value");
    }

    async fn on_change(node: &Node, _prefix: &str, callback: OnChange) {
        // Fails if there is one already: a measurement has one.
        let _ = node.on_change.set(callback);
    }
}
