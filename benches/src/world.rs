//! A cluster and its runtime.

use std::marker::PhantomData;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep, sleep_until};

use crate::apart;
use crate::args::{Common, Time};
use crate::heap::Heap;
use crate::machine::{Loopback, cpu_time};
use crate::subject::{
    KeyValueStore, MAX_DATAGRAM, NodeSpec, Peer, Subject, Traffic, TransportKind,
};

/// The prefix of all keys.
pub(crate) const PREFIX: &str = "k:";

/// How often nodes are checked for what can happen at any moment.
pub(crate) const POLL: Duration = Duration::from_millis(10);

/// Host addresses used so far. None is used twice, because its first host may have been silenced.
static HOSTS: AtomicU32 = AtomicU32::new(0);

/// Threads in real time.
const WORKERS: usize = 2;

pub(crate) struct World<S: Subject> {
    runtime: Runtime,
    /// One for each of the last nodes, if these can [crash](World::crash_last).
    own_runtimes: Vec<Runtime>,
    pub(crate) network: Arc<S::Network>,
    pub(crate) nodes: Vec<S::Node>,
    pub(crate) peers: Vec<Peer>,
    pub(crate) interval: Duration,
    /// The time within which [`World::start`] starts nodes.
    pub(crate) start_within: Duration,
    /// See [`NodeSpec::max_message_len`].
    pub(crate) max_message_len: usize,
    pub(crate) rng: StdRng,
    is_virtual: bool,
    /// `None`: the library's default.
    gossip_interval: Option<Duration>,
    push_fanout: Option<usize>,
    push_bytes_per_second: Option<u64>,
    secret: Option<String>,
    kind: TransportKind,
    subject: PhantomData<S>,
}

/// The costs of a period.
pub(crate) struct Cost {
    pub(crate) length: Duration,
    pub(crate) cpu: Duration,
    pub(crate) traffic: Traffic,
    /// With headers and acknowledgements, if the process has its own network.
    pub(crate) wire: Option<Loopback>,
    /// Heap statistics before and after, if available.
    pub(crate) heap: Option<(Heap, Heap)>,
}

impl<S: Subject> World<S> {
    pub(crate) fn new(common: &Common) -> anyhow::Result<World<S>> {
        let is_virtual = common.time == Some(Time::Virtual);
        let runtime = if is_virtual {
            Builder::new_current_thread().enable_all().start_paused(true).build()
        } else {
            Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build()
        };
        let kind = common.transport[0];
        anyhow::ensure!(
            !is_virtual || kind == TransportKind::Memory,
            "sockets know no virtual time: leave --time out"
        );
        let gossip_interval = common.interval.map(Duration::from_millis);
        let interval = gossip_interval.unwrap_or(Duration::from_secs(1));
        Ok(World {
            runtime: runtime.context("no runtime")?,
            own_runtimes: Vec::new(),
            network: Arc::new(S::network(kind, common.seed)?),
            nodes: Vec::new(),
            peers: Vec::new(),
            interval,
            start_within: interval,
            max_message_len: MAX_DATAGRAM,
            rng: StdRng::seed_from_u64(common.seed),
            is_virtual,
            gossip_interval,
            push_fanout: common.push_fanout.map(usize::from),
            push_bytes_per_second: common.push_bytes_per_second,
            secret: common.secret.then(chitchat::tls::generate_secret).transpose()?,
            kind,
            subject: PhantomData,
        })
    }

    /// A random id of 20 bytes that does not compress.
    fn random_word(&mut self) -> String {
        const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
        let letter = |_| char::from(LETTERS[self.rng.random_range(0..LETTERS.len())]);
        (0..20).map(letter).collect()
    }

    /// A key of 20 bytes.
    pub(crate) fn key(index: usize) -> String {
        format!("{PREFIX}{index:018}")
    }

    /// Keys and values of 20 bytes each.
    fn key_values(&mut self, count: usize) -> Vec<(String, String)> {
        (0..count).map(|index| (Self::key(index), self.random_word())).collect()
    }

