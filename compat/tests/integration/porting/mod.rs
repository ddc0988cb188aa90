//! Ports a running cluster from `UdpTransport` to the native API, with the steps of `migrating.md`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::UNIX_EPOCH;

use chitchat_compat::transport::UdpTransport;
use chitchat_test_support::detector::TOLERANT_PHI;
use chitchat_test_support::ports::reserved_addr;

use crate::common::{INTERVAL, config_of, eventually, start};

include!("recipe.rs");

const HOSTS: usize = 3;
/// Each node writes the number of the cluster's latest deployment to this key.
const KEY: &str = "deployment";

/// How the program chose its generations before the port.
#[derive(Clone, Copy, PartialEq)]
enum Generations {
    /// These are higher than the native default, which is in milliseconds.
    Nanoseconds,
    /// These are neither small counters nor timestamps.
    Large,
}

impl Generations {
    fn next(self) -> u64 {
        let nanoseconds = u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_nanos()).unwrap();
        match self {
            Generations::Nanoseconds => nanoseconds,
            Generations::Large => nanoseconds + (1 << 60),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Release {
    Compat,
    Ported,
}

enum Process {
    Compat(chitchat_compat::ChitchatHandle),
    Ported(ChitchatHandle),
}

impl Process {
    async fn write(&self, value: &str) {
        match self {
            Process::Compat(node) => {
                node.with_chitchat(|view| view.self_node_state().set(KEY, value)).await;
            }
            Process::Ported(node) => {
                node.set(KEY, value).unwrap();
            }
        }
    }

    /// Returns how many live nodes have this value, as the program reads it through its own API.
    async fn nodes_with(&self, value: &str) -> usize {
        match self {
            Process::Compat(node) => {
                node.with_chitchat(|view| {
                    let states = view.live_nodes().filter_map(|id| view.node_state(id));
                    states.filter(|state| state.get(KEY) == Some(value)).count()
                })
                .await
            }
            Process::Ported(node) => {
                node.snapshot().live_nodes().filter(|state| state.get(KEY) == Some(value)).count()
            }
        }
    }

    async fn stop(self) {
        match self {
            Process::Compat(node) => node.shutdown().await.unwrap(),
            Process::Ported(node) => {
                node.leave().await.unwrap();
                node.shutdown().await.unwrap();
            }
        }
    }
}

struct Cluster {
    generations: Generations,
    /// By host. All nodes are seeds.
    addrs: [SocketAddr; HOSTS],
    running: BTreeMap<usize, Process>,
    deployments: usize,
}

impl Cluster {
    async fn on_compat(generations: Generations) -> Cluster {
        let addrs = std::array::from_fn(|_| reserved_addr());
        let mut cluster = Cluster { generations, addrs, running: BTreeMap::new(), deployments: 0 };
        for host in 0..HOSTS {
            cluster.start(host, Release::Compat).await;
        }

        cluster.exchange("all nodes have joined").await;
        cluster
    }

    async fn start(&mut self, host: usize, release: Release) {
        let name = format!("node-{host}");
        let addr = self.addrs[host];
        let process = match release {
            Release::Compat => {
                let generation = self.generations.next();
                let mut config = config_of!(chitchat_compat, name, generation, addr, self.addrs);
                config.failure_detector_config.phi_threshold = TOLERANT_PHI;
                Process::Compat(start(config, &UdpTransport).await)
            }
            Release::Ported => {
                let config = ChitchatConfig::builder("test", name)
                    .listen([addr])
                    .seeds(self.addrs)
                    .gossip_interval(INTERVAL)
                    .phi_threshold(TOLERANT_PHI)
                    .reject_future_generations(self.generations != Generations::Large);
                Process::Ported(start_ported(config.build().unwrap()).await.unwrap())
            }
        };
        self.running.insert(host, process);
    }

    /// Restarts a host with a release, and checks that the cluster has not split.
    async fn deploy(&mut self, host: usize, release: Release) {
        self.running.remove(&host).unwrap().stop().await;
        self.start(host, release).await;

        self.deployments += 1;
        self.exchange(&format!("all nodes gossip with {host}, which runs {release:?}")).await;
    }

    /// Writes on every node, and waits until each has the writes of all.
    async fn exchange(&self, what: &str) {
        let value = self.deployments.to_string();
        for process in self.running.values() {
            process.write(&value).await;
        }
        for process in self.running.values() {
            eventually(what, async || process.nodes_with(&value).await == HOSTS).await;
        }
    }
}

/// Ports all nodes, with one rollback on the way.
async fn port_a_cluster(generations: Generations) {
    let mut cluster = Cluster::on_compat(generations).await;
    cluster.deploy(0, Release::Ported).await;
    cluster.deploy(0, Release::Compat).await;

    for host in 0..HOSTS {
        cluster.deploy(host, Release::Ported).await;
    }
}

#[tokio::test]
async fn a_cluster_stays_whole_while_its_nodes_are_ported() {
    port_a_cluster(Generations::Nanoseconds).await;
}

#[tokio::test]
async fn a_cluster_with_large_generations_stays_whole_too() {
    port_a_cluster(Generations::Large).await;
}

#[test]
fn the_page_shows_the_steps_that_are_tested() {
    let page = include_str!("../../../migrating.md");
    let (_, section) = page.split_once("## Porting to the library's own API").unwrap();
    assert!(section.contains("`reject_future_generations(false)`"));

    let section: Vec<_> = section.lines().map(str::trim).collect();
    let recipe: Vec<_> = include_str!("recipe.rs").lines().map(str::trim).collect();
    assert!(section.windows(recipe.len()).any(|lines| lines == recipe), "it lacks {recipe:#?}");
}
