//! Starts, kills, suspends and disconnects the processes of the demo.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use chitchat::quic::QuicTransport;
use chitchat::tls::ClusterCa;
use chitchat::{ChitchatConfig, ChitchatHandle};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};

use super::links::Links;
use crate::exit::Failure;

pub(super) const CLUSTER: &str = "demo";
/// The node in this process, which serves the page. It cannot be killed.
pub(super) const OBSERVER: &str = "observer";
/// Short, so that dead nodes are detected quickly.
const GOSSIP_INTERVAL: &str = "200ms";
const ROLES: [&str; 5] = ["frontend", "frontend", "indexer", "indexer", "storage"];

/// An action on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    /// Kills its process.
    Kill,
    /// Suspends its process, as on an overloaded machine.
    Pause,
    /// Drops all its network traffic.
    CutOff,
    /// Undoes the other actions.
    BringBack,
}

/// A node's process and its state.
struct Process {
    child: Child,
    /// Closed when the demo ends, even if it is killed. The node then stops.
    _stdin: Option<ChildStdin>,
    paused: bool,
}

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Running,
    Killed,
    Paused,
    CutOff,
}

/// Five node processes, the observer in this process, and the links between them.
pub(super) struct Cluster {
    processes: Vec<Option<Process>>,
    links: Links,
    pub(super) observer: ChitchatHandle,
    folder: TempDir,
}

/// Formats a list of strings in TOML.
fn quoted(texts: &[impl ToString]) -> String {
    let texts: Vec<String> = texts.iter().map(|text| format!("{:?}", text.to_string())).collect();
    texts.join(", ")
}

pub(super) fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

impl Cluster {
    pub(super) const SIZE: usize = ROLES.len();

