//! Runs the recipe of docs/certificates.md that takes an application from plain to secure gossip.

use std::net::SocketAddr;

use chitchat::ChitchatConfig;
use chitchat::quic::QuicTransport;
use chitchat::tls::{TlsConfig, generate_secret};
use chitchat::udp::PlainUdpTransport;
use chitchat_test_support::clock::in_virtual_time;
use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::wait::{soon, until};

include!("recipe.rs");

/// The first hosts are the seeds of all.
const SEEDS: usize = 2;

#[derive(Clone, Copy, Debug)]
enum Release {
    Plain,
    Both,
    Secure,
}

struct Cluster {
    secret: String,
    plain_addrs: Vec<SocketAddr>,
    secure_addrs: Vec<SocketAddr>,
    secure_seeds: Vec<SocketAddr>,
    /// By host. A process with a single node has it in both fields.
    processes: BTreeMap<usize, Gossip>,
}

impl Cluster {
    async fn start_plain() -> Cluster {
        let addrs = || hosts().map(|_| reserved_addr()).collect::<Vec<_>>();
        let secure_addrs = addrs();
        let mut cluster = Cluster {
            secret: generate_secret().unwrap(),
            plain_addrs: addrs(),
            secure_seeds: secure_addrs[..SEEDS].to_vec(),
            secure_addrs,
            processes: BTreeMap::new(),
        };

        for host in hosts() {
            let process = cluster.start(host, Release::Plain).await;
            cluster.processes.insert(host, process);
        }
        for process in cluster.processes.values() {
            soon("the cluster starts", process.synced()).await.unwrap();
        }
        cluster.exchange("start").await;
        cluster
    }

    async fn start(&self, host: usize, release: Release) -> Gossip {
        let config = |addrs: &[SocketAddr], seeds: &[SocketAddr]| {
            let config = ChitchatConfig::builder("side-by-side", host.to_string()).tokio_clock();
            config.listen([addrs[host]]).seeds(seeds.iter().copied()).build().unwrap()
        };
        let plain = async {
            let config = config(&self.plain_addrs, &self.plain_addrs[..SEEDS]);
            chitchat::spawn(config, PlainUdpTransport::new()).await.unwrap()
        };
        let secure = async {
            let config = config(&self.secure_addrs, &self.secure_seeds);
            let tls = TlsConfig::from_secret(&self.secret).unwrap();
            chitchat::spawn(config, QuicTransport::new(tls)).await.unwrap()
        };

        let single = |node: ChitchatHandle| Gossip { plain: node.clone(), secure: node };
        match release {
            Release::Plain => single(plain.await),
            Release::Both => Gossip { plain: plain.await, secure: secure.await },
            Release::Secure => single(secure.await),
        }
    }

    /// Restarts one process at a time. Each must have all members as soon as it is ready.
    async fn deploy(&mut self, release: Release, order: impl IntoIterator<Item = usize>) {
        for host in order {
            let old = self.processes.remove(&host).unwrap();
            for node in [&old.plain, &old.secure] {
                node.leave().await.unwrap();
            }
            for node in [&old.plain, &old.secure] {
                node.shutdown().await.unwrap();
            }

            let step = format!("{host} runs {release:?}");
            let new = self.start(host, release).await;
            soon(&step, new.synced()).await.unwrap();
            assert_eq!(new.values("step").len(), hosts().len(), "{step}");

            self.processes.insert(host, new);
            self.exchange(&step).await;
        }
    }

    /// Waits until every process has read a new value of all others.
    async fn exchange(&self, step: &str) {
        self.processes.values().for_each(|process| process.set("step", step).unwrap());
        let expected = hosts().map(|host| (host.to_string().into(), Some(step.into()))).collect();
        until(step, || self.processes.values().all(|process| process.values("step") == expected))
            .await;
    }

    fn passes_check(&self) -> bool {
        self.processes.values().all(|process| process.plain_only().is_empty())
    }
}

fn hosts() -> std::ops::Range<usize> {
    0..quick_or_full(3, 5)
}

async fn migrate(order: impl Iterator<Item = usize> + Clone) {
    let mut cluster = Cluster::start_plain().await;
    cluster.deploy(Release::Both, order.clone()).await;
    until("the check passes", || cluster.passes_check()).await;

    let mut order: Vec<usize> = order.collect();
    let last = order.pop();
    cluster.deploy(Release::Secure, order).await;
    // It restarts before its upgrade, when no other plain node is left.
    cluster.deploy(Release::Both, last).await;
    cluster.deploy(Release::Secure, last).await;
}

#[test]
fn every_ready_process_reads_all_others_if_the_seeds_move_first() {
    in_virtual_time(migrate(hosts()));
}

#[test]
fn every_ready_process_reads_all_others_if_the_seeds_move_last() {
    in_virtual_time(migrate(hosts().rev()));
}

#[test]
fn the_check_fails_if_the_new_port_is_blocked() {
    in_virtual_time(async {
        let firewall = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut cluster = Cluster::start_plain().await;
        cluster.secure_seeds = vec![firewall.local_addr().unwrap()];

        cluster.deploy(Release::Both, hosts()).await;

        for process in cluster.processes.values() {
            assert_eq!(process.plain_only().len(), hosts().len() - 1);
        }
    });
}
