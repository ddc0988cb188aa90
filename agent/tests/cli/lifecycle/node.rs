//! An agent, observed by another node in this process.

use std::fs::DirEntry;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chitchat::udp::PlainUdpTransport;
use chitchat::{ChitchatConfig, ChitchatHandle, ClusterStateSnapshot, NodeStatus};
use chitchat_test_support::detector::detecting_phi;
use chitchat_test_support::process::output;
use chitchat_test_support::wait::{BLOCKING_LIMIT, block_for, block_until, soon};
use tempfile::TempDir;

use crate::agent::{Agent, INTERVAL};
use crate::process::{Running, chitchat};

#[path = "../../../src/agent/progress.rs"]
mod progress;

/// Starts an agent in the cluster `test` over UDP, and a second node that has joined it.
async fn watched(args: &[&str]) -> (Agent, ChitchatHandle) {
    let agent = Agent::start("watched", args);
    let config = ChitchatConfig::builder("test", "watcher")
        .listen(["127.0.0.1:0"])
        .seeds([agent.addr()])
        .gossip_interval(INTERVAL)
        .phi_threshold(detecting_phi(INTERVAL))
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
        soon("an event", events.next()).await.expect("the node runs").expect("no event is missed");
        state = node.snapshot();
    }
    state
}

fn is(status: NodeStatus) -> impl Fn(&ClusterStateSnapshot) -> bool {
    move |state| state.node("watched").is_some_and(|node| node.status() == status)
}

#[tokio::test]
async fn sigterm_leaves_the_cluster() {
    let (agent, watcher) = watched(&[]).await;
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
        socket.set_read_timeout(Some(BLOCKING_LIMIT)).expect("a timeout");
        Manager { socket, folder }
    }

    fn start(&self, args: &[&str]) -> Running {
        Running::start(&mut self.command(args))
    }

    fn command(&self, args: &[&str]) -> Command {
        let folder = self.folder.path();
        let mut command = chitchat(["agent", "--json", "--cluster", "test", "--node", "a"]);
        command.args(["--insecure", "--listen", "127.0.0.1:0"]).args(args);
        command.env("CHITCHAT_TRANSPORT", "udp");
        command.arg("--admin-socket").arg(folder.join("admin.sock"));
        command.env("NOTIFY_SOCKET", folder.join("notify")).env("WATCHDOG_USEC", "100000");
        command
    }

    /// Fills the socket's queue. A single sender might exhaust its own buffer first.
    fn fill(&self) {
        let send = || {
            let sender = UnixDatagram::unbound().expect("a socket");
            sender.set_nonblocking(true).expect("it is set");
            sender.send_to(b"\n", self.folder.path().join("notify"))
        };
        while send().is_ok() {}
    }

    fn notification(&self) -> String {
        // As long as that of systemd.
        let mut buffer = [0; 4_096];
        let len = self.socket.recv(&mut buffer).expect("a notification");
        assert!(len < buffer.len(), "systemd would drop it");
        String::from_utf8(buffer[..len].to_vec()).expect("text")
    }

    /// Waits for the next line for `systemctl status`.
    #[track_caller]
    fn status(&self) -> String {
        block_for("a status", || {
            Some(self.notification().strip_prefix("STATUS=")?.trim_end().to_owned())
        })
    }

    /// Waits for these notifications, in this order.
    #[track_caller]
    fn expect(&self, states: &[&str]) {
        for state in states {
            block_until(state, || self.notification().lines().any(|line| line == *state));
        }
    }
}

#[test]
fn the_service_manager_is_notified_of_the_nodes_state() {
    let manager = Manager::new();
    let mut agent = manager.start(&[]);
    manager.expect(&["READY=1", "WATCHDOG=1"]);
    agent.signal("HUP");
    manager.expect(&["RELOADING=1", "READY=1"]);
    agent.signal("TERM");
    manager.expect(&["STOPPING=1"]);
    assert_eq!(agent.wait(), Some(0));
}

#[test]
#[cfg(target_os = "linux")]
fn a_service_manager_can_have_an_abstract_address() {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::SocketAddr;

    let folder = crate::short_folder();
    let name = folder.path().display().to_string();
    let address = SocketAddr::from_abstract_name(&name).expect("an address");
    let socket = UnixDatagram::bind_addr(&address).expect("a socket");
    socket.set_read_timeout(Some(BLOCKING_LIMIT)).expect("a timeout");
    let manager = Manager { socket, folder };

    let _agent = Running::start(manager.command(&[]).env("NOTIFY_SOCKET", format!("@{name}")));

    manager.expect(&["READY=1", "WATCHDOG=1"]);
}

