//! Decoding must leave time for the node's own task, which may share the thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

fn set_shards(node: &ChitchatHandle, count: usize, value: &str) {
    node.set_many((0..count).map(|shard| (format!("shard/{shard}"), value))).unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_first_check_of_wait_for_yields_and_sees_only_the_latest_view() {
    let [a, _b] = two_nodes().await;
    let mut shards = a.watch_prefix("shard/", str::parse::<u32>);

    set_shards(&a, 3_000, "1");
    assert!(shards.wait_for(|_| true).now_or_never().is_none());

    a.set("shard/last", "1").unwrap();
    let view = soon("all are decoded", shards.wait_for(|_| true)).await.unwrap();
    assert_eq!(view.len(), 3_001);
}

/// This needs real time, in which a busy machine can only make the decoder slower.
#[tokio::test]
async fn a_slow_decoder_yields_after_each_value() {
    let node = spawn_at(&MemoryNetwork::new(1), "10.0.0.1", virtual_node("a")).await;
    let decoded = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&decoded);
    let mut shards = node.watch_prefix("shard/", move |text| {
        std::thread::sleep(Duration::from_millis(30));
        counter.fetch_add(1, Ordering::Relaxed);
        text.parse::<u32>()
    });
    set_shards(&node, 4, "1");

    assert!(shards.changed().now_or_never().is_none());
    assert_eq!(decoded.load(Ordering::Relaxed), 1);
    assert!(shards.wait_for(|_| true).now_or_never().is_none());
    assert_eq!(decoded.load(Ordering::Relaxed), 2);

    assert_eq!(soon("all are decoded", shards.changed()).await.unwrap().len(), 4);
    assert_eq!(decoded.load(Ordering::Relaxed), 4);
}
