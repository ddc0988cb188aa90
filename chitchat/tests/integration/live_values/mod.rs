//! Watchers of the live nodes' decoded values.

#[cfg(feature = "testing")]
mod model;
mod panics;
mod yielding;

use std::time::Duration;

use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatHandle, Error};
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::timeout;

use crate::common::{soon, spawn_at, virtual_node};

async fn two_nodes() -> [ChitchatHandle; 2] {
    let network = MemoryNetwork::new(1);
    let a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let b = spawn_at(&network, "10.0.0.2", virtual_node("b").seeds(a.local_addrs())).await;
    [a, b]
}

#[tokio::test(start_paused = true)]
async fn a_lease_wakes_the_watcher_when_it_expires_but_not_when_it_is_renewed() {
    let [a, b] = two_nodes().await;
    let ttl = Duration::from_secs(3);
    let mut ports = a.watch_key("port", str::parse::<u16>);
    b.set_with_ttl("port", "80", ttl).unwrap();
    assert_eq!(soon("it is set", ports.changed()).await.unwrap().get("b", "port"), Some(&80));

    for _ in 0..5 {
        b.set_with_ttl("port", "80", ttl).unwrap();
        assert!(timeout(ttl / 3, ports.changed()).await.is_err());
    }
    assert!(soon("it expires", ports.changed()).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_stream_returns_the_last_change_and_then_ends_with_the_node() {
    /// Implements neither `Clone` nor `PartialEq`.
    struct Port(u16);

    let [a, _b] = two_nodes().await;
    a.set("port", "80").unwrap();
    let mut ports = a.watch_key("port", |text| text.parse().map(Port));
    assert!(ports.next().now_or_never().is_none(), "the initial view counts as seen");

    let views = tokio::spawn(ports.clone().collect::<Vec<_>>());
    a.set("port", "81").unwrap();
    drop(a);
    let views = soon("the stream ends", views).await.unwrap();
    let seen: Vec<_> = views.iter().map(|view| view.get("a", "port").unwrap().0).collect();
    assert_eq!(seen, [81]);
    assert!(matches!(ports.wait_for(|view| view.is_empty()).await, Err(Error::Closed { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_is_cancelled_within_a_large_batch_loses_nothing() {
    let [a, _b] = two_nodes().await;
    let mut shards = a.watch_prefix("shard/", str::parse::<u32>);
    a.set_many((0..3_000).map(|shard| (format!("shard/{shard}"), "1"))).unwrap();

    // Cancel at every point at which the watcher yields, and resume a clone with `current`.
    let mut cancellations = 0;
    let view = loop {
        if let Some(view) = shards.changed().now_or_never() {
            break view.unwrap();
        }
        cancellations += 1;
        assert!(cancellations < 100, "the watcher makes no progress");
        assert_eq!(shards.clone().current().len(), 3_000);
    };
    assert!(cancellations > 1);
    assert_eq!(view.len(), 3_000);
}

#[tokio::test(start_paused = true)]
async fn the_decoder_can_use_the_node() {
    let [a, b] = two_nodes().await;
    let writer = a.clone();
    let mut watcher = a.watch_key("request", move |text| writer.set("reply", text));
    b.set("request", "7").unwrap();
    soon("it is decoded", watcher.changed()).await.unwrap();
    assert_eq!(a.get("reply").as_deref(), Some("7"));
}

#[tokio::test(start_paused = true)]
async fn entries_rank_like_their_owners() {
    let [a, b] = two_nodes().await;
    a.set("port", "80").unwrap();
    b.set("port", "81").unwrap();
    let mut ports = a.watch_key("port", str::parse::<u16>);
    let view = soon("both are set", ports.wait_for(|view| view.len() == 2)).await.unwrap();

    for key in 0..20 {
        let owners = chitchat::rank([key], view.iter()).map(|entry| entry.owner.node_id.as_str());
        assert!(owners.eq(chitchat::rank([key], ["a", "b"])));
    }
}
