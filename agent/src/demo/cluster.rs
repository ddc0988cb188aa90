//! The nodes of the demo, and what can be done to them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use chitchat::ChitchatHandle;
use serde::Deserialize;
use tempfile::TempDir;

use super::links::Links;
use super::overview::{FirstArrivals, Node, Overview, Stranger};
use super::process::{Condition, Process};
use super::remote::Remote;
use super::reporter;
use super::settings::{EMBEDDED, MEMBERS, NAMES, NodeSettings, STRANGER, write_credentials};
use crate::exit::Failure;
use crate::platform;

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
    /// Makes it announce its leave, and exit.
    Leave,
    /// Undoes the other actions.
    BringBack,
}

/// The processes, the embedded node in this process, and the links between them.
pub(super) struct Cluster {
    /// The last process of each node, also if it has ended.
    processes: BTreeMap<usize, Process>,
    pub(super) links: Links,
    pub(super) embedded: ChitchatHandle,
    embedded_remote: Remote,
    first_arrivals: FirstArrivals,
    gossip_interval: Duration,
    /// Last, so that it is removed when the processes have ended.
    folder: TempDir,
}

impl Cluster {
    /// Creates certificates and links, and starts the embedded node.
    pub(super) async fn prepare(gossip_interval: Duration) -> Result<Cluster, Failure> {
        let folder = platform::demo_folder().map_err(|error| {
            Failure::failed(format!("cannot create a temporary directory: {error}"))
        })?;
        write_credentials(folder.path()).map_err(Failure::failed)?;
        let links = Links::new(folder.path())?;
        let embedded = NodeSettings::new(EMBEDDED, links.addrs(), gossip_interval, folder.path())
            .spawn()
            .await?;
        links.lead_to(EMBEDDED, embedded.local_addrs());
        let (embedded_remote, requests) = Remote::new();
        let remote = embedded_remote.clone();
        let receive = move |report| remote.receive(report);
        tokio::spawn(reporter::run(embedded.clone(), requests, receive));
        Ok(Cluster {
            processes: BTreeMap::new(),
            links,
            embedded,
            embedded_remote,
            first_arrivals: FirstArrivals::default(),
            gossip_interval,
            folder,
        })
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn settings(&self, node: usize) -> NodeSettings {
        NodeSettings::new(node, self.links.addrs(), self.gossip_interval, self.folder())
    }

    pub(super) fn condition(&mut self, node: usize) -> Condition {
        match self.processes.get_mut(&node).map(Process::condition) {
            Some(Condition::Running) if self.links.is_cut_off(node) => Condition::CutOff,
            Some(condition) => condition,
            None if node == EMBEDDED => Condition::Running,
            None => Condition::Killed,
        }
    }

    fn remote(&self, node: usize) -> Option<&Remote> {
        match node {
            EMBEDDED => Some(&self.embedded_remote),
            _ => self.processes.get(&node).map(|process| &process.remote),
        }
    }

    /// An error if the node cannot carry out a request now.
    pub(super) fn responsive(&mut self, node: usize) -> Result<Remote, Failure> {
        let condition = self.condition(node);
        if let Some(remote) = self.remote(node)
            && condition.is_responsive()
        {
            return Ok(remote.clone());
        }

        let button = match condition {
            Condition::Paused => "Resume",
            Condition::Leaving | Condition::Left => "Rejoin",
            _ => "Restart",
        };
        Err(Failure::failed(format!(
            "{} is not running; press {button} on its card, or choose another node",
            NAMES[node]
        )))
    }

    pub(super) fn overview(&mut self) -> Overview {
        let describe = |node| Node {
            name: NAMES[node],
            condition: self.condition(node),
            view: self.remote(node).map(Remote::view).unwrap_or_default(),
            links: (0..MEMBERS).map(|peer| self.links.connects(node, peer)).collect(),
        };
        let mut nodes: Vec<Node> = (0..MEMBERS).map(describe).collect();
        self.first_arrivals.restore(&mut nodes);

        let has_stranger = !self.condition(STRANGER).has_ended();
        let stranger = match self.processes.get(&STRANGER) {
            Some(process) if has_stranger => {
                Some(Stranger::new(&process.remote.view(), process.started_at_ms, &nodes))
            }
            _ => None,
        };
        Overview::new(nodes, stranger, &self.links)
    }

    pub(super) async fn act(&mut self, node: usize, action: Action) -> Result<(), Failure> {
        let process = self.processes.get_mut(&node);
        match (action, process) {
            (Action::Kill, Some(process)) => {
                process.kill().await.map_err(Failure::failed)?;
                // A closed port would also answer nodes that cannot reach its host.
                if (0..MEMBERS).all(|peer| self.links.connects(node, peer)) {
                    self.links.close(node).await;
                }
            }
            (Action::Pause, Some(process)) => process.set_paused(true).map_err(Failure::failed)?,
            (Action::Leave, Some(process)) => {
                process.set_paused(false).map_err(Failure::failed)?;
                process.leave();
            }
            (Action::Kill | Action::Pause | Action::Leave, None) => {}
            (Action::CutOff, _) => self.links.cut_off(node, true),
            (Action::BringBack, _) => self.bring_back(node).await.map_err(|error| {
                Failure::failed(format!("{} did not start: {error}", NAMES[node]))
            })?,
        }
        Ok(())
    }

    async fn bring_back(&mut self, node: usize) -> io::Result<()> {
        self.links.cut_off(node, false);
        if let Some(process) = self.processes.get_mut(&node) {
            process.set_paused(false)?;
            if process.condition() == Condition::Running {
                return Ok(());
            }
            // A leave is final, and may still wait for its confirmation.
            process.kill().await?;
            self.first_arrivals.record(NAMES[node], &process.remote.view());
        }
        self.links.open(node)?;
        let process = Process::start(&self.settings(node)).await?;
        self.links.lead_to(node, &process.listen_addrs);
        self.processes.insert(node, process);
        Ok(())
    }
}