    /// The next peer. It gets its own address if this process has its own network, and a free port
    /// on 127.0.0.1 otherwise.
    fn peer(&mut self) -> anyhow::Result<Peer> {
        let addr = if self.kind == TransportKind::Memory || apart::has_own_loopback() {
            let number = HOSTS.fetch_add(1, Relaxed) + 1;
            let host = Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 0).to_bits() + number);
            SocketAddr::from((host, 7_280))
        } else {
            // The original cannot be asked for its port: one that was free a moment ago.
            loop {
                let addr = UdpSocket::bind("127.0.0.1:0")?.local_addr()?;
                if self.peers.iter().all(|peer| peer.addr != addr) {
                    break addr;
                }
            }
        };
        let generation = 1_760_000_000_000 + self.rng.random_range(0..86_400_000);
        Ok(Peer { node_id: self.random_word(), generation, addr })
    }

    /// Kills the last node without telling the others. Its sockets may close a little later.
    pub(crate) fn kill_last(&mut self) -> Option<Peer> {
        self.runtime.spawn(S::kill(self.nodes.pop()?));
        self.peers.pop()
    }

    /// Ends the last node as `kill -9` ends a process: none of its tasks runs again, and its
    /// sockets close at once. `None`: it was not started by [`World::spawn_crashable`].
    pub(crate) fn crash_last(&mut self) -> Option<Peer> {
        drop(self.own_runtimes.pop()?);
        // A handle may need a runtime when it is dropped.
        let _guard = self.runtime.enter();
        self.nodes.pop();
        self.peers.pop()
    }

    /// Kills the last node together with its host, which neither answers nor rejects packets any
    /// more. `None`: this process has no network of its own.
    pub(crate) fn silence_last(&mut self) -> anyhow::Result<Option<Peer>> {
        match self.peers.last() {
            Some(peer) if apart::silence(peer.addr.ip())? => Ok(self.kill_last()),
            _ => Ok(None),
        }
    }

    /// How to start the next node. Its seed is the first node.
    fn next_spec(
        &mut self,
        cluster_size: usize,
        key_values: Vec<(String, String)>,
    ) -> anyhow::Result<NodeSpec> {
        let peer = self.peer()?;
        let seed = self.peers.first().map_or(peer.addr, |first| first.addr);
        self.peers.push(peer.clone());
        Ok(NodeSpec {
            peer,
            seeds: vec![seed],
            cluster_size,
            interval: self.gossip_interval,
            push_fanout: self.push_fanout,
            push_bytes_per_second: self.push_bytes_per_second,
            secret: self.secret.clone(),
            max_message_len: self.max_message_len,
            key_values,
        })
    }

    /// Starts a node.
    pub(crate) fn spawn(&mut self, key_values: Vec<(String, String)>) -> anyhow::Result<()> {
        let spec = self.next_spec(self.nodes.len() + 1, key_values)?;
        let node = self.runtime.block_on(S::spawn(&self.network, spec))?;
        self.nodes.push(node);
        Ok(())
    }

    /// Starts a node on a runtime of its own, in real time.
    pub(crate) fn spawn_crashable(&mut self) -> anyhow::Result<()> {
        let spec = self.next_spec(self.nodes.len() + 1, Vec::new())?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        self.nodes.push(runtime.block_on(S::spawn(&self.network, spec))?);
        self.own_runtimes.push(runtime);
        Ok(())
    }

    /// Starts `nodes` nodes at random times, each with `keys` keys.
    pub(crate) fn start(&mut self, nodes: usize, keys: usize) -> anyhow::Result<()> {
        let within = self.start_within;
        let mut offsets: Vec<Duration> =
            (0..nodes).map(|_| within.mul_f64(self.rng.random())).collect();
        offsets.sort();
        let begin = self.now();
        let cluster_size = self.nodes.len() + nodes;
        let mut starts = Vec::new();
        for offset in offsets {
            let key_values = self.key_values(keys);
            let spec = self.next_spec(cluster_size, key_values)?;
            let network = self.network.clone();
            let start = self.runtime.spawn(async move {
                sleep_until(begin + offset).await;
                S::spawn(&network, spec).await
            });
            // It is the seed of the others.
            if self.nodes.is_empty() {
                self.nodes.push(self.runtime.block_on(start)??);
            } else {
                starts.push(start);
            }
        }
        for start in starts {
            self.nodes.push(self.runtime.block_on(start)??);
        }
        Ok(())
    }

    pub(crate) fn now(&self) -> Instant {
        let _guard = self.runtime.enter();
        Instant::now()
    }

    pub(crate) fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Lets time pass.
    pub(crate) fn pass(&self, length: Duration) {
        self.runtime.block_on(async { sleep(length).await });
    }

    /// Checks a condition every `poll` until it holds. `None` if it does not within `limit`.
    pub(crate) fn until(
        &self,
        poll: Duration,
        limit: Duration,
        mut holds: impl AsyncFnMut(&World<S>) -> bool,
    ) -> Option<Duration> {
        self.runtime.block_on(async {
            let begin = Instant::now();
            loop {
                if holds(self).await {
                    return Some(begin.elapsed());
                }
                if begin.elapsed() >= limit {
                    return None;
                }
                sleep(poll).await;
            }
        })
    }

    /// Whether all nodes see all others as live.
    pub(crate) async fn all_see_all(&self) -> bool {
        for node in &self.nodes {
            if S::live(node).await != self.nodes.len() {
                return false;
            }
        }
        true
    }

    /// The time from `died` until each node lists none of these peers as live; `None`: longer than
    /// `limit`. Leaves out nodes that already listed none.
    pub(crate) fn notice_death(
        &self,
        peers: &[Peer],
        died: Instant,
        limit: Duration,
    ) -> Vec<Option<Duration>> {
        let lists_any = async |node: &S::Node| {
            for peer in peers {
                if S::is_live(node, peer).await {
                    return true;
                }
            }
            false
        };
        let lists = |node: &&S::Node| self.run(lists_any(node));
        let mut watched: Vec<_> =
            self.nodes.iter().filter(lists).map(|node| (node, None)).collect();
        let _ = self.until(POLL, limit, async |world| {
            for (node, noticed) in &mut watched {
                if noticed.is_none() && !lists_any(node).await {
                    *noticed = Some(world.now() - died);
                }
            }
            watched.iter().all(|(_, noticed)| noticed.is_some())
        });
        watched.into_iter().map(|(_, noticed)| noticed).collect()
    }

    /// Nothing runs for `length`. In virtual time the clock jumps; in real time all threads of the
    /// runtime are kept busy with nothing.
    pub(crate) fn stop(&self, length: Duration) {
        self.runtime.block_on(async {
            if self.is_virtual {
                return tokio::time::advance(length).await;
            }
            let all = Arc::new(Barrier::new(WORKERS + 1));
            for _ in 0..WORKERS {
                let all = all.clone();
                tokio::spawn(async move {
                    all.wait();
                    std::thread::sleep(length);
                });
            }
            all.wait();
            std::thread::sleep(length);
        });
    }
}

