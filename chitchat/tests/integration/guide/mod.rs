//! Runs the samples of the guide while keys keep changing.

mod failures;
mod index;
mod placement;
mod writes;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder};
use chitchat::{Batch, ChitchatHandle, Event};
use chitchat_test_support::size::quick_or_full;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};

use index::Owners;

const SECOND: Duration = Duration::from_secs(1);
const STEPS_PER_SECOND: usize = 5;

/// A cluster whose nodes keep taking and dropping shards.
struct Busy {
    cluster: Cluster,
    /// The number of shards that each node starts with. It shares half of them with the next node.
    keys: usize,
    changes_per_second: usize,
    /// Selects the next shard to change.
    changes: usize,
}

fn shard(node: usize, keys: usize, number: usize) -> String {
    format!("shard/{}", node * keys / 2 + number % keys)
}

impl Busy {
    async fn start() -> Busy {
        let (nodes, keys, changes_per_second) = quick_or_full((5, 100, 100), (10, 20_000, 2_000));
        let builder = ClusterBuilder::new(1, nodes).configure(move |node, config| {
            let shards = (0..keys).map(|number| (shard(node, keys, number), "ready".to_owned()));
            let ready = ("ready".to_owned(), "true".to_owned());
            // The default of 4,096 is about two seconds of the full load.
            config.initial_key_values(shards.chain([ready])).event_capacity(2 * changes_per_second)
        });

        let mut cluster = builder.start().await;
        cluster.until_converged().await;
        Busy { cluster, keys, changes_per_second, changes: 0 }
    }

    fn observer(&self) -> ChitchatHandle {
        self.cluster.node(0).clone()
    }

    async fn run_for(&mut self, seconds: usize) {
        for _ in 0..seconds * STEPS_PER_SECOND {
            let running = self.cluster.running();
            let per_node = self.changes_per_second / STEPS_PER_SECOND / running.len();
            for number in running {
                let node = self.cluster.node(number);
                let mut batch = Batch::new();
                for change in self.changes..self.changes + per_node {
                    let key = shard(number, self.keys, change);
                    match node.get(&key) {
                        Some(_) => batch.delete(key),
                        None => batch.set(key, "ready"),
                    };
                }
                node.apply_batch(&batch).unwrap();
            }

            self.changes += per_node;
            self.cluster.run_for(SECOND / STEPS_PER_SECOND as u32).await;
        }
    }
}

/// A list that a reader's task fills.
type Record<T> = Rc<RefCell<Vec<T>>>;

fn live_owners(node: &ChitchatHandle) -> Owners {
    let mut owners = Owners::new();
    for state in node.snapshot().live_nodes() {
        for (key, _) in state.iter_prefix("shard/") {
            owners.entry(key.into()).or_default().insert(state.id().node_id.clone());
        }
    }
    owners
}

/// Returns the guide's index as a task that checks it once a second, and the number of live nodes
/// at each check.
fn checked_index(node: ChitchatHandle) -> (impl Future<Output = ()>, Record<usize>) {
    let checks = Record::default();
    let record = Rc::clone(&checks);
    let mut next_check = Instant::now();

    let task = index::index_shards(node.clone(), move |owners| {
        if Instant::now() >= next_check {
            next_check = Instant::now() + SECOND;
            assert!(*owners == live_owners(&node), "the index differs from the live nodes' keys");
            record.borrow_mut().push(node.snapshot().live_nodes().count());
        }
    });
    (task, checks)
}

