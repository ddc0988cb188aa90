//! Plays a schedule on a test cluster, and checks the promises about joins and leaves.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, TestNode};
use chitchat::{ChitchatHandle, ChitchatId, ClusterStateSnapshot, LeaveOutcome, NodeStatus};

use super::model::Model;
use super::reader::Reader;
use super::schedule::{Action, Nodes, Schedule};

const SEEDS: [&str; 2] = ["10.0.0.1:7280", "10.0.0.2:7280"];
const MOST_NODES: usize = 8;
/// How often everything is checked.
const PACE: Duration = Duration::from_millis(100);
/// The limit of a leave.
const LONGEST_LEAVE: Duration = Duration::from_secs(15);
/// A node that meets no running cluster in this time may take its cluster for new, and so may one
/// that has waited for a minute.
const FOUNDING: Duration = Duration::from_secs(3);
const LONGEST_JOIN: Duration = Duration::from_secs(60);
/// After a cut, nodes may still take each other for dead for this long.
const RECOVERY: Duration = Duration::from_secs(20);

type Models = HashMap<ChitchatId, Model>;
/// The snapshot at the moment when `synced()` returned.
type Synced = Arc<OnceLock<Arc<ClusterStateSnapshot>>>;

/// A run of a node.
struct Run {
    node: TestNode,
    synced: Synced,
}

/// What the test knows of a run.
struct Record {
    reader: Reader,
    started_at: Duration,
    /// The versions that all synced nodes had at its start, until it is synced itself.
    owed: Option<Vec<(ChitchatId, u64)>>,
    has_met_cluster: bool,
}

struct Leave {
    host: usize,
    id: ChitchatId,
    began_at: Duration,
    ended_at: Option<Duration>,
    outcome: Arc<OnceLock<LeaveOutcome>>,
    /// The nodes that it knew as alive, and has not lost since.
    peers: Vec<ChitchatId>,
    /// All nodes that have run during the leave.
    bystanders: Vec<ChitchatHandle>,
}

struct Stage<'a> {
    schedule: &'a Schedule,
    cluster: Cluster<Run>,
    models: Models,
    records: BTreeMap<usize, Record>,
    leaves: Vec<Leave>,
    /// A crash or a cut may keep a leave from arriving, if that begins before this time.
    troubled_until: Duration,
    is_cut: bool,
    /// Some node may have founded a second cluster, after which `synced()` promises nothing.
    may_have_split: bool,
}

pub(super) async fn play(seed: u64, schedule: &Schedule) -> Result<(), String> {
    let has_connections = schedule.has_connections;
    let cluster = ClusterBuilder::new(seed, schedule.nodes)
        .configure(|_, node| {
            node.seeds(SEEDS).marked_for_deletion_grace_period(Duration::from_secs(20))
        })
        .transport(move |_, plain| if has_connections { plain.with_connections() } else { plain })
        .conditions(schedule.links.conditions())
        .pace(PACE)
        .start_with(|node| {
            let (handle, synced) = (node.handle().clone(), Synced::default());
            let run = Run { node: node.clone(), synced: Arc::clone(&synced) };
            node.spawn(async move {
                if handle.synced().await.is_ok() {
                    synced.get_or_init(|| handle.snapshot());
                }
            });
            run
        })
        .await;
    let mut stage = Stage {
        schedule,
        cluster,
        models: Models::new(),
        records: BTreeMap::new(),
        leaves: Vec::new(),
        troubled_until: Duration::ZERO,
        is_cut: false,
        may_have_split: false,
    };
    let outcome = stage.play().await;
    outcome.map_err(|complaint| format!("{complaint}\n{}", stage.cluster.report()))
}