impl<S: KeyValueStore> World<S> {
    /// Whether all nodes have all keys.
    pub(crate) async fn all_have_all(&self, keys: usize) -> bool {
        for node in &self.nodes {
            if S::keys(node).await != self.nodes.len() * keys {
                return false;
            }
        }
        true
    }

    /// Waits until all nodes see each other and have all keys.
    pub(crate) fn converge(&self, keys: usize, limit: Duration) -> Option<Duration> {
        // The check costs the square of the number of nodes, so large clusters are checked less
        // often.
        let tenths = u32::try_from(self.nodes.len() / 100).unwrap_or(u32::MAX).clamp(1, 30);
        self.until(self.interval / 10 * tenths, limit, async |world| {
            world.all_see_all().await && world.all_have_all(keys).await
        })
    }

    /// The costs of a period.
    pub(crate) fn cost(&self, length: Duration) -> Cost {
        self.cost_of(|world| world.pass(length))
    }

    /// The costs of an action.
    pub(crate) fn cost_of(&self, something: impl FnOnce(&World<S>)) -> Cost {
        let traffic = S::traffic(&self.network, &self.nodes);
        let wire = Loopback::now();
        let (begin, cpu) = (self.now(), cpu_time());
        let heap = Heap::now();
        something(self);
        Cost {
            cpu: cpu_time() - cpu,
            length: self.now() - begin,
            traffic: S::traffic(&self.network, &self.nodes).since(traffic),
            heap: heap.zip(Heap::now()),
            wire: wire.zip(Loopback::now()).map(|(before, now)| now.since(before)),
        }
    }
}

impl<S: Subject> Drop for World<S> {
    /// Stop all nodes at once: closing connections takes as long for one as for all.
    fn drop(&mut self) {
        let ends: Vec<_> =
            self.nodes.drain(..).map(|node| self.runtime.spawn(S::kill(node))).collect();
        self.runtime.block_on(async {
            for end in ends {
                // Fails only if the task panicked, which has been printed.
                let _ = end.await;
            }
        });
    }
}
