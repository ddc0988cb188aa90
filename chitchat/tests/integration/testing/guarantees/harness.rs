//! Plays a schedule on a test cluster, and checks that it settles in time.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, TestNode};
use chitchat::{ChitchatHandle, ChitchatId, ClusterStateSnapshot, Error, ForgetError};

use super::broadcasts::Broadcasts;
use super::exemptions::Exemptions;
use super::faults::Faults;
use super::joins::{FOUNDING, Joins, LONGEST_JOIN};
use super::leaves::Leave;
use super::model::Model;
use super::reader::Reader;
use super::schedule::{Action, Links, Nodes, Port, Schedule};

pub(super) const SEEDS: [&str; 2] = ["10.0.0.1:7280", "10.0.0.2:7280"];
/// How often everything is checked.
pub(super) const PACE: Duration = Duration::from_millis(100);
/// The longest time to notice a silent host, with the extra time of a shared silence.
pub(super) const DETECTION: Duration = Duration::from_secs(12);

/// What runs on a host.
pub(super) struct App {
    pub(super) node: TestNode,
    /// The snapshot at the moment when `synced()` returned.
    pub(super) synced: Arc<OnceLock<Arc<ClusterStateSnapshot>>>,
}

/// What the test knows of a run of a node, also after its end.
pub(super) struct Run {
    pub(super) host: usize,
    pub(super) node: ChitchatHandle,
    /// From its start until it began to leave, or crashed.
    pub(super) stay: Range<Duration>,
    pub(super) leave: Option<Leave>,
    pub(super) ended_at: Duration,
    /// What its host does after its end.
    pub(super) port: Port,
    /// The nodes that had all its writes at its end.
    pub(super) holders_at_end: Vec<ChitchatId>,
    pub(super) is_forgotten: bool,
}

impl Run {
    pub(super) fn stays(&self, time: &Range<Duration>) -> bool {
        self.stay.start <= time.start && time.end < self.stay.end
    }

    pub(super) fn is_running(&self) -> bool {
        self.ended_at == Duration::MAX
    }
}

pub(super) struct Harness<'a> {
    pub(super) schedule: &'a Schedule,
    pub(super) exemptions: &'a Exemptions,
    pub(super) cluster: Cluster<App>,
    pub(super) faults: Faults,
    /// In the order of their starts.
    pub(super) runs: Vec<Run>,
    pub(super) models: HashMap<ChitchatId, Model>,
    /// The readers of the running nodes, by host.
    readers: BTreeMap<usize, Reader>,
    /// When each paused host resumes.
    paused: BTreeMap<usize, Duration>,
    pub(super) joins: Joins,
    pub(super) broadcasts: Broadcasts,
}

pub(super) async fn play(
    seed: u64,
    schedule: &Schedule,
    exemptions: &Exemptions,
) -> Result<(), String> {
    let has_connections = schedule.has_connections;
    let clock_skews_ms = schedule.clock_skews_ms;
    let cluster = ClusterBuilder::new(seed, schedule.nodes)
        .configure(|_, node| {
            node.seeds(SEEDS).marked_for_deletion_grace_period(Duration::from_secs(20))
        })
        .transport(move |_, plain| if has_connections { plain.with_connections() } else { plain })
        .conditions(schedule.conditions())
        .clock_skew_ms(move |host| clock_skews_ms[host])
        .pace(PACE)
        .start_with(|node| {
            let app = App { node: node.clone(), synced: Arc::default() };
            let (handle, synced) = (node.handle().clone(), Arc::clone(&app.synced));
            node.spawn(async move {
                if handle.synced().await.is_ok() {
                    synced.get_or_init(|| handle.snapshot());
                }
            });
            app
        })
        .await;
    let mut harness = Harness {
        schedule,
        exemptions,
        cluster,
        faults: Faults::default(),
        runs: Vec::new(),
        models: HashMap::new(),
        readers: BTreeMap::new(),
        paused: BTreeMap::new(),
        joins: Joins::default(),
        broadcasts: Broadcasts::new(schedule),
    };
    let outcome = harness.play().await;
    outcome.map_err(|complaint| format!("{complaint}\n{}", harness.cluster.report()))
}

