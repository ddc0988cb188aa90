//! An agent, observed by another node in this process.

use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, ClusterStateSnapshot, NodeStatus};
use tempfile::TempDir;

use crate::agent::Agent;
use crate::process::{Running, chitchat};

#[path = "../../src/agent/progress.rs"]
mod progress;

const INTERVAL: Duration = Duration::from_millis(50);

/// Starts an agent in the cluster `test` over UDP, and a second node that has joined it.
async fn watched(args: &[&str]) -> (Agent, ChitchatHandle) {
    let agent = Agent::start("watched", args);
    let config = ChitchatConfig::builder("test", "watcher")
        .listen(["127.0.0.1:0"])
        .seeds([agent.addr()])
        .gossip_interval(INTERVAL)
        .build()
        .expect("the configuration is valid");
    let watcher = chitchat::spawn(config, PlainUdpTransport::new()).await.expect("it starts");
    until(&watcher, |state| state.live_nodes().count() == 2).await;
    (agent, watcher)
}

async fn until(
    node: &ChitchatHandle,
    holds: impl Fn(&ClusterStateSnapshot) -> bool,
) -> Arc<ClusterStateSnapshot> {
    let (mut state, mut events) = node.events();
    while !holds(&state) {
        events.next().await.expect("the node runs").expect("no event is missed");
        state = node.snapshot();
    }
    state
}

fn is(status: NodeStatus) -> impl Fn(&ClusterStateSnapshot) -> bool {
    move |state| state.node("watched").is_some_and(|node| node.status() == status)
}

#[tokio::test]
async fn sigterm_leaves_the_cluster() {
    let (agent, watcher) = watched(&["--phi-threshold=1000"]).await;
    let mut agent = tokio::task::spawn_blocking(|| {
        agent.until_alive(2);
        agent
    })
    .await
    .expect("it knows whom to tell");
    agent.process.signal("TERM");
    until(&watcher, is(NodeStatus::Left)).await;
    assert_eq!(agent.process.wait(), Some(0));
}

#[tokio::test]
async fn sigterm_does_not_leave_the_cluster_if_the_node_is_to_be_restarted() {
    let (mut agent, watcher) = watched(&["--on-sigterm", "stop"]).await;
    agent.process.signal("TERM");
    assert_eq!(agent.process.wait(), Some(0));
    until(&watcher, is(NodeStatus::Dead)).await;
}

#[tokio::test]
async fn sighup_applies_changed_keys_and_keeps_the_node_running_on_a_mistake() {
    let folder = crate::short_folder();
    let file = folder.path().join("chitchat.toml");
    let write = |text: &str| std::fs::write(&file, text).expect("it is written");
    write("[keys]\nrole = \"indexer\"\nold = \"1\"\nsame = \"1\"");
    let (mut agent, watcher) = watched(&["--config", file.to_str().expect("text")]).await;
    let value = |state: &ClusterStateSnapshot, key| {
        state.node("watched").and_then(|node| node.get(key)).map(str::to_owned)
    };
    until(&watcher, |state| value(state, "same").is_some()).await;

    write("[keys]\nrole = \"searcher\"\nnew = \"1\"\nsame = \"1\"");
    agent.process.signal("HUP");
    let state = until(&watcher, |state| value(state, "role").as_deref() != Some("indexer")).await;
    assert_eq!(value(&state, "role").as_deref(), Some("searcher"));
    assert_eq!((value(&state, "old"), value(&state, "same")), (None, Some("1".to_owned())));

    write("[keyz]");
    agent.process.signal("HUP");
    agent.process.log_line("keyz");
    write("[keys]\nlast = \"1\"");
    agent.process.signal("HUP");
    until(&watcher, |state| value(state, "last").is_some()).await;
}

/// The socket of a service manager with a watchdog.
struct Manager {
    socket: UnixDatagram,
    folder: TempDir,
}

impl Manager {
    fn new() -> Manager {
        let folder = crate::short_folder();
        let socket = UnixDatagram::bind(folder.path().join("notify")).expect("a socket");
        Manager { socket, folder }
    }

    fn start(&self, args: &[&str]) -> Running {
        let folder = self.folder.path();
        let mut command = chitchat(["agent", "--json", "--cluster", "test", "--node", "a"]);
        command.args(["--insecure", "--listen", "127.0.0.1:0"]).args(args);
        command.env("CHITCHAT_TRANSPORT", "udp");
        command.arg("--admin-socket").arg(folder.join("admin.sock"));
        command.env("NOTIFY_SOCKET", folder.join("notify")).env("WATCHDOG_USEC", "100000");
        Running::start(&mut command)
    }