/// Runs `task` only for a moment between pauses.
async fn lagging(task: impl Future<Output = ()>, pause: Duration) {
    let mut task = pin!(task);
    while timeout(Duration::from_millis(1), &mut task).await.is_err() {
        sleep(pause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_index_equals_the_keys_of_the_live_nodes() {
    let test = async {
        let mut busy = Busy::start().await;
        let nodes = busy.cluster.len();
        let (prompt, prompt_checks) = checked_index(busy.observer());
        let (slow, slow_checks) = checked_index(busy.observer());
        let tasks = [spawn_local(prompt), spawn_local(lagging(slow, 7 * SECOND))];

        let run_until_live = async |busy: &mut Busy, live: usize| {
            busy.run_for(10).await;
            assert!(!tasks.iter().any(|task| task.is_finished()), "a check has failed");
            assert_eq!(prompt_checks.take().last(), Some(&live));
        };

        busy.cluster.crash(1);
        run_until_live(&mut busy, nodes - 1).await;
        busy.cluster.restart(1).await;
        busy.cluster.isolate(2);
        run_until_live(&mut busy, nodes - 1).await;

        // This restart is too quick to be detected as a failure.
        busy.cluster.crash(3);
        busy.cluster.restart(3).await;
        busy.cluster.heal();
        run_until_live(&mut busy, nodes).await;
        busy.cluster.leave(4).await;
        run_until_live(&mut busy, nodes - 1).await;

        assert_eq!(slow_checks.take().last(), Some(&(nodes - 1)));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_handler_sees_every_failure_although_events_are_missed() {
    const HANDLING: Duration = Duration::from_secs(6);

    let test = async {
        let mut busy = Busy::start().await;
        let by_watcher = Record::default();
        let record = Rc::clone(&by_watcher);
        spawn_local(failures::handle_failures(busy.observer(), async move |node_id| {
            record.borrow_mut().push(node_id.to_string());
            sleep(HANDLING).await;
        }));

        // This shows that the load is high enough to hide a failure.
        let by_events = Record::default();
        let record = Rc::clone(&by_events);
        let (_, mut events) = busy.observer().events();
        spawn_local(async move {
            while let Some(event) = events.next().await {
                if let Ok(Event::Failed { id }) = event {
                    record.borrow_mut().push(id.node_id.to_string());
                    sleep(HANDLING).await;
                }
            }
        });

        for node in [1, 2, 3] {
            busy.cluster.crash(node);
            busy.run_for(1).await;
        }
        busy.run_for(25).await;

        by_watcher.borrow_mut().sort();
        assert_eq!(by_watcher.take(), ["node-1", "node-2", "node-3"]);
        assert!(by_events.borrow().len() < 3, "{by_events:?}");
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn shards_are_ranked_only_when_readiness_changes() {
    let test = async {
        let mut busy = Busy::start().await;
        let shards: Vec<_> = (0..busy.keys).map(|number| format!("shard/{number}")).collect();
        let follow = |node: usize| {
            let placements = Record::<BTreeSet<String>>::default();
            let record = Rc::clone(&placements);
            let node = busy.cluster.node(node).clone();
            spawn_local(placement::follow_own_shards(node, shards.clone(), move |own| {
                record.borrow_mut().push(own.into_iter().cloned().collect());
            }));
            placements
        };
        let survivors: Vec<_> = (1..busy.cluster.len()).map(follow).collect();

        busy.run_for(3).await;
        busy.cluster.crash(0);
        busy.run_for(10).await;

        let mut served = Vec::new();
        for placements in survivors {
            let [before, after] = placements.take().try_into().expect("one change");
            assert!(before.is_subset(&after));
            served.extend(after);
        }
        assert_eq!(served.len(), shards.len());
        assert_eq!(BTreeSet::from_iter(served), BTreeSet::from_iter(shards));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn an_empty_replacement_deletes_a_prefix() {
    let cluster = ClusterBuilder::new(1, 1).start().await;
    let node = cluster.node(0);
    node.set_many([("job/1", ""), ("job/2", ""), ("jobs", "")]).unwrap();

    writes::write(node).unwrap();
    assert_eq!(["job/1", "job/2", "jobs"].map(|key| node.get(key).is_some()), [false, false, true]);
}

#[test]
fn the_guide_shows_the_code_that_is_tested() {
    let guide: Vec<_> = include_str!("../../../../docs/guide.md").lines().collect();
    for file in [
        include_str!("failures.rs"),
        include_str!("index.rs"),
        include_str!("placement.rs"),
        include_str!("writes.rs"),
    ] {
        let is_header = |line: &&str| line.is_empty() || line.starts_with("//!");
        let code: Vec<_> = file.lines().skip_while(is_header).collect();
        assert!(guide.windows(code.len()).any(|lines| lines == code), "the guide lacks:\n{file}");
    }
}