    /// Creates certificates, configurations and links, and starts the observer.
    pub(super) async fn prepare() -> Result<Cluster, Failure> {
        let folder = tempfile::Builder::new().prefix("chitchat-demo-").tempdir();
        let folder = folder.map_err(|error| {
            Failure::failed(format!("cannot create a temporary folder: {error}; set TMPDIR"))
        })?;
        let links = Links::new(Self::SIZE + 1).await.map_err(Failure::failed)?;
        let ca = ClusterCa::generate(CLUSTER).map_err(Failure::failed)?;
        for (node, role) in ROLES.iter().enumerate() {
            let (name, folder) = (name(node), folder.path().join(name(node)));
            let certificate = ca.issue(&name).map_err(Failure::failed)?;
            certificate.write_pem_files(&folder).map_err(Failure::failed)?;
            let config = format!(
                r#"cluster = "{CLUSTER}"
node = "{name}"
listen = ["127.0.0.1:0"]
# A link that the demo can cut.
advertise = [{advertise}]
seeds = [{seeds}]
gossip_interval = "{GOSSIP_INTERVAL}"
[tls]
ca = "ca.pem"
cert = "cert.pem"
key = "key.pem"
[admin]
socket = "admin.sock"
[keys]
role = "{role}"
"#,
                advertise = quoted(&links.addrs()[node..=node]),
                seeds = quoted(links.addrs()),
            );
            std::fs::write(folder.join("chitchat.toml"), config).map_err(Failure::failed)?;
        }
        let observer = observe(&ca, &links).await?;
        let processes = (0..Self::SIZE).map(|_| None).collect();
        Ok(Cluster { processes, links, observer, folder })
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn socket(&self, node: usize) -> PathBuf {
        self.folder().join(name(node)).join("admin.sock")
    }

    pub(super) fn condition(&mut self, node: usize) -> Condition {
        // It may have been killed from outside the demo.
        let process = &mut self.processes[node];
        process.take_if(|process| matches!(process.child.try_wait(), Ok(Some(_))));
        match process {
            None => Condition::Killed,
            Some(process) if process.paused => Condition::Paused,
            Some(_) if self.links.is_cut_off(node) => Condition::CutOff,
            Some(_) => Condition::Running,
        }
    }

    pub(super) async fn act(&mut self, node: usize, action: Action) -> Result<(), Failure> {
        match action {
            Action::Kill => {
                if let Some(mut process) = self.processes[node].take() {
                    process.child.kill().await.map_err(Failure::failed)?;
                }
                if !self.links.is_cut_off(node) {
                    self.links.close(node).await;
                }
            }
            Action::Pause => self.set_paused(node, true)?,
            Action::CutOff => self.links.cut_off(node, true),
            Action::BringBack => {
                self.links.cut_off(node, false);
                self.set_paused(node, false)?;
                if self.condition(node) == Condition::Killed {
                    self.start(node).await?;
                }
            }
        }
        Ok(())
    }

    fn set_paused(&mut self, node: usize, paused: bool) -> Result<(), Failure> {
        let Some(process) = &mut self.processes[node] else { return Ok(()) };
        let id = process.child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        if let Some(id) = id {
            let signal = if paused { Signal::STOP } else { Signal::CONT };
            kill_process(id, signal).map_err(Failure::failed)?;
        }
        process.paused = paused;
        Ok(())
    }

    /// Starts a node's process, and waits until it listens.
    async fn start(&mut self, node: usize) -> Result<(), Failure> {
        #[derive(Deserialize)]
        struct Started {
            listen: Vec<SocketAddr>,
        }
        self.links.open(node).await.map_err(|error| {
            Failure::failed(format!("cannot open the port of {} again: {error}", name(node)))
        })?;
        let folder = self.folder().join(name(node));
        let log = std::fs::File::create(folder.join("log")).map_err(Failure::failed)?;
        let program = std::env::current_exe().map_err(Failure::failed)?;
        let mut command = Command::new(program);
        command.args(["agent", "--json", "--config"]).arg(folder.join("chitchat.toml"));
        command.arg("--demo-folder").arg(self.folder());
        for (variable, _) in std::env::vars_os() {
            if variable.to_string_lossy().starts_with("CHITCHAT_") {
                command.env_remove(variable);
            }
        }
        // In its own process group, so that Ctrl-C stops only the demo, which then stops the nodes.
        command.process_group(0).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut child = command.spawn().map_err(Failure::failed)?;
        let stdin = child.stdin.take();
        let mut line = String::new();
        if let Some(stdout) = child.stdout.take() {
            BufReader::new(stdout).read_line(&mut line).await.map_err(Failure::failed)?;
        }
        let Ok(Started { listen }) = serde_json::from_str(&line) else {
            let log = std::fs::read_to_string(folder.join("log")).unwrap_or_default();
            let reason = log.lines().last().unwrap_or("it logged nothing");
            return Err(Failure::failed(format!("{} did not start: {reason}", name(node))));
        };
        if let Some(addr) = listen.first() {
            self.links.lead_to(node, *addr);
        }
        self.processes[node] = Some(Process { child, _stdin: stdin, paused: false });
        Ok(())
    }
}

impl Drop for Cluster {
    /// Kills all processes before their folder is removed, because they would recreate files.
    fn drop(&mut self) {
        let mut processes: Vec<Process> = self.processes.drain(..).flatten().collect();
        for process in &mut processes {
            // Fails if the process has already ended.
            let _ = process.child.start_kill();
        }
        for process in &mut processes {
            while let Ok(None) = process.child.try_wait() {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }
}

/// Starts the node in this process.
async fn observe(ca: &ClusterCa, links: &Links) -> Result<ChitchatHandle, Failure> {
    let identity = ca.issue(OBSERVER).map_err(Failure::failed)?;
    let identity = identity.tls_config().map_err(Failure::failed)?;
    let interval = humantime::parse_duration(GOSSIP_INTERVAL).map_err(Failure::failed)?;
    let config = ChitchatConfig::builder(CLUSTER, OBSERVER)
        .listen(["127.0.0.1:0"])
        .advertise(&links.addrs()[Cluster::SIZE..])
        .seeds(links.addrs())
        .gossip_interval(interval)
        .initial_key_values([("role", "serves this page")])
        .build()
        .map_err(Failure::failed)?;
    let node = chitchat::spawn(config, QuicTransport::new(identity)).await;
    let node = node.map_err(Failure::failed)?;
    if let Some(addr) = node.local_addrs().first() {
        links.lead_to(Cluster::SIZE, *addr);
    }
    Ok(node)
}