impl Stage<'_> {
    async fn play(&mut self) -> Result<(), String> {
        (0..self.schedule.nodes).for_each(|host| self.record_start(host));
        self.run_for(FOUNDING * 2).await?;
        self.settle().await?;
        self.may_have_split = false;
        for step in &self.schedule.steps {
            self.act(&step.action).await;
            self.run_for(Duration::from_millis(step.then_ms)).await?;
        }
        self.act(&Action::Heal).await;
        while self.leaves.iter().any(|leave| leave.ended_at.is_none()) {
            self.run_for(PACE).await?;
        }
        // Without its seeds, a new node finds nobody.
        if (0..SEEDS.len()).all(|seed| !self.cluster.is_running(seed)) {
            self.act(&Action::Restart(Nodes::FIRST)).await;
        }
        self.settle().await?;
        self.leaves.iter().try_for_each(|leave| self.check_arrival(leave))?;
        self.records.values_mut().try_for_each(|record| record.reader.check_all(&self.models))
    }

    async fn act(&mut self, action: &Action) {
        match *action {
            Action::Write(nodes, write) => {
                for host in self.staying(nodes) {
                    let node = self.cluster.node(host);
                    self.models.get_mut(&node.id()).expect("it has started").write(node, write);
                }
            }
            Action::Leave(nodes, write) => {
                Box::pin(self.act(&Action::Write(nodes, write))).await;
                self.staying(nodes).into_iter().for_each(|host| self.begin_leave(host));
            }
            Action::Crash(nodes) => {
                for host in self.staying(nodes) {
                    self.end(host);
                    self.troubled_until = self.cluster.elapsed();
                }
            }
            Action::Restart(nodes) => {
                for host in (0..self.cluster.len()).filter(|host| nodes.contains(*host)) {
                    if !self.cluster.is_running(host) {
                        self.cluster.restart(host).await;
                        self.record_start(host);
                    }
                }
            }
            Action::Join if self.cluster.len() < MOST_NODES => {
                let host = self.cluster.add_node().await;
                self.record_start(host);
            }
            Action::Join => {}
            Action::Cut(nodes) => {
                let (one, other): (Vec<_>, Vec<_>) =
                    (0..self.cluster.len()).partition(|host| nodes.contains(*host));
                self.cluster.partition(&one, &other);
                self.is_cut = true;
            }
            Action::Heal => {
                self.cluster.heal();
                if std::mem::take(&mut self.is_cut) {
                    self.troubled_until = self.cluster.elapsed() + RECOVERY;
                }
            }
        }
    }

    /// Those of the nodes that run, and are not leaving.
    fn staying(&self, nodes: Nodes) -> Vec<usize> {
        let leaves = |host: usize| {
            self.leaves.iter().any(|leave| leave.host == host && leave.ended_at.is_none())
        };
        let running = self.cluster.running().into_iter();
        running.filter(|host| nodes.contains(*host) && !leaves(*host)).collect()
    }

    fn handles(&self) -> impl Iterator<Item = &ChitchatHandle> {
        self.records.keys().map(|host| self.cluster.node(*host))
    }

    fn runs(&self, id: &ChitchatId) -> bool {
        self.handles().any(|node| node.id() == *id)
    }

    fn record_start(&mut self, host: usize) {
        let node = self.cluster.node(host);
        let synced: Vec<_> = self.handles().filter(|node| node.is_synced()).collect();
        let least_version = |id: ChitchatId| {
            let versions = synced.iter().map(|node| version_at(&node.snapshot(), &id));
            Some((id.clone(), versions.min()??))
        };
        let owed = Some(self.handles().map(ChitchatHandle::id).filter_map(least_version).collect());
        let (reader, started_at) = (Reader::new(node), self.cluster.elapsed());
        self.models.insert(node.id(), Model::new(self.schedule.links.expiry_lag()));
        self.leaves.iter_mut().for_each(|leave| leave.bystanders.push(node.clone()));
        self.records.insert(host, Record { reader, started_at, owed, has_met_cluster: false });
    }

    fn begin_leave(&mut self, host: usize) {
        let node = &self.cluster.app(host).node;
        let (handle, outcome) = (node.handle().clone(), Arc::new(OnceLock::new()));
        self.leaves.push(Leave {
            host,
            id: handle.id(),
            began_at: self.cluster.elapsed(),
            ended_at: None,
            outcome: Arc::clone(&outcome),
            peers: handle.snapshot().live_nodes().map(|state| state.id().clone()).collect(),
            bystanders: self.handles().filter(|other| other.id() != handle.id()).cloned().collect(),
        });
        node.spawn(async move {
            let left = handle.leave().await.expect("it runs");
            handle.shutdown().await.expect("it runs");
            outcome.get_or_init(|| left);
        });
    }

    fn end(&mut self, host: usize) {
        self.records.remove(&host);
        // Every third host falls silent with its process. The others refuse.
        if host % 3 == 2 { self.cluster.crash(host) } else { self.cluster.crash_process(host) }
    }

    async fn run_for(&mut self, duration: Duration) -> Result<(), String> {
        let end = self.cluster.elapsed() + duration;
        while self.cluster.elapsed() < end {
            self.cluster.run_for(PACE.min(end - self.cluster.elapsed())).await;
            self.records.values_mut().try_for_each(|record| record.reader.check(&self.models))?;
            self.cluster.running().into_iter().try_for_each(|host| self.check_join(host))?;
            (0..self.leaves.len()).try_for_each(|index| self.check_leave(index))?;
        }
        Ok(())
    }

    /// `synced()` returns only with the state of every node that was in the cluster at the start.
    fn check_join(&mut self, host: usize) -> Result<(), String> {
        let (node, record) = (self.cluster.node(host), &self.records[&host]);
        let Some(owed) = &record.owed else { return Ok(()) };
        let owed: Vec<_> = owed.iter().filter(|(id, _)| self.runs(id)).cloned().collect();
        let age = self.cluster.elapsed() - record.started_at;
        let is_elder = |other: &usize| {
            let (other, started_at) = (self.cluster.node(*other), self.records[other].started_at);
            let is_known = matches!(node.node_health(&*other.id().node_id), Ok(Some(_)));
            is_known && started_at + FOUNDING * 2 < record.started_at
        };
        let meets_cluster = age < FOUNDING - PACE && self.records.keys().any(is_elder);
        let record = self.records.get_mut(&host).expect("it runs");
        record.has_met_cluster |= meets_cluster;
        let may_found_at = if record.has_met_cluster { LONGEST_JOIN } else { FOUNDING };
        self.may_have_split |= age >= may_found_at;
        let Some(snapshot) = self.cluster.app(host).synced.get() else { return Ok(()) };
        record.owed = None;
        let lacks = |(id, version): &&(ChitchatId, u64)| version_at(snapshot, id) < Some(*version);
        match owed.iter().find(lacks) {
            Some((id, version)) if !self.may_have_split => {
                Err(format!("synced too early: node-{host}, without {id} at version {version}"))
            }
            _ => Ok(()),
        }
    }

    /// A leave ends in time, and its outcome is true.
    fn check_leave(&mut self, index: usize) -> Result<(), String> {
        let (leave, now) = (&mut self.leaves[index], self.cluster.elapsed());
        if leave.ended_at.is_some() {
            return Ok(());
        }
        let (id, host) = (&leave.id, leave.host);
        let Some(outcome) = leave.outcome.get() else {
            let is_overdue = now > leave.began_at + LONGEST_LEAVE + PACE * 2;
            return if is_overdue { Err(format!("a leave does not end: of {id}")) } else { Ok(()) };
        };
        let holders = leave.bystanders.iter().filter(|node| has_left_at(&node.snapshot(), id));
        if holders.count() < outcome.confirmed {
            return Err(format!("a leave claims too much: {outcome:?} of {id}"));
        }
        leave.ended_at = Some(now);
        self.end(host);
        Ok(())
    }

    /// Without a crash or a cut, the nodes that stay have a leave and all writes before it.
    fn check_arrival(&self, leave: &Leave) -> Result<(), String> {
        let id = &leave.id;
        let is_promised = leave.began_at > self.troubled_until
            && leave.ended_at < Some(leave.began_at + LONGEST_LEAVE)
            && leave.peers.iter().any(|peer| self.runs(peer));
        let is_restarted = |other: &ChitchatId| {
            other.node_id == id.node_id && other.generation_id > id.generation_id
        };
        if !is_promised || self.models.keys().any(is_restarted) {
            return Ok(());
        }
        let has_all = |snapshot: &ClusterStateSnapshot| {
            has_left_at(snapshot, id) && version_at(snapshot, id) > Some(self.models[id].version())
        };
        if self.handles().all(|node| has_all(&node.snapshot())) {
            return Ok(());
        }
        Err(format!("a leave was lost: of {id}, with {:?}", leave.outcome.get()))
    }

    /// Waits until all are synced, see exactly each other as alive, and hold the same states.
    async fn settle(&mut self) -> Result<(), String> {
        let deadline = self.cluster.elapsed() + Duration::from_secs(180);
        loop {
            let Err(complaint) = self.agreement() else { return Ok(()) };
            if self.cluster.elapsed() > deadline {
                return Err(format!("the cluster does not settle: {complaint}"));
            }
            self.run_for(Duration::from_millis(500)).await?;
        }
    }

    fn agreement(&self) -> Result<(), String> {
        let running = self.cluster.running();
        for host in &running {
            let node = self.cluster.node(*host);
            if self.cluster.live(*host) != running {
                return Err(format!("node-{host} sees {:?} as alive", self.cluster.live(*host)));
            }
            if running.len() > 1 && !node.is_synced() {
                return Err(format!("node-{host} is not synced"));
            }
            for state in node.snapshot().nodes() {
                let (id, version) = (state.id(), Some(state.max_version()));
                if self.handles().any(|other| version_at(&other.snapshot(), id) != version) {
                    return Err(format!("not all have {id} as node-{host} has it"));
                }
            }
        }
        Ok(())
    }
}

fn version_at(snapshot: &ClusterStateSnapshot, id: &ChitchatId) -> Option<u64> {
    let state = snapshot.node(&id.node_id).filter(|state| state.id() == id)?;
    Some(state.max_version())
}

fn has_left_at(snapshot: &ClusterStateSnapshot, id: &ChitchatId) -> bool {
    snapshot.with_status(NodeStatus::Left).any(|state| state.id() == id)
}