    /// Waits for the next line for `systemctl status`.
    fn status(&self) -> String {
        // As long as that of systemd.
        let mut buffer = [0; 4_096];
        loop {
            let len = self.socket.recv(&mut buffer).expect("a notification");
            assert!(len < buffer.len(), "systemd would drop it");
            let text = std::str::from_utf8(&buffer[..len]).expect("text");
            if let Some(status) = text.strip_prefix("STATUS=") {
                return status.trim_end().to_owned();
            }
        }
    }

    /// Waits for this notification. False if none arrives any more.
    fn hears(&self, state: &str) -> bool {
        let mut buffer = [0; 256];
        while let Ok(len) = self.socket.recv(&mut buffer) {
            let text = std::str::from_utf8(&buffer[..len]).expect("text");
            if text.lines().any(|line| line == state) {
                return true;
            }
        }
        false
    }
}

#[test]
fn the_service_manager_is_notified_of_the_nodes_state() {
    let manager = Manager::new();
    let mut agent = manager.start(&[]);
    assert!(manager.hears("READY=1") && manager.hears("WATCHDOG=1"));
    agent.signal("HUP");
    assert!(manager.hears("RELOADING=1") && manager.hears("READY=1"));
    agent.signal("TERM");
    assert!(manager.hears("STOPPING=1"));
    assert_eq!(agent.wait(), Some(0));
}

#[test]
fn the_status_names_a_failed_reload_until_one_succeeds() {
    let manager = Manager::new();
    let secret = crate::process::run(&mut chitchat(["secret"])).success();
    std::fs::write(manager.folder.path().join("secret"), secret).expect("it is written");
    let file = manager.folder.path().join("chitchat.toml");
    let good = "secret_file = 'secret'";
    std::fs::write(&file, good).expect("it is written");
    let agent = manager.start(&["--transport=quic", "--config", file.to_str().expect("text")]);
    while manager.status() != "ready" {}
    let reload = |text: &str| {
        std::fs::write(&file, text).expect("it is written");
        agent.signal("HUP");
        manager.status()
    };
    let long = format!("on_sigterm = '{}'", "é".repeat(3_000));
    for (mistake, named) in
        [("seedz = []", "seedz"), ("secret_file = 'gone'", "gone"), (&long, "é")]
    {
        let status = reload(mistake);
        assert!(status.starts_with("ready; the last reload failed: "), "{status}");
        assert!(status.contains(named), "{status}");
        assert_eq!(reload(good), "ready");
    }
}

#[test]
fn the_status_says_why_a_start_has_failed() {
    let manager = Manager::new();
    assert_eq!(manager.start(&["--fanout=many"]).wait(), Some(2));
    manager.socket.set_nonblocking(true).expect("it is set");
    assert!(manager.status().contains("--fanout"));
}

#[test]
fn the_start_is_complete_when_the_node_has_caught_up_or_cannot_join() {
    let seed = Agent::start("seed", &[]);
    let (_silent, nobody) = crate::agent::silent_address();
    for (seed, expected) in [(seed.addr(), "ready\n"), (&nobody, "ready: no seed has responded (")]
    {
        let manager = Manager::new();
        let _agent = manager.start(&["--seeds", seed]);
        let (mut buffer, mut status) = ([0; 1_024], String::new());
        loop {
            let len = manager.socket.recv(&mut buffer).expect("a notification");
            match std::str::from_utf8(&buffer[..len]).expect("text").split_once('=') {
                Some(("STATUS", text)) => text.clone_into(&mut status),
                Some(("READY", _)) => break,
                _ => {}
            }
        }
        assert!(status.starts_with(expected), "{status}");
    }
}

#[test]
fn a_node_that_hangs_is_not_reported_as_alive() {
    let begin = Instant::now();
    let mut progress = progress::Progress::new(INTERVAL, begin);
    for (intervals, rounds, is_alive) in [(1, 1, true), (3, 1, true), (4, 1, false), (9, 2, true)] {
        assert_eq!(progress.record(rounds, begin + INTERVAL * intervals), is_alive);
    }
}

/// glibc reads its configuration from a pipe here, so the lookup never ends.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[test]
fn an_agent_ends_while_a_lookup_hangs() {
    let folder = crate::short_folder();
    let pipe = folder.path().join("host.conf");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).expect("a pipe");
    let (_silent, seed) = crate::agent::silent_address();
    let mut command = crate::agent::command(folder.path(), "a");
    command.args(["--seeds", &seed.replace("127.0.0.1", "localhost")]);
    let mut agent = Agent::start_command(command.env("RESOLV_HOST_CONF", &pipe), folder);
    let _writer = std::fs::File::create(&pipe).expect("the resolver has opened it");
    agent.process.signal("TERM");
    assert_eq!(agent.process.wait(), Some(0));
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
#[test]
#[ignore = "needs Linux with glibc"]
fn a_lookup_that_hangs() {
    unreachable!("stands for tests that compile only on Linux");
}
