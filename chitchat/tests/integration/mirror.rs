//! Mirroring keys into a map, as the documentation of `subscribe` and `events` describes it.

use std::collections::BTreeMap;

use chitchat::transport::memory::MemoryNetwork;
use chitchat::{Event, KeyEvent};

use crate::common::{soon, spawn_at, until, value, virtual_node};

#[tokio::test(start_paused = true)]
async fn a_drained_subscription_has_returned_whole_batches() {
    let network = MemoryNetwork::new(1);
    let a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let b = spawn_at(&network, "10.0.0.2", virtual_node("b").seeds(a.local_addrs())).await;
    let mut shards = a.subscribe("shard/").with_existing();
    let mut mirror = BTreeMap::new();

    // The large batch spans many messages, and several slices of events.
    for size in [2, 2_500, 3] {
        let batch: BTreeMap<_, _> =
            (0..size).map(|shard| (format!("shard/{shard}"), size.to_string())).collect();
        b.replace_prefix("shard/", &batch).unwrap();

        let mut next = soon("the batch arrives", shards.next()).await;
        while let Some(change) = next {
            match change {
                KeyEvent::Set { key, value, .. } => {
                    mirror.insert(key.to_string(), value.to_string())
                }
                KeyEvent::Deleted { key, .. } => mirror.remove(&*key),
                other => panic!("{other:?}"),
            };
            next = shards.try_next();
        }
        assert_eq!(mirror, batch);
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_set_after_the_start_can_be_reported_only_by_joined() {
    let network = MemoryNetwork::new(1);
    let a = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let (_, mut events) = a.events();
    let b = spawn_at(&network, "10.0.0.2", virtual_node("b").seeds(a.local_addrs())).await;
    b.set("endpoint", "b:80").unwrap();
    until(&a, "the key arrives", |snapshot| value(snapshot, "b", "endpoint").is_some()).await;

    let Some(Ok(Event::Joined { state })) = events.try_next() else { panic!("b has joined") };
    assert_eq!(state.get("endpoint"), Some("b:80"));
    assert_eq!(events.try_next(), None);
}
