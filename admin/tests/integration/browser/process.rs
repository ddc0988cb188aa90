//! Nodes in their own processes, which can be killed.

use std::future::pending;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_admin::{Access, router_with, serve};
use chitchat_test_support::detector::{TOLERANT_PHI, detecting_phi};
use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::process::Running;
use tokio::net::TcpListener;

// Environment variables of a node's process: its id, its address, its seed, and the address of its
// page.
const NODE: &str = "CHITCHAT_TEST_NODE";
const LISTEN: &str = "CHITCHAT_TEST_LISTEN";
const SEED: &str = "CHITCHAT_TEST_SEED";
const PAGE: &str = "CHITCHAT_TEST_PAGE";
/// Printed before its two addresses.
const STARTED: &str = "started: ";
const INTERVAL: Duration = Duration::from_millis(100);

/// What a browser logs, depending on how far a request had got when its server was killed.
pub(crate) const ERRORS_OF_A_KILL: [&str; 4] = [
    "ERR_CONNECTION_REFUSED",
    "ERR_CONNECTION_RESET",
    "ERR_EMPTY_RESPONSE",
    "ERR_INCOMPLETE_CHUNKED_ENCODING",
];

/// Starts a node of the test cluster, with values that must be escaped.
pub(crate) async fn spawn(node_id: &str, seed: Option<SocketAddr>) -> ChitchatHandle {
    spawn_at("127.0.0.1:0", node_id, seed, TOLERANT_PHI).await
}

async fn spawn_at(
    listen: &str,
    node_id: &str,
    seed: Option<SocketAddr>,
    phi: f64,
) -> ChitchatHandle {
    let config = ChitchatConfig::builder("test", node_id)
        .listen([listen])
        .seeds(seed)
        .gossip_interval(INTERVAL)
        .phi_threshold(phi)
        .initial_key_values([("role", "indexer"), ("note", "<img src=x onerror=alert(1)>")])
        .build()
        .expect("the configuration is valid");
    chitchat::spawn(config, PlainUdpTransport::new()).await.expect("the node starts")
}

/// Killed when it is dropped.
pub(crate) struct Process {
    _running: Running,
    /// Its address for other nodes.
    pub(crate) addr: SocketAddr,
    /// Its address for browsers.
    pub(crate) page: SocketAddr,
}

impl Process {
    /// Starts a node with a seed.
    pub(crate) fn start(node_id: &str, seed: SocketAddr) -> Self {
        Self::start_with(node_id, &[(LISTEN, reserved_addr()), (SEED, seed)])
    }

    /// Starts the first node, the seed of the others.
    pub(crate) fn first(node_id: &str) -> Self {
        Self::again(node_id, reserved_addr(), reserved_addr())
    }

    /// Starts a node at the addresses of a killed one.
    pub(crate) fn again(node_id: &str, addr: SocketAddr, page: SocketAddr) -> Self {
        Self::start_with(node_id, &[(LISTEN, addr), (PAGE, page)])
    }

    fn start_with(node_id: &str, addrs: &[(&str, SocketAddr)]) -> Self {
        let program = std::env::current_exe().expect("this program has a path");
        let mut command = Command::new(program);
        command
            .args(["--ignored", "--exact", "browser::process::node_that_runs_until_it_is_killed"])
            .arg("--nocapture")
            .env(NODE, node_id)
            .envs(addrs.iter().map(|(name, addr)| (name, addr.to_string())));
        let mut running = Running::start(&mut command);
        let started = loop {
            if let Some((_, addrs)) = running.line().split_once(STARTED) {
                break addrs.trim_end().to_owned();
            }
        };
        let mut addrs = started.split(' ').map(|addr| addr.parse().expect("an address"));
        let mut next = || addrs.next().expect("two addresses");
        Self { _running: running, addr: next(), page: next() }
    }
}

/// Not a test, but the main function of the processes.
#[tokio::test]
#[ignore = "started by other tests, in processes of their own"]
async fn node_that_runs_until_it_is_killed() {
    let Ok(node_id) = std::env::var(NODE) else { return };
    let addr = |name| std::env::var(name).unwrap_or_else(|_| "127.0.0.1:0".to_owned());
    let seed = std::env::var(SEED).ok().map(|seed| seed.parse().expect("an address"));
    let node = spawn_at(&addr(LISTEN), &node_id, seed, detecting_phi(INTERVAL)).await;
    let listener = TcpListener::bind(addr(PAGE)).await.expect("the port is free");
    println!("{STARTED}{} {}", node.local_addrs()[0], listener.local_addr().expect("an address"));
    serve(listener, router_with(node, Access::default().show(["role", "note"])), pending()).await;
}
