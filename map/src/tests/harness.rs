//! An application that opens a map on each node of a test cluster.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, TestNode};
use tokio::sync::watch;

use crate::record::{FIRST_READING, Reading, Record};
use crate::storage::Place;
use crate::storage::format::{self, Owner};
use crate::table::Table;
use crate::task::stoppable::Task;
use crate::{Error, Map, Storage};

pub(super) const NAME: &str = "m";
pub(super) const CHANNEL: &str = "chitchat-map/m";

pub(super) fn secs(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

pub(super) fn builder(seed: u64, nodes: usize) -> ClusterBuilder {
    let builder = ClusterBuilder::new(seed, nodes).pace(secs(0.05));
    builder.transport(|_, transport| transport.with_connections())
}

/// Starts a cluster whose nodes have these disks, or else none, and waits until all maps are open.
pub(super) async fn open_cluster(builder: ClusterBuilder, disks: &[Storage]) -> Cluster<App> {
    let mut cluster = start_cluster(builder, disks).await;
    cluster.until("all maps are open", are_open).await;
    cluster
}

pub(super) async fn start_cluster(builder: ClusterBuilder, disks: &[Storage]) -> Cluster<App> {
    let disks = disks.to_vec();
    let disk = move |node: usize| disks.get(node).cloned().unwrap_or_else(Storage::none);
    builder.start_with(move |node| App::start(node, disk(node.index()))).await
}

pub(super) fn disks(count: usize) -> Vec<Storage> {
    (0..count).map(|_| Storage::simulated()).collect()
}

pub(super) fn are_open(cluster: &Cluster<App>) -> bool {
    cluster.running().into_iter().all(|node| cluster.app(node).is_open())
}

pub(super) fn agree(cluster: &Cluster<App>) -> bool {
    let sum = |node: &usize| cluster.app(*node).map().snapshot().0.sum();
    let running = cluster.running();
    are_open(cluster) && running.iter().all(|node| sum(node) == sum(&running[0]))
}

/// Returns how many streams the running nodes have opened among each other.
pub(super) fn streams<A>(cluster: &Cluster<A>) -> u64 {
    let opened = |node| cluster.node(node).stats().streams.opened;
    cluster.running().into_iter().map(opened).sum::<u64>() / 2
}

/// Sets a node's wall clock, until it restarts.
pub(super) fn set_clock<A>(cluster: &Cluster<A>, node: usize, unix_ms: u64) {
    // The range of one jump is half of the clock's.
    for _ in 0..2 {
        let error = i128::from(unix_ms) - i128::from(cluster.node(node).wall_clock_ms());
        cluster.__jump_clock(node, error.clamp(i64::MIN.into(), i64::MAX.into()) as i64);
    }
}

pub(super) fn owner() -> Owner {
    Owner { cluster_id: "test-cluster".into(), name: NAME.into() }
}

pub(super) fn table_of(records: impl IntoIterator<Item = Record>) -> Table {
    let mut table = Table::new();
    for record in records {
        table.merge(record, Reading::new(FIRST_READING));
    }
    table
}

/// Replaces the content of a simulated disk.
pub(super) fn restore(disk: &Storage, table: &Table) {
    let Place::Simulated(file) = &disk.0 else { panic!("{disk:?} is not simulated") };
    *file.lock().unwrap() = Some(format::encode(table, &owner()));
}

/// Returns a simulated disk with these records.
pub(super) fn disk_with(records: impl IntoIterator<Item = Record>) -> Storage {
    let disk = Storage::simulated();
    restore(&disk, &table_of(records));
    disk
}

/// One run of the application. It retries `open`, and closes the map before its node leaves.
#[derive(Clone)]
pub(super) struct App(Arc<State>);

struct State {
    map: OnceLock<Map>,
    errors: Mutex<Vec<Error>>,
    is_hung: watch::Sender<bool>,
    skips_leave: AtomicBool,
}

impl App {
    pub(super) fn start(node: &TestNode, storage: Storage) -> App {
        let app = App(Arc::new(State {
            map: OnceLock::new(),
            errors: Mutex::default(),
            is_hung: watch::Sender::new(false),
            skips_leave: AtomicBool::new(false),
        }));
        node.spawn(app.clone().run(node.clone(), storage, node.stopping()));
        app
    }

    pub(super) fn is_open(&self) -> bool {
        self.0.map.get().is_some()
    }

    #[track_caller]
    pub(super) fn map(&self) -> &Map {
        self.0.map.get().expect("the map is open")
    }

    /// Returns the errors of `open` and `close` since the last call.
    pub(super) fn take_errors(&self) -> Vec<Error> {
        std::mem::take(&mut self.0.errors.lock().unwrap())
    }

    /// Stops or resumes the map's task, while the node keeps running.
    pub(super) fn hang(&self, is_hung: bool) {
        self.0.is_hung.send_replace(is_hung);
    }

    /// Makes the application stop with `shutdown` alone.
    pub(super) fn skip_leave(&self) {
        self.0.skips_leave.store(true, Ordering::Relaxed);
    }

    async fn run(self, node: TestNode, storage: Storage, stopping: impl Future<Output = ()>) {
        let mut stopping = pin!(stopping);
        let map = tokio::select! {
            biased;
            () = &mut stopping => return,
            map = self.open(&node, storage) => self.0.map.get_or_init(|| map),
        };

        stopping.await;
        let closed = map.close().await;
        self.0.errors.lock().unwrap().extend(closed.err());
        if self.0.skips_leave.load(Ordering::Relaxed) {
            node.handle().shutdown().await.unwrap();
        }
    }

    async fn open(&self, node: &TestNode, storage: Storage) -> Map {
        loop {
            let spawn = |task| node.spawn(unless_hung(task, self.0.is_hung.clone()));
            match Map::open_with(node.handle(), NAME, storage.clone(), spawn).await {
                Ok(map) => return map,
                Err(error @ Error::Unreachable { .. }) => self.0.errors.lock().unwrap().push(error),
                Err(error) => panic!("{error}"),
            }
        }
    }
}

async fn unless_hung(mut task: Task, is_hung: watch::Sender<bool>) {
    let mut is_hung = is_hung.subscribe();
    while is_hung.wait_for(|is_hung| !is_hung).await.is_ok() {
        tokio::select! {
            biased;
            _ = is_hung.wait_for(|is_hung| *is_hung) => {}
            () = &mut task => return,
        }
    }
}
