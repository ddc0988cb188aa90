//! A random cluster, and the steps from which faults are made. Each step ends with the oracle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use chitchat::Limits;
use chitchat::testing::{Cluster, Generation};
use chitchat::transport::memory::Conditions;
use chitchat_test_support::salt::salted;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::oracle::{KEYS, Oracle, Outcome, Reads};
use crate::Storage;
use crate::table::Table;
use crate::tests::harness::{App, CHANNEL, builder, restore, secs};

/// More than a run ever adds.
const MAX_HOSTS: usize = 64;
/// Keys with which the application fills a node's state.
pub(super) const FILLER: &str = "fill/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    HostCrash,
    ProcessCrash,
    Leave,
    Shutdown,
}

pub(super) const ENDINGS: [Ending; 4] =
    [Ending::HostCrash, Ending::ProcessCrash, Ending::Leave, Ending::Shutdown];
pub(super) const GRACEFUL_ENDINGS: [Ending; 2] = [Ending::Leave, Ending::Shutdown];

pub(super) struct World {
    /// A node without an application does not take part.
    pub(super) cluster: Cluster<Option<App>>,
    pub(super) oracle: Oracle,
    pub(super) rng: StdRng,
    /// The hosts in use, which are also the seeds.
    pub(super) hosts: Rc<RefCell<Vec<usize>>>,
    /// The hosts that cannot be dialled.
    pub(super) behind_nat: Vec<usize>,
    pub(super) has_storage: bool,
    /// Whether no running process is known to have the stable writes.
    pub(super) is_only_on_disks: bool,
    /// How often each kind of step has happened.
    pub(super) counts: BTreeMap<&'static str, u64>,
    /// The storage of each host's next run.
    disks: Rc<RefCell<Vec<Storage>>>,
    /// The tables of stopped processes, which serve as old files.
    backups: Vec<Table>,
    writes: u64,
}

fn address(host: &usize) -> String {
    format!("10.0.0.{}:7280", host + 1)
}

impl World {
    pub(super) async fn new(seed: u64) -> World {
        let mut rng = StdRng::seed_from_u64(salted(seed));
        let nodes = rng.random_range(2..=5);
        let bystander = (rng.random_bool(0.5) && nodes > 2).then_some(2);
        let loss = if rng.random_bool(0.3) { 0.1 } else { 0.0 };
        let has_storage = rng.random_bool(0.6);
        // The map can then have no unexpired broadcast, or ten.
        let max_keys = if rng.random_bool(0.3) { 40 } else { 640 };
        // Never node 0, because a cluster in which nobody can be dialled cannot work.
        let nat_count = if rng.random_bool(0.4) { nodes.max(3) - 2 } else { 0 };
        let skews = [0, 0, 800, -5_000, 36_000_000, -36_000_000];
        let skews: Vec<i64> = (0..MAX_HOSTS).map(|_| skews[rng.random_range(0..6)]).collect();

        let disk = |_| if has_storage { Storage::simulated() } else { Storage::none() };
        let disks = Rc::new(RefCell::new((0..MAX_HOSTS).map(disk).collect::<Vec<_>>()));
        let hosts = Rc::new(RefCell::new((0..nodes).collect::<Vec<_>>()));
        let (seeds, next_disks) = (Rc::clone(&hosts), Rc::clone(&disks));
        let latency = secs(0.001)..=secs(0.03);
        let cluster = builder(seed, nodes)
            .pace(secs(0.1))
            .conditions(Conditions::default().with_latency(latency).with_loss(loss))
            .clock_skew_ms(move |host| skews[host])
            .configure(move |_, config| {
                let mut limits = Limits::default();
                limits.max_keys_per_node = max_keys;
                config
                    .seeds(seeds.borrow().iter().map(address))
                    .limits(limits)
                    .dead_node_grace_period(secs(60.0))
                    .marked_for_deletion_grace_period(secs(10.0))
            })
            .start_with(move |node| {
                let disk = next_disks.borrow()[node.index()].clone();
                (Some(node.index()) != bystander).then(|| App::start(node, disk))
            })
            .await;

        let mut world = World {
            cluster,
            oracle: Oracle::default(),
            rng,
            hosts,
            behind_nat: [1, 3, 4][..nat_count].to_vec(),
            has_storage,
            is_only_on_disks: false,
            counts: BTreeMap::new(),
            disks,
            backups: Vec::new(),
            writes: 0,
        };
        world.count_if(bystander.is_some(), "runs with a non-participant");
        world.count_if(nat_count > 0, "runs with NAT");
        world.block_dials();
        world
    }

