//! Keys, watchers and listeners.

use std::sync::{Arc, Mutex};

use chitchat_compat::transport::{ChannelTransport, TransportExt};
use chitchat_compat::{Chitchat, ClusterStateSnapshot};
use chitchat_test_support::wait::soon;
use tokio::time::{sleep, timeout};

use crate::common::{GRACE_PERIOD, INTERVAL, config, pair, start, until, value};

#[tokio::test(start_paused = true)]
async fn writes_under_one_lock_arrive_together() {
    let (writer, reader) = pair(&*ChannelTransport::default().drop_message(0.1)).await;
    for round in 1..=10 {
        let view = writer.chitchat();
        let mut view = view.lock().await;
        for shard in 0..100 {
            view.self_node_state().delete(&format!("{}/{shard}", round - 1));
        }
        // Gossip goes on meanwhile.
        sleep(INTERVAL * 3).await;
        for shard in 0..100 {
            view.self_node_state().set(format!("{round}/{shard}"), "ready");
        }
        view.self_node_state().set_with_ttl("round", round);
        drop(view);
        until(&reader, "the round arrives", |view| {
            let state = view.node_state(writer.chitchat_id()).unwrap();
            let Some(shown) = state.get("round") else { return false };
            assert_eq!(state.iter_prefix(&format!("{shown}/")).count(), 100);
            assert_eq!(state.num_key_values(), 101);
            shown == round.to_string()
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_beyond_the_limits_is_undone_and_the_others_go_on() {
    let (writer, reader) = pair(&ChannelTransport::default()).await;
    let (long_key, long_value) = ("k".repeat(30_000), "v".repeat(30_000));
    writer.with_chitchat(|view| view.self_node_state().set("kept", "before")).await;
    writer
        .with_chitchat(|view| {
            let own = view.self_node_state();
            own.set("kept", "v".repeat(70_000));
            for key in ["", "\0key", "chitchat-compat:id", &"k".repeat(40_000)] {
                own.set(key, "1 10.9.9.9:9");
            }
            own.set(&long_key, &long_value);
        })
        .await;
    for node in [&writer, &reader] {
        until(node, "only the valid writes are left", |view| {
            let state = view.node_state(writer.chitchat_id()).unwrap();
            state.key_values().eq([("kept", "before"), (&*long_key, &*long_value)])
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_is_too_large_only_with_its_key_does_not_drop_the_batch() {
    let (writer, reader) = pair(&ChannelTransport::default()).await;
    writer
        .with_chitchat(|view| {
            view.self_node_state().set("k".repeat(30_000), "v".repeat(40_000));
            view.self_node_state().set("small", "value");
        })
        .await;

    until(&reader, "only the small write arrives", |view| {
        view.node_state(writer.chitchat_id()).unwrap().key_values().eq([("small", "value")])
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tombstones_and_keys_with_a_time_to_live_last_for_the_grace_period() {
    let (writer, reader) = pair(&ChannelTransport::default()).await;
    let entries = |view: &Chitchat| {
        let entries = view.node_state(writer.chitchat_id()).unwrap().key_values_including_deleted();
        entries.map(|(key, entry)| (key.to_owned(), entry.is_deleted())).collect::<Vec<_>>()
    };
    writer.with_chitchat(|view| ["a", "b"].map(|key| view.self_node_state().set(key, 1))).await;
    until(&reader, "the keys arrive", |view| entries(view).len() == 2).await;
    writer
        .with_chitchat(|view| {
            view.self_node_state().delete("a");
            view.self_node_state().delete_after_ttl("b");
        })
        .await;
    let expected: [&[(&str, bool)]; 3] = [&[("a", true), ("b", false)], &[("b", true)], &[]];
    sleep(GRACE_PERIOD / 2).await;
    for expected in expected {
        let expected: Vec<_> = expected.iter().map(|(key, it)| ((*key).to_owned(), *it)).collect();
        for node in [&writer, &reader] {
            assert_eq!(node.with_chitchat(|view| entries(view)).await, expected);
        }
        sleep(GRACE_PERIOD).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_watcher_wakes_for_keys_and_deaths_and_applies_the_predicate() {
    let network = ChannelTransport::default();
    let mut first = config(1);
    first.extra_liveness_predicate = Some(Box::new(|state| state.contains_key("ready")));
    let (node, peer) = (start(first, &network).await, start(config(2), &network).await);
    until(&node, "the peer is live", |view| view.live_nodes().count() == 2).await;
    let mut watcher = node.with_chitchat(|view| view.live_nodes_watcher()).await;
    sleep(GRACE_PERIOD).await;
    soon("a change", watcher.changed()).await.unwrap();
    assert!(watcher.borrow().is_empty());
    assert!(timeout(GRACE_PERIOD, watcher.changed()).await.is_err(), "heartbeats do not wake it");
    for text in ["soon", "now"] {
        peer.with_chitchat(|view| view.self_node_state().set("ready", text)).await;
        timeout(GRACE_PERIOD, watcher.changed()).await.unwrap().unwrap();
        assert_eq!(watcher.borrow()[peer.chitchat_id()].get("ready"), Some(text));
    }
    let id = peer.chitchat_id().clone();
    until(&node, "it is timed", |view| view.failure_detection_timeout(&id).is_some()).await;
    drop(peer);
    // The peer's version rises once more as it stops.
    timeout(GRACE_PERIOD, watcher.wait_for(|live| live.is_empty())).await.unwrap().unwrap();
    until(&node, "it is dead", |view| view.dead_nodes().eq([&id])).await;
}

#[tokio::test(start_paused = true)]
async fn a_listener_gets_each_new_value_once_whichever_handle_wrote_it() {
    let (node, peer) = pair(&ChannelTransport::default()).await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&seen);
    let listener = node.chitchat().lock().await.subscribe_event("é/", move |event| {
        sink.lock().unwrap().push(format!("{} {}={}", event.node.node_id, event.key, event.value));
    });
    node.with_chitchat(|view| view.self_node_state().set("é/a", 1)).await;
    assert_eq!(seen.lock().unwrap().len(), 1, "own writes are reported at once");
    assert_eq!(node.native().get("é/a").as_deref(), Some("1"));
    node.native().set("é/b", "2").unwrap();
    until(&node, "the native write shows", |view| value(view, &node, "é/b").is_some()).await;
    peer.native().set_many([("é/c", "3"), ("other", "4")]).unwrap();
    until(&node, "the peer's write shows", |view| value(view, &peer, "é/c").is_some()).await;
    peer.with_chitchat(|view| view.self_node_state().delete("é/c")).await;
    until(&node, "the delete shows", |view| value(view, &peer, "é/c").is_none()).await;
    drop(listener);
    node.with_chitchat(|view| view.self_node_state().set("é/d", 5)).await;
    assert_eq!(*seen.lock().unwrap(), ["node-1 a=1", "node-1 b=2", "node-2 c=3"]);
}

#[tokio::test(start_paused = true)]
async fn a_peer_reaches_the_version_that_the_writer_saw_and_clones_write_nothing() {
    let (writer, reader) = pair(&ChannelTransport::default()).await;
    let version = writer
        .with_chitchat(|view| {
            view.self_node_state().clone().set("clone", 1);
            (0..10).for_each(|count| view.self_node_state().set("count", count));
            view.self_node_state().max_version()
        })
        .await;
    until(&reader, "the write arrives", |view| value(view, &writer, "count") == Some("9")).await;
    let state = reader.chitchat().lock().await.node_state(writer.chitchat_id()).cloned().unwrap();
    assert_eq!((state.max_version(), state.num_key_values()), (version, 1));
}

#[test]
fn snapshots_have_the_json_of_the_original() {
    macro_rules! json_of {
        ($api:ident) => {{
            let mut state = $api::NodeState::for_test();
            ["a", "b", "c"].into_iter().for_each(|key| state.set(key, "v"));
            state.delete("a");
            state.delete_after_ttl("b");
            let seed_addrs = [crate::common::addr(1)].into();
            serde_json::to_value($api::ClusterStateSnapshot {
                node_states: vec![state],
                seed_addrs,
            })
            .unwrap()
        }};
    }
    let json = json_of!(chitchat_original);
    assert_eq!(json_of!(chitchat_compat), json);
    let read: ClusterStateSnapshot = serde_json::from_value(json.clone()).unwrap();
    assert_eq!(serde_json::to_value(read).unwrap(), json);
}
