//! Changes of thousands of keys at once.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use chitchat::transport::memory::MemoryNetwork;
use chitchat::{Event, KeyEvent};

use crate::common::{soon, spawn_at, virtual_node};

const KEYS: usize = 20_000;

/// Not in key order.
fn entries(value: &str) -> impl Iterator<Item = (String, &str)> {
    (0..KEYS).map(move |index| (format!("k/{}", index * 7_919 % KEYS), value))
}

#[tokio::test(start_paused = true)]
async fn readers_get_every_event_in_order_and_let_other_tasks_run() {
    let node =
        spawn_at(&MemoryNetwork::new(1), "10.0.0.1", virtual_node("a").event_capacity(2 * KEYS))
            .await;
    let ((_, mut events), mut subscription) = (node.events(), node.subscribe("k/"));
    node.set_many(entries("1")).unwrap();
    node.set("last", "").unwrap();
    assert_eq!(node.stats().events, KEYS as u64 + 1);
    let turns = Arc::new(AtomicUsize::new(0));
    tokio::spawn({
        let turns = Arc::clone(&turns);
        async move {
            loop {
                turns.fetch_add(1, Relaxed);
                tokio::task::yield_now().await;
            }
        }
    });
    for (expected, _) in entries("1") {
        let event = soon("an event arrives", events.next()).await;
        assert_matches!(event, Some(Ok(Event::KeySet { key, .. })) if *key == expected);
    }
    assert!(turns.swap(0, Relaxed) > 10);
    for (expected, _) in entries("1") {
        let event = soon("an event arrives", subscription.next()).await;
        assert_matches!(event, Some(KeyEvent::Set { key, .. }) if *key == expected);
    }
    assert!(turns.load(Relaxed) > 10);
    assert_matches!(events.try_next(), Some(Ok(Event::KeySet { key, .. })) if &*key == "last");

    let mut existing = node.subscribe("k/").with_existing();
    assert_eq!(std::iter::from_fn(|| existing.try_next()).count(), KEYS);
    node.replace_prefix("k/", [("k/0", "1")]).unwrap();
    let deleted = std::iter::from_fn(|| events.try_next());
    assert_eq!(deleted.filter(|it| matches!(it, Ok(Event::KeyDeleted { .. }))).count(), KEYS - 1);
}

#[tokio::test(start_paused = true)]
async fn a_large_write_ends_and_loses_nothing_beside_a_thread_that_writes_all_the_time() {
    let node = spawn_at(&MemoryNetwork::new(1), "10.0.0.1", virtual_node("a")).await;
    let (is_done, written) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                node.set(format!("other/{}", written.fetch_add(1, Relaxed)), "").unwrap();
                let keys = node.snapshot().self_state().map(|it| it.iter_prefix("k/1999").count());
                assert_matches!(keys, Some(0 | 11));
            }
        });
        let changed = node.replace_prefix("k/", entries("1"));
        is_done.store(true, Relaxed);
        assert_eq!(changed, Ok(KEYS as u64));
    });
    assert_eq!(node.snapshot().num_key_values(), KEYS + written.into_inner());
}

#[tokio::test(start_paused = true)]
async fn an_unread_stream_keeps_no_old_state_while_tombstones_are_dropped() {
    let grace = Duration::from_secs(30);
    let config = virtual_node("a").marked_for_deletion_grace_period(grace);
    let node = spawn_at(&MemoryNetwork::new(1), "10.0.0.1", config).await;
    node.set_many(entries("1")).unwrap();
    // One batch would delete them in key order.
    for (key, _) in entries("1") {
        node.delete(&key).unwrap();
    }
    let (snapshot, mut events) = node.events();
    let old_state = Arc::downgrade(snapshot.self_state().unwrap());
    drop(snapshot);
    tokio::time::sleep(2 * grace).await;
    assert!(node.snapshot().self_state().unwrap().last_gc_version() >= 2 * KEYS as u64);
    assert!(old_state.upgrade().is_none());
    assert_eq!(events.try_next(), None);
}