impl Harness<'_> {
    async fn play(&mut self) -> Result<(), String> {
        (0..self.schedule.nodes).for_each(|host| self.record_start(host));
        self.run_for(FOUNDING * 2).await?;
        self.settle().await?;
        for step in &self.schedule.steps {
            self.act(&step.action).await;
            self.run_for(Duration::from_millis(step.then_ms)).await?;
        }
        self.act(&Action::Heal).await;
        while !self.paused.is_empty() || self.running().any(|run| run.leave.is_some()) {
            self.run_for(PACE).await?;
        }
        // Without its seeds, a new node finds nobody.
        if (0..SEEDS.len()).all(|seed| !self.cluster.is_running(seed)) {
            self.act(&Action::Restart(Nodes::FIRST)).await;
        }
        self.settle().await?;
        self.runs.iter().try_for_each(|run| self.check_arrival(run))?;
        self.wait_until(DETECTION + self.transfer_time(), Harness::check_broadcasts).await?;
        self.count_exempt_broadcasts();
        self.readers.values_mut().try_for_each(|reader| reader.check_all(&self.models))
    }

    async fn act(&mut self, action: &Action) {
        let now = self.now();
        match *action {
            Action::Write(nodes, write) => {
                let write = self.schedule.within_limits(write);
                for host in self.acting(nodes) {
                    let node = self.cluster.node(host);
                    self.models.get_mut(&node.id()).expect("it has started").write(node, write);
                }
            }
            Action::Broadcast(nodes, ttl) => {
                for host in self.acting(nodes) {
                    self.broadcasts.send(host, self.cluster.node(host), ttl, now);
                }
            }
            Action::Burst(nodes) => {
                if let Some(host) = self.acting(nodes).first() {
                    self.broadcasts.send_burst(self.cluster.node(*host));
                }
            }
            Action::JumpClock { nodes, ms } => {
                for host in self.acting(nodes) {
                    self.cluster.__jump_clock(host, ms);
                    self.broadcasts.record_wrong_clock();
                }
            }
            Action::RestartAndBroadcast(nodes, ttl) => {
                Box::pin(self.act(&Action::Crash(nodes, Port::Closed))).await;
                Box::pin(self.act(&Action::Restart(nodes))).await;
                Box::pin(self.act(&Action::Broadcast(nodes, ttl))).await;
            }
            Action::Leave(nodes, write, port) => {
                Box::pin(self.act(&Action::Write(nodes, write))).await;
                self.acting(nodes).into_iter().for_each(|host| self.begin_leave(host, port));
            }
            Action::Crash(nodes, port) => {
                self.acting(nodes).into_iter().for_each(|host| self.end(host, port));
            }
            Action::Pause { nodes, ms } => {
                for host in self.acting(nodes) {
                    let until = now + Duration::from_millis(ms);
                    self.cluster.pause(host);
                    self.paused.insert(host, until);
                    self.faults.pause(host, now..until + PACE);
                }
            }
            Action::Forget(nodes, others) => {
                self.acting(nodes).into_iter().for_each(|host| self.forget(host, others));
            }
            Action::Restart(nodes) => {
                for host in (0..self.cluster.len()).filter(|host| nodes.contains(*host)) {
                    if !self.cluster.is_running(host) {
                        self.cluster.restart(host).await;
                        self.record_start(host);
                    }
                }
            }
            Action::Join if self.cluster.len() < self.schedule.most_nodes => {
                let host = self.cluster.add_node().await;
                self.record_start(host);
            }
            Action::Join => {}
            Action::Cut(nodes) => {
                let (one, other): (Vec<_>, Vec<_>) =
                    (0..self.cluster.len()).partition(|host| nodes.contains(*host));
                self.cluster.partition(&one, &other);
                self.faults.cut(one, other, now);
            }
            Action::Heal => {
                self.cluster.heal();
                self.faults.heal(now);
            }
        }
    }

    fn forget(&mut self, host: usize, others: Nodes) {
        let node = self.cluster.node(host);
        let snapshot = node.snapshot();
        for run in self.runs.iter_mut().filter(|run| others.contains(run.host)) {
            if version_at(&snapshot, &run.node.id()).is_some() {
                match node.forget(&*run.node.id().node_id) {
                    Ok(()) => run.is_forgotten = true,
                    Err(Error::NotForgotten(ForgetError::Alive { .. } | ForgetError::Itself)) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.cluster.elapsed()
    }

    /// How long the links may take to bring every state to one node.
    pub(super) fn transfer_time(&self) -> Duration {
        let bytes: usize = self.models.values().map(Model::bytes).sum();
        self.schedule.time_for(bytes + self.broadcasts.bytes_of_bursts())
    }

    /// Those of the hosts whose nodes run, and are neither leaving nor paused.
    fn acting(&self, nodes: Nodes) -> Vec<usize> {
        let staying = self.running().filter(|run| run.leave.is_none()).map(|run| run.host);
        staying.filter(|host| nodes.contains(*host) && !self.paused.contains_key(host)).collect()
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|run| run.is_running())
    }

    pub(super) fn run_of(&self, id: &ChitchatId) -> &Run {
        self.runs.iter().find(|run| run.node.id() == *id).expect("it has run")
    }

    /// The latest run on a host.
    pub(super) fn run_on(&mut self, host: usize) -> &mut Run {
        self.runs.iter_mut().rfind(|run| run.host == host).expect("it has started")
    }

    /// Whether a later run has erased the state of this one.
    pub(super) fn is_replaced(&self, run: &Run) -> bool {
        let latest = self.runs.iter().rfind(|other| other.host == run.host);
        !latest.is_some_and(|latest| std::ptr::eq(latest, run))
    }

    fn record_start(&mut self, host: usize) {
        let node = self.cluster.node(host).clone();
        if self.schedule.links == Links::Sites {
            let site: Vec<usize> = (host % 2..=host).step_by(2).collect();
            let near = self.schedule.conditions_of(Links::Local);
            self.cluster.set_conditions_between(&site, &site, Some(near));
        }
        self.record_join(host);
        self.models.insert(node.id(), Model::new(self.schedule.links.expiry_lag()));
        self.readers.insert(host, Reader::new(&node));
        self.broadcasts.follow(host, &node);
        let (stay, ended_at) = (self.now()..Duration::MAX, Duration::MAX);
        self.runs.push(Run {
            host,
            node,
            stay,
            leave: None,
            ended_at,
            port: Port::Silent,
            holders_at_end: Vec::new(),
            is_forgotten: false,
        });
    }

    pub(super) fn end(&mut self, host: usize, port: Port) {
        let now = self.now();
        let id = self.cluster.node(host).id();
        let version = version_at(&self.cluster.node(host).snapshot(), &id);
        let holders = self.running().filter(|run| version_at(&run.node.snapshot(), &id) == version);
        let holders = holders.map(|run| run.node.id()).collect();
        let run = self.run_on(host);
        run.port = port;
        run.holders_at_end = holders;
        (run.stay.end, run.ended_at) = (run.stay.end.min(now), now);
        self.readers.remove(&host);
        self.joins.record_end(host);
        self.broadcasts.unfollow(host);
        match port {
            Port::Closed => self.cluster.crash_process(host),
            Port::Silent => self.cluster.crash(host),
        }
    }

    async fn run_for(&mut self, duration: Duration) -> Result<(), String> {
        let end = self.now() + duration;
        while self.now() < end {
            let now = self.now();
            for (host, _) in self.paused.iter().filter(|(_, until)| **until <= now) {
                self.cluster.resume(*host);
            }
            self.paused.retain(|_, until| *until > now);
            // A process ends at once after its leave, while others still pull its log.
            let is_leaving = self.running().any(|run| run.leave.is_some());
            let pace = if is_leaving { PACE / 10 } else { PACE };
            self.cluster.run_for(pace.min(end - self.now())).await;
            self.check()?;
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), String> {
        for host in self.cluster.running() {
            let reader = self.readers.get_mut(&host).expect("it runs");
            reader.check(&self.models)?;
            let appearances = reader.take_appearances();
            reader
                .take_failed()
                .iter()
                .try_for_each(|failure| self.check_verdict(host, failure))?;
            appearances
                .iter()
                .try_for_each(|appearance| self.check_appearance(host, appearance))?;
        }
        // In the order of their starts, because a node may have synced with an earlier one.
        let hosts: Vec<usize> = self.running().map(|run| run.host).collect();
        hosts.into_iter().try_for_each(|host| self.check_join(host))?;
        self.check_deadlines()?;
        self.broadcasts.read(self.cluster.elapsed(), self.exemptions)?;
        self.cluster.running().into_iter().try_for_each(|host| self.check_leave(host))
    }

    /// Waits until all see exactly each other as alive, hold the same states, and are synced.
    async fn settle(&mut self) -> Result<(), String> {
        self.wait_until(DETECTION * 2 + self.transfer_time(), Harness::agreement).await?;
        self.wait_until(LONGEST_JOIN + DETECTION, |harness| {
            let unsynced = harness.running().find(|run| !run.node.is_synced());
            match unsynced.filter(|_| harness.running().count() > 1) {
                Some(run) => Err(format!("node-{} is not synced", run.host)),
                None => Ok(()),
            }
        })
        .await
    }

    async fn wait_until(
        &mut self,
        limit: Duration,
        check: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let deadline = self.now() + limit;
        while let Err(complaint) = check(self) {
            if self.now() > deadline {
                return Err(format!("the cluster does not settle: {complaint}, after {limit:?}"));
            }
            self.run_for(PACE * 5).await?;
        }
        Ok(())
    }

    fn agreement(&self) -> Result<(), String> {
        let running = self.cluster.running();
        for host in &running {
            if self.cluster.live(*host) != running {
                return Err(format!("node-{host} sees {:?} as alive", self.cluster.live(*host)));
            }
            for state in self.cluster.node(*host).snapshot().nodes() {
                let (id, version) = (state.id(), Some(state.max_version()));
                if self.running().any(|other| version_at(&other.node.snapshot(), id) != version) {
                    return Err(format!("not all have {id} as node-{host} has it"));
                }
            }
        }
        Ok(())
    }
}

pub(super) fn version_at(snapshot: &ClusterStateSnapshot, id: &ChitchatId) -> Option<u64> {
    let state = snapshot.node(&id.node_id).filter(|state| state.id() == id)?;
    Some(state.max_version())
}
