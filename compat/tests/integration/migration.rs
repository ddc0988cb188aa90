//! Moves a running cluster from 0.13 over the bridge to QUIC, on real sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use chitchat_compat::native::{quic::QuicTransport, tls::TlsConfig};
use chitchat_compat::transport::Bridge;
use chitchat_compat::{ChitchatHandle, spawn_chitchat};
use chitchat_original as original;
use chitchat_test_support::size::skips_in_quick_run;
use chitchat_transport::__internal::host::has_many_loopback_addresses;

use crate::bridge::free_addr;
use crate::common::{config_of, eventually, until};

const HOSTS: usize = 5;
const SECRET: &str = "q3Zt8Xk1vB7nR0sLw5YhC2mJd9FgP4aUe6TiO1xKzVo=";

/// The live nodes, each with its key-values.
type View = BTreeMap<String, BTreeMap<String, String>>;

/// A node id and a generation.
type Run = (String, u64);

#[derive(Clone, Copy, Debug)]
enum Release {
    Original,
    Bridge,
    Quic,
}

enum Process {
    Original(original::ChitchatHandle),
    Compat(ChitchatHandle),
}

/// Runs the same code under the lock of either crate.
macro_rules! locked {
    ($process:expr, |$view:ident| $body:expr) => {
        match $process {
            Process::Original(node) => node.with_chitchat(|$view| $body).await,
            Process::Compat(node) => node.with_chitchat(|$view| $body).await,
        }
    };
}

impl Process {
    async fn view(&self) -> View {
        locked!(self, |view| {
            // 0.13 lists the last run of a node too, until it is dead. The later one counts.
            let mut live: Vec<_> = view.live_nodes().collect();
            live.sort();
            let states = live.into_iter().map(|id| {
                let keys = view.node_state(id).unwrap().key_values();
                (id.node_id.to_string(), keys.map(|(k, v)| (k.to_owned(), v.to_owned())).collect())
            });
            states.collect()
        })
    }
}

struct Cluster {
    /// Each host's address in the old cluster and in the new one.
    addrs: Vec<[SocketAddr; 2]>,
    running: BTreeMap<usize, Process>,
    /// What every view should show.
    expected: View,
    starts: u64,
}

fn name(host: usize) -> String {
    format!("node-{host}")
}

impl Cluster {
    fn new() -> Cluster {
        let addrs = (1..).take(HOSTS).map(|host| [free_addr(host), free_addr(host)]).collect();
        Cluster { addrs, running: BTreeMap::new(), expected: View::new(), starts: 0 }
    }

    async fn start(&mut self, host: usize, release: Release) {
        self.starts += 1;
        let ([old, new], run) = (self.addrs[host], self.starts);
        let [old_seeds, new_seeds] = [0, 1]
            .map(|cluster| self.addrs.iter().map(|it| it[cluster].to_string()).collect::<Vec<_>>());
        let keys = [("role", "indexer".to_owned()), ("release", format!("{release:?} {run}"))];
        let keys = Vec::from(keys.map(|(key, value)| (key.to_owned(), value)));
        self.expected.insert(name(host), keys.iter().cloned().collect());
        let quic = QuicTransport::new(TlsConfig::from_secret(SECRET).unwrap());
        let process = match release {
            Release::Original => {
                let config = config_of!(original, name(host), run, old, old_seeds);
                let node =
                    original::spawn_chitchat(config, keys, &original::transport::UdpTransport);
                Process::Original(node.await.unwrap())
            }
            Release::Bridge => {
                let config = config_of!(chitchat_compat, name(host), run, old, old_seeds);
                let bridge = Bridge::new(quic, new.port()).with_seed_nodes(new_seeds);
                Process::Compat(spawn_chitchat(config, keys, &bridge).await.unwrap())
            }
            Release::Quic => {
                let config = config_of!(chitchat_compat, name(host), run, new, new_seeds);
                Process::Compat(spawn_chitchat(config, keys, &quic).await.unwrap())
            }
        };
        self.running.insert(host, process);
    }

    async fn stop(&mut self, host: usize) {
        match self.running.remove(&host).unwrap() {
            Process::Original(node) => node.shutdown().await.unwrap(),
            Process::Compat(node) => node.shutdown().await.unwrap(),
        }
    }

    /// Each node replaces one key with another.
    async fn write(&mut self) {
        let (gone, new) = (format!("shard/{}", self.starts - 1), format!("shard/{}", self.starts));
        for (host, process) in &self.running {
            locked!(process, |view| {
                view.self_node_state().delete(&gone);
                view.self_node_state().set(&new, "ready");
            });
            let expected = self.expected.get_mut(&name(*host)).unwrap();
            expected.remove(&gone);
            expected.insert(new.clone(), "ready".to_owned());
        }
    }

