//! Compares watchers with decoding the snapshot from scratch, under random writes and faults.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::num::ParseIntError;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, Generation, Occurrence, for_each_seed};
use chitchat::{
    Batch, ChitchatHandle, ChitchatId, Event, Incarnation, LiveValues, LiveValuesWatcher,
};
use chitchat_test_support::salt::salted;
use chitchat_test_support::size::seeds_to_run;
use futures_util::FutureExt as _;
use proptest::prelude::RngExt as _;
use proptest::test_runner::{RngAlgorithm, TestRng};

const NODES: usize = 4;
const WATCHED: &str = "shard";
/// The watched key, keys that start with it, and its neighbours on both sides.
const KEYS: [&str; 6] = ["shar", "shard", "shard/1", "shard/2", "shards", "zone"];
const VALUES: [&str; 4] = ["1", "2", "invalid", ""];

type View = LiveValues<u8, ParseIntError>;
/// The encoded values that a view should reflect, by owner and key.
type Texts = BTreeMap<(ChitchatId, Incarnation, String), String>;

#[derive(Clone, Copy)]
enum Kind {
    Key,
    Prefix,
}

/// A watcher, and what it returned at the previous check.
struct Observer {
    node: ChitchatHandle,
    kind: Kind,
    watcher: LiveValuesWatcher<u8, ParseIntError>,
    decoded: Arc<AtomicUsize>,
    view: View,
    texts: Texts,
}

impl Observer {
    fn new(node: &ChitchatHandle, kind: Kind) -> Observer {
        let decoded = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&decoded);
        let decode = move |text: &str| {
            counter.fetch_add(1, Ordering::Relaxed);
            text.parse()
        };
        let mut watcher = match kind {
            Kind::Key => node.watch_key(WATCHED, decode),
            Kind::Prefix => node.watch_prefix(WATCHED, decode),
        };

        let view = watcher.current();
        let texts = read_from_scratch(node, kind);
        assert_matches(&view, &texts);
        assert_eq!(decoded.swap(0, Ordering::Relaxed), texts.len());
        Observer { node: node.clone(), kind, watcher, decoded, view, texts }
    }

    fn check(&mut self, rng: &mut TestRng) {
        let texts = read_from_scratch(&self.node, self.kind);
        let view = if rng.random() {
            self.watcher.current()
        } else {
            let changed = self.watcher.changed().now_or_never();
            assert_eq!(changed.is_some(), texts != self.texts, "{:?} to {texts:?}", self.texts);
            changed.map_or_else(|| self.view.clone(), Result::unwrap)
        };
        assert_matches(&view, &texts);

        let new = texts.iter().filter(|(key, text)| self.texts.get(key) != Some(text));
        assert_eq!(self.decoded.swap(0, Ordering::Relaxed), new.count());

        // The update must not have modified the previous view.
        assert_matches(&self.view, &self.texts);
        self.view = view;
        self.texts = texts;
    }
}

fn read_from_scratch(node: &ChitchatHandle, kind: Kind) -> Texts {
    let mut texts = Texts::new();
    for state in node.snapshot().live_nodes() {
        for (key, text) in state.key_values() {
            let is_watched = match kind {
                Kind::Key => key == WATCHED,
                Kind::Prefix => key.starts_with(WATCHED),
            };
            if is_watched {
                texts.insert((state.id().clone(), state.incarnation(), key.into()), text.into());
            }
        }
    }
    texts
}

fn assert_matches(view: &View, texts: &Texts) {
    let mut values = Vec::new();
    let mut errors = Vec::new();
    for ((owner, _, key), text) in texts {
        assert_eq!(view.get(&owner.node_id, key).copied(), text.parse().ok());
        match text.parse::<u8>() {
            Ok(value) => values.push((owner, key.as_str(), value)),
            Err(error) => errors.push((owner, key.as_str(), error)),
        }
    }

    let listed = view.iter().map(|entry| (entry.owner, entry.key, *entry.value));
    assert_eq!(listed.collect::<Vec<_>>(), values);
    let listed = view.errors().map(|entry| (entry.owner, entry.key, entry.value.clone()));
    assert_eq!(listed.collect::<Vec<_>>(), errors);
    assert_eq!(view.len(), values.len());
}

fn pick<T: Copy>(items: &[T], rng: &mut TestRng) -> T {
    items[rng.random_range(0..items.len())]
}

fn random_batch(rng: &mut TestRng) -> Batch {
    let mut batch = Batch::new();
    for _ in 0..rng.random_range(1..5) {
        let key = pick(&KEYS, rng);
        let value = pick(&VALUES, rng);
        match rng.random_range(0..4) {
            0 => batch.delete(key),
            1 => batch.set_with_ttl(key, value, Duration::from_secs(rng.random_range(1..8))),
            _ => batch.set(key, value),
        };
    }
    batch
}

/// Takes one random action. Node 0, which has the observers, keeps running.
async fn act(cluster: &mut Cluster, rng: &mut TestRng) {
    let node = rng.random_range(0..NODES);
    if !cluster.is_running(node) {
        let generation = pick(&[Generation::Next, Generation::Same, Generation::Lower], rng);
        return cluster.restart_as(node, generation).await;
    }

    match rng.random_range(0..20) {
        0 if node != 0 => cluster.crash_process(node),
        1 if node != 0 => drop(cluster.leave(node).await),
        2 => cluster.isolate(node),
        3 | 4 => cluster.heal(),
        _ => drop(cluster.node(node).apply_batch(&random_batch(rng)).unwrap()),
    }
}

/// Returns the kinds of membership changes that node 0 has seen.
fn membership_changes(cluster: &Cluster) -> impl Iterator<Item = &'static str> {
    cluster.history().into_iter().filter_map(|entry| match entry.what {
        Occurrence::Seen { by: 0, event: Event::Failed { .. } } => Some("failed"),
        Occurrence::Seen { by: 0, event: Event::Left { .. } } => Some("left"),
        Occurrence::Seen { by: 0, event: Event::Recovered { .. } } => Some("recovered"),
        Occurrence::Seen { by: 0, event: Event::Removed { .. } } => Some("restarted"),
        _ => None,
    })
}

#[test]
fn a_view_always_equals_the_snapshot_decoded_from_scratch() {
    let covered = RefCell::new(BTreeSet::new());
    for_each_seed(seeds_to_run(12), async |seed| {
        let rng =
            &mut TestRng::from_seed(RngAlgorithm::ChaCha, &salted(seed).to_le_bytes().repeat(4));
        let builder = ClusterBuilder::new(seed, NODES).pace(Duration::from_secs(1));
        let builder = builder.configure(|_, node| {
            node.initial_key_values([(WATCHED, "1")])
                .shared_silence_grace_period(Duration::ZERO)
                .marked_for_deletion_grace_period(Duration::from_secs(3))
        });
        let mut cluster = builder.start().await;
        let observers =
            || [Kind::Key, Kind::Prefix].map(|kind| Observer::new(cluster.node(0), kind));
        let mut fast = observers();
        let mut slow = observers();

        for step in 0..300 {
            act(&mut cluster, rng).await;
            cluster.run_for(Duration::from_millis(pick(&[0, 10, 300, 1_500], rng))).await;

            fast.iter_mut().for_each(|observer| observer.check(rng));
            if step % 15 == 0 {
                slow.iter_mut().for_each(|observer| observer.check(rng));
                Observer::new(cluster.node(0), Kind::Prefix).check(rng);
            }
        }
        covered.borrow_mut().extend(membership_changes(&cluster));
    });
    assert_eq!(covered.take(), BTreeSet::from(["failed", "left", "recovered", "restarted"]));
}