#[test]
fn a_service_manager_that_does_not_read_blocks_nothing_and_gets_the_latest_state_later() {
    let manager = Manager::new();
    manager.fill();
    let mut agent = Running::start(manager.command(&[]).env_remove("WATCHDOG_USEC"));
    agent.line();
    for _ in 0..5 {
        agent.signal("HUP");
        agent.log_line("configuration reloaded");
    }
    let socket = manager.folder.path().join("admin.sock");
    crate::process::run(chitchat(["members", "--socket"]).arg(socket)).success();

    manager.expect(&["READY=1"]);

    manager.fill();
    agent.signal("TERM");
    assert_eq!(agent.wait(), Some(0));
    manager.socket.set_nonblocking(true).expect("it is set");
    let unread = std::iter::from_fn(|| {
        let mut buffer = [0; 100];
        manager.socket.recv(&mut buffer).ok().map(|_| buffer)
    });
    let reloads = unread.filter(|message| message.starts_with(b"RELOADING")).count();
    assert!(reloads <= 1, "outdated notifications do not accumulate");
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
fn the_status_and_the_doctor_report_the_same_health() {
    const PROBLEM: &str = "fewer than 2 nodes are alive";
    let manager = Manager::new();
    let _agent = manager.start(&["--ready-min-nodes=2"]);

    block_until("the status", || manager.status().starts_with(&format!("not ready: {PROBLEM}")));

    let socket = manager.folder.path().join("admin.sock");
    let found = crate::diagnosis::doctor::findings(&["--socket", socket.to_str().expect("text")]);
    assert!(found.contains(PROBLEM), "{found}");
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
        let mut status = String::new();
        block_until("the start is complete", || {
            let notification = manager.notification();
            if let Some(text) = notification.strip_prefix("STATUS=") {
                text.clone_into(&mut status);
            }
            notification.starts_with("READY=")
        });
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

/// Only the node's thread hangs. The one that notifies the service manager keeps running.
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[test]
#[allow(clippy::print_stdout, reason = "it says what is skipped")]
fn the_watchdog_is_only_notified_while_the_rounds_continue() {
    /// The agent would notify the watchdog 40 times in this period.
    const SILENCE: Duration = Duration::from_secs(1);

    let manager = Manager::new();
    let agent = manager.start(&["--gossip-interval=50ms"]);
    manager.expect(&["READY=1", "WATCHDOG=1"]);

    let Some(mut strace) = suspend_node_thread(&agent) else {
        return println!("skipped: strace is missing, or may not attach");
    };
    manager.socket.set_read_timeout(Some(SILENCE)).expect("a timeout");
    block_until("the notifications end", || manager.socket.recv(&mut [0; 100]).is_err());

    strace.kill();
    manager.socket.set_read_timeout(Some(BLOCKING_LIMIT)).expect("a timeout");
    manager.expect(&["WATCHDOG=1"]);
}

/// Keeps the thread of an agent's node in its next wait, until the returned process is killed.
fn suspend_node_thread(agent: &Running) -> Option<Running> {
    output(Command::new("strace").arg("-V")).ok()?;

    let threads = std::fs::read_dir(format!("/proc/{}/task", agent.id())).expect("it runs");
    let has_node = |thread: &DirEntry| {
        std::fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "node\n")
    };
    let thread = threads.flatten().find(has_node).expect("the node has a thread");

    let mut command = Command::new("strace");
    command.args(["-o/dev/null", "-etrace=/^epoll_p?wait"]);
    command.args(["-einject=/^epoll_p?wait:delay_enter=2000s", "-p"]).arg(thread.file_name());
    let mut strace = Running::start(&mut command);
    let is_attached = strace.log_line("attach").contains("attached");
    is_attached.then_some(strace)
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
    let _writer = crate::agent::open_pipe(&pipe);
    agent.process.signal("TERM");
    assert_eq!(agent.process.wait(), Some(0));
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
#[test]
#[ignore = "needs Linux with glibc"]
fn a_lookup_that_hangs() {
    unreachable!("stands for tests that compile only on Linux");
}