    /// Restarts a host while all others write, and waits until every view is right. Until then, the
    /// other hosts must see each other all the time, as they were before or after their write.
    async fn deploy(&mut self, host: usize, release: Release) {
        let before = self.expected.clone();
        self.stop(host).await;
        self.start(host, release).await;
        self.write().await;
        eventually(&format!("all see {host} with {release:?}"), async || {
            let mut all_are_right = true;
            for (viewer, process) in &self.running {
                let view = process.view().await;
                for other in (0..HOSTS).filter(|other| *viewer != host && *other != host).map(name)
                {
                    let seen = view.get(&other);
                    let is_whole = seen == before.get(&other) || seen == self.expected.get(&other);
                    assert!(is_whole, "{viewer} sees {other} as {seen:?} while {host} restarts");
                }
                all_are_right &= view == self.expected;
            }
            all_are_right
        })
        .await;
    }

    /// Starts some hosts, and waits until they see each other.
    async fn of(hosts: usize, release: Release) -> Cluster {
        let mut cluster = Cluster::new();
        for host in 0..hosts {
            cluster.start(host, release).await;
        }
        for process in cluster.running.values() {
            eventually("all see all", async || process.view().await == cluster.expected).await;
        }
        cluster
    }

    /// Each node sets a key with a time to live. Returns the runs that own one.
    async fn lease(&mut self) -> Vec<Run> {
        for keys in self.expected.values_mut() {
            keys.insert("lease".to_owned(), "held".to_owned());
        }
        let mut runs = Vec::new();
        for process in self.running.values() {
            runs.push(locked!(process, |view| {
                view.self_node_state().set_with_ttl("lease", "held");
                let id = view.self_chitchat_id();
                (id.node_id.to_string(), id.generation_id)
            }));
        }
        self.all_hold(&runs).await;
        runs
    }

    /// Waits until every node has the leases of just these runs, and sees the current runs only.
    async fn all_hold(&self, runs: &[Run]) {
        let runs: BTreeSet<Run> = runs.iter().cloned().collect();
        for (host, process) in &self.running {
            eventually(&format!("{host} has the leases of {runs:?}"), async || {
                let held: BTreeSet<Run> = locked!(process, |view| {
                    let states = view.node_states().iter();
                    let owners = states.filter(|(_, state)| state.get("lease") == Some("held"));
                    owners.map(|(id, _)| (id.node_id.to_string(), id.generation_id)).collect()
                });
                held == runs && process.view().await == self.expected
            })
            .await;
        }
    }

    /// Restarts a host, and waits until all nodes have these leases.
    async fn restart(&mut self, host: usize, release: Release, leases: &[Run]) {
        self.stop(host).await;
        self.start(host, release).await;
        self.all_hold(leases).await;
    }

    /// Waits until the bridges name just these hosts as missing from the new cluster.
    async fn only_in_old_cluster(&self, hosts: &[usize]) {
        for process in self.running.values() {
            let Process::Compat(node) = process else { continue };
            until(node, "the bridge knows who is left", |view| {
                let left = view.nodes_only_in_old_cluster().map(|id| id.node_id.to_string());
                left.eq(hosts.iter().copied().map(name))
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_move_from_the_original_to_quic_and_no_view_misses_a_node_or_key() {
    if !has_many_loopback_addresses() {
        return;
    }
    let mut cluster = Cluster::of(HOSTS, Release::Original).await;
    for host in 0..3 {
        cluster.deploy(host, Release::Bridge).await;
    }
    cluster.only_in_old_cluster(&[3, 4]).await;
    cluster.deploy(1, Release::Original).await;
    cluster.only_in_old_cluster(&[1, 3, 4]).await;
    for host in [1, 3, 4] {
        cluster.deploy(host, Release::Bridge).await;
    }
    cluster.only_in_old_cluster(&[]).await;

    for host in 0..3 {
        cluster.deploy(host, Release::Quic).await;
    }
    cluster.deploy(1, Release::Bridge).await;
    for host in [1, 3, 4] {
        cluster.deploy(host, Release::Quic).await;
    }
}

#[tokio::test]
async fn keys_with_a_time_to_live_outlast_the_move_to_bridges() {
    if !has_many_loopback_addresses() {
        return;
    }
    let mut cluster = Cluster::of(4, Release::Original).await;
    let leases = cluster.lease().await;
    for host in 0..4 {
        cluster.restart(host, Release::Bridge, &leases).await;
    }
    for process in cluster.running.values() {
        let counts =
            locked!(process, |view| (view.live_nodes().count(), view.dead_nodes().count()));
        assert_eq!(counts, (4, 4));
    }
}

#[tokio::test]
async fn keys_with_a_time_to_live_outlast_a_rollback_and_a_second_move() {
    if skips_in_quick_run() {
        return;
    }

    if !has_many_loopback_addresses() {
        return;
    }
    let mut cluster = Cluster::of(3, Release::Bridge).await;
    let leases = cluster.lease().await;
    // A bridge shows the keys before its old node has them, and only that one can pass them on.
    cluster.start(3, Release::Original).await;
    cluster.all_hold(&leases).await;
    for release in [Release::Original, Release::Bridge] {
        for host in 0..2 {
            cluster.restart(host, release, &leases).await;
        }
    }
}
