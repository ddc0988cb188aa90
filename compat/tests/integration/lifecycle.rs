//! Configurations, starts and ends.

use std::time::Duration;

use chitchat_compat::transport::{ChannelTransport, TransportExt};
use chitchat_compat::{ChitchatId, native, spawn_chitchat};
use rand::distr::Uniform;
use tokio::time::Instant;

use crate::common::{INTERVAL, addr, config, pair, start, until, value};

#[tokio::test(start_paused = true)]
async fn a_configuration_that_the_original_accepts_starts_a_node() {
    let network = ChannelTransport::default();
    let seed = start(config(1), &network).await;
    let mut odd = config(2);
    odd.chitchat_id.generation_id = 1 << 61;
    odd.listen_addr = "[::]:7280".parse().unwrap();
    odd.seed_nodes.insert(0, "no port".to_owned());
    odd.failure_detector_config.max_interval = Duration::ZERO;
    odd.failure_detector_config.dead_node_grace_period = Duration::from_millis(1);
    odd.marked_for_deletion_grace_period = Duration::ZERO;
    odd.catchup_callback = Some(Box::new(|| panic!("it is never called")));
    // Programs start nodes in tasks, so the future must be `Send`.
    let node = tokio::spawn(async move { start(odd, &network).await }).await.unwrap();
    until(&seed, "it joins", |view| view.live_nodes().any(|id| id == node.chitchat_id())).await;
    until(&node, "it has its seed", |view| view.seed_nodes() == [addr(1)].into()).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_replaces_the_earlier_run_under_the_configured_id() {
    let network = ChannelTransport::default();
    let (seed, mut node) = pair(&network).await;
    for (run, generation_id) in [5, 5, 2].into_iter().enumerate() {
        node.shutdown().await.unwrap();
        let mut config = config(2);
        config.chitchat_id.generation_id = generation_id;
        let key = format!("run {run}");
        node = spawn_chitchat(config, vec![(key.clone(), String::new())], &network).await.unwrap();
        until(&seed, "the run shows", |view| value(view, &node, &key).is_some()).await;
        let states = seed.with_chitchat(|view| view.state_snapshot().node_states).await;
        assert_eq!(states.iter().map(|it| it.num_key_values()).collect::<Vec<_>>(), [0, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_ported_node_is_a_member_like_any_other() {
    let network = native::transport::memory::MemoryNetwork::new(1);
    let ported = native::ChitchatConfig::builder("test", "ported").generation_id(7);
    let ported = ported.listen([addr(1)]).tokio_clock().build().unwrap();
    let _ported = native::spawn(ported, network.transport()).await.unwrap();
    let mut config = config(2);
    config.seed_nodes.clear();
    let node = start(config, &network.transport()).await;
    node.gossip(addr(1)).unwrap();
    let id = ChitchatId::new("ported", 7, addr(1));
    until(&node, "it shows", |view| view.live_nodes().any(|it| *it == id)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_on_a_native_transport_follows_paused_time() {
    let network = native::transport::memory::MemoryNetwork::new(1);
    let (seed, node) = pair(&network.transport()).await;
    node.shutdown().await.unwrap();

    tokio::time::sleep(INTERVAL * 20).await;
    assert_eq!(seed.with_chitchat(|view| view.dead_nodes().count()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn every_end_reaches_the_termination_watcher_and_frees_the_port() {
    let network = ChannelTransport::default();
    let node = start(config(1), &network).await;
    assert!(spawn_chitchat(config(1), Vec::new(), &network).await.is_err(), "the port is in use");
    let ended = node.termination_watcher();
    drop(node);
    ended.await.unwrap();

    let node = start(config(1), &network).await;
    node.native().shutdown().await.unwrap();
    node.termination_watcher().await.unwrap();
    assert!(node.gossip(addr(2)).is_err() && node.initiate_shutdown().is_err());

    let node = start(config(1), &network).await;
    node.abort();
    assert_eq!(node.shutdown().await.unwrap_err().to_string(), "the node was aborted");

    let node = start(config(1), &network).await;
    node.chitchat().lock().await.subscribe_event("", |_| panic!("a bug")).forever();
    node.native().set("key", "value").unwrap();
    assert!(node.termination_watcher().await.unwrap_err().to_string().contains("a bug"));

    let node = start(config(1), &network).await;
    let _held = node.chitchat().lock_owned().await;
    node.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_write_directly_before_a_shutdown_reaches_the_peer() {
    let network = ChannelTransport::default();
    let (reader, writer) = pair(&network).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let id = writer.chitchat_id().clone();

    let view = writer.chitchat();
    let mut locked = view.lock().await;
    locked.self_node_state().set("key", "last");
    writer.initiate_shutdown().unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
    drop(locked);

    writer.termination_watcher().await.unwrap();
    until(&reader, "it arrives", |view| view.node_state(&id).unwrap().contains_key("key")).await;
}

#[tokio::test(start_paused = true)]
async fn messages_can_be_delayed_dropped_and_counted() {
    let network = ChannelTransport::default();
    let (writer, reader) = pair(&*network.clone().delay(Uniform::new(0.1, 0.2).unwrap())).await;
    let written = Instant::now();
    writer.with_chitchat(|view| view.self_node_state().set("key", 1)).await;
    until(&reader, "it arrives", |view| value(view, &writer, "key").is_some()).await;
    assert!(written.elapsed() >= Duration::from_millis(100), "in virtual time");
    assert!(network.statistics().num_messages_total > 0);

    let silent = ChannelTransport::default();
    let _node = start(config(2), &*silent.clone().drop_message(1.0)).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(silent.statistics().num_messages_total, 0);
}