    pub(super) fn count(&mut self, what: &'static str) {
        self.count_if(true, what);
    }

    fn count_if(&mut self, has_happened: bool, what: &'static str) {
        *self.counts.entry(what).or_default() += u64::from(has_happened);
    }

    pub(super) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.rng.random_range(0..items.len())]
    }

    pub(super) fn app(&self, host: usize) -> &App {
        self.cluster.app(host).as_ref().expect("the host takes part")
    }

    pub(super) fn table(&self, host: usize) -> Table {
        self.app(host).map().snapshot().0
    }

    pub(super) fn participants(&self) -> Vec<usize> {
        let running = self.cluster.running().into_iter();
        running.filter(|host| self.cluster.app(*host).is_some()).collect()
    }

    pub(super) fn down(&self) -> Vec<usize> {
        self.hosts.borrow().iter().copied().filter(|host| !self.cluster.is_running(*host)).collect()
    }

    pub(super) fn do_all_agree(&self) -> bool {
        let participants = self.participants();
        let sum = |host: &usize| self.app(*host).map().with_table(Table::sum);
        participants.iter().all(|host| sum(host) == sum(&participants[0]))
    }

    fn reads(&self, host: usize) -> Reads {
        self.app(host).map().with_table(|table| KEYS.map(|key| Some(table.get(key)?.hash)))
    }

    fn observe(&mut self) -> Outcome {
        for host in self.participants() {
            if self.app(host).is_open() {
                self.oracle.observe(host, self.reads(host), self.cluster.elapsed())?;
            }
        }
        Ok(())
    }

    /// Sets or deletes a key, if the host's map is open.
    pub(super) fn write(&mut self, host: usize, key: usize) -> Outcome {
        if !self.app(host).is_open() {
            return Ok(());
        }
        self.observe()?;

        self.writes += 1;
        let value = self.rng.random_bool(0.7).then(|| self.writes.to_string());
        let map = self.app(host).map();
        let written = match &value {
            Some(value) => map.set(KEYS[key], value),
            None => map.delete(KEYS[key]),
        };
        written.map_err(|error| format!("frozen: node {host}, {error}"))?;
        if map.get(KEYS[key]).as_deref() != value.as_deref() {
            return Err(format!("own write unread: node {host}"));
        }

        self.count("writes");
        self.oracle.wrote(host, key, self.reads(host)[key])?;
        self.observe()
    }

    /// Writes `count` times in a row, and requires the next agreement to include that.
    pub(super) fn write_durably(&mut self, host: usize, count: usize) -> Outcome {
        for _ in 0..count {
            let key = self.rng.random_range(0..KEYS.len());
            self.write(host, key)?;
            self.oracle.promise(host, key);
        }
        Ok(())
    }

    /// Lets time pass, with about `rate` writes per second.
    pub(super) async fn run(&mut self, seconds: f64, rate: f64) -> Outcome {
        for _ in 0..(seconds * 10.0) as u32 {
            let participants = self.participants();
            if self.rng.random_bool(rate / 10.0) && !participants.is_empty() {
                let (host, key) = (self.pick(&participants), self.rng.random_range(0..KEYS.len()));
                self.write(host, key)?;
            }
            self.cluster.run_for(secs(0.1)).await;
            self.observe()?;
        }
        Ok(())
    }

    pub(super) async fn until_open(&mut self, host: usize, rate: f64) -> Outcome {
        for _ in 0..1_200 {
            if self.app(host).is_open() {
                return self.observe();
            }
            self.run(0.1, rate).await?;
        }
        Err(format!("never opens: node {host}"))
    }

    /// Stops a node in any way, and returns whether it has. Without storage, it spares the last
    /// that is known to have the stable writes.
    pub(super) async fn stop(&mut self, host: usize) -> bool {
        let has_survivor = self.oracle.rooted().any(|other| other != host);
        if !has_survivor {
            if !self.has_storage {
                return false;
            }
            (self.is_only_on_disks, self.oracle.is_troubled) = (true, true);
        }

        let ending = self.pick(&ENDINGS);
        self.end(host, ending).await;
        true
    }

    pub(super) async fn end(&mut self, host: usize, ending: Ending) {
        if let Some(app) = self.cluster.app(host) {
            self.backups.extend(app.is_open().then(|| app.map().snapshot().0));
            if ending == Ending::Shutdown {
                app.skip_leave();
            }
        }

        match ending {
            Ending::HostCrash => self.cluster.crash(host),
            Ending::ProcessCrash => self.cluster.crash_process(host),
            Ending::Leave | Ending::Shutdown => drop(self.cluster.leave(host).await),
        }
        let is_graceful = GRACEFUL_ENDINGS.contains(&ending);
        self.oracle.stopped(host, is_graceful);
        self.count(if is_graceful { "leaves" } else { "crashes" });
    }

    /// Restarts a host, sometimes with an old file, if that does not replace the last good one.
    pub(super) async fn restart(&mut self, host: usize) {
        let is_expendable = !self.has_storage || self.oracle.rooted().next().is_some();
        let has_old_file = is_expendable && !self.backups.is_empty() && self.rng.random_bool(0.3);
        let file = has_old_file.then(|| self.rng.random_range(0..self.backups.len()));
        self.restart_with(host, file.map(|at| self.backups[at].clone())).await;
    }

    pub(super) async fn restart_with(&mut self, host: usize, file: Option<Table>) {
        if let Some(table) = &file {
            let disk = Storage::simulated();
            restore(&disk, table);
            self.disks.borrow_mut()[host] = disk;
            self.count("old files");
        } else if !self.has_storage {
            self.disks.borrow_mut()[host] = Storage::none();
        }

        let is_lower = self.rng.random_bool(0.1);
        let generation = if is_lower { Generation::Lower } else { Generation::Next };
        self.cluster.restart_as(host, generation).await;
        self.oracle.restarted(host, self.has_storage && file.is_none());
        self.count("restarts");
    }

    /// Starts all hosts if the stable writes are only on disks, or no participant can be dialled.
    pub(super) async fn revive(&mut self) {
        let is_any_dialable = self.participants().iter().any(|it| !self.behind_nat.contains(it));
        if self.is_only_on_disks || !is_any_dialable {
            for host in self.down() {
                self.restart(host).await;
            }
        }
    }

    pub(super) async fn add_host(&mut self) -> usize {
        self.hosts.borrow_mut().push(self.cluster.len());
        let host = self.cluster.add_node().await;
        for other in self.cluster.running() {
            self.cluster.node(other).set_seeds(self.hosts.borrow().iter().map(address)).unwrap();
        }

        self.block_dials();
        self.count("joins");
        host
    }

    pub(super) fn hang(&mut self, host: usize, is_hung: bool) {
        self.app(host).hang(is_hung);
        self.oracle.processes.entry(host).or_default().is_stalled = is_hung;
    }

    /// Heals the network, and waits until all agree.
    pub(super) async fn settle(&mut self) -> Outcome {
        self.cluster.heal();
        self.block_dials();
        self.revive().await;

        let mut unsettled = Ok(());
        for _ in 0..120 {
            self.run(1.0, 0.0).await?;
            unsettled = self.check_settled();
            if unsettled.is_ok() {
                break;
            }
        }
        unsettled?;

        self.is_only_on_disks = false;
        self.oracle.agreed(self.reads(self.participants()[0]))?;
        self.count("agreements");
        // An agreement counts once the disks have it.
        self.run(1.1, 0.0).await
    }

    fn check_settled(&self) -> Outcome {
        let running = self.cluster.running();
        let has_stray_key = |host: &usize| {
            let snapshot = self.cluster.node(*host).snapshot();
            let mut keys = snapshot.nodes().flat_map(|node| node.key_values());
            keys.any(|(key, _)| key != CHANNEL && !key.starts_with(FILLER))
        };

        if running.iter().any(|host| self.cluster.live(*host) != running) {
            Err("no membership".into())
        } else if self.participants().iter().any(|host| !self.app(*host).is_open()) {
            Err("never opens".into())
        } else if !self.do_all_agree() {
            Err("no agreement".into())
        } else if running.iter().any(has_stray_key) {
            Err("a stray key".into())
        } else {
            Ok(())
        }
    }

    fn block_dials(&mut self) {
        let all: Vec<usize> = (0..self.cluster.len()).collect();
        self.cluster.block_dials(&all, &self.behind_nat);
    }
}
