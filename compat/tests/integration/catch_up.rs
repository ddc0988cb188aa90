//! Nodes of 0.13 and bridges copy each other's states, as Quickwit does at each start.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_compat::native::Batch;
use chitchat_compat::transport::{Bridge, ChannelTransport};
use chitchat_compat::{ChitchatHandle, ChitchatId, DeletionStatus, NodeState, VersionedValue};
use chitchat_original as original;
use chitchat_transport::__internal::host::has_many_loopback_addresses;

use crate::bridge::free_addr;
use crate::common::{INTERVAL, config_of, eventually, start, until};

/// Keys with a time to live expire within the test.
const SHORT_GRACE_PERIOD: Duration = Duration::from_secs(1);

async fn old_node(host: u8, seeds: &[SocketAddr], grace: Duration) -> original::ChitchatHandle {
    let addr = free_addr(host);
    let mut config = config_of!(original, format!("old-{host}"), 1, addr, seeds);
    config.marked_for_deletion_grace_period = grace;
    original::spawn_chitchat(config, Vec::new(), &original::transport::UdpTransport).await.unwrap()
}

async fn bridge(host: u8, seeds: &[SocketAddr], network: &ChannelTransport) -> ChitchatHandle {
    let addr = free_addr(host);
    let config = config_of!(chitchat_compat, format!("bridge-{host}"), 1, addr, seeds);
    start(config, &Bridge::new(network.clone(), 7282)).await
}

fn old_id(id: &ChitchatId) -> original::ChitchatId {
    original::ChitchatId::new(&*id.node_id, id.generation_id, id.gossip_advertise_addr)
}

/// Passes all states of `from` to `to`, except its own.
async fn catch_up(to: &original::ChitchatHandle, from: &ChitchatHandle) {
    let states = from.with_chitchat(|view| view.state_snapshot().node_states).await;
    let mut view = to.chitchat().lock_owned().await;
    for state in states.iter().filter(|state| old_id(state.chitchat_id()) != *to.chitchat_id()) {
        let entries = state.key_values_including_deleted().map(|(key, entry)| {
            let status = match entry.status {
                DeletionStatus::Set => original::DeletionStatus::Set,
                DeletionStatus::Deleted(at) => original::DeletionStatus::Deleted(at),
                DeletionStatus::DeleteAfterTtl(at) => original::DeletionStatus::DeleteAfterTtl(at),
            };
            let (value, version) = (entry.value.clone(), entry.version);
            (key.to_owned(), original::VersionedValue { value, version, status })
        });
        let id = old_id(state.chitchat_id());
        view.reset_node_state_if_update(&id, entries, state.max_version(), state.last_gc_version());
    }
}

/// Waits until the old node has just these keys of `owner`.
async fn has(node: &original::ChitchatHandle, owner: &original::ChitchatId, keys: &[(&str, &str)]) {
    eventually(&format!("{:?} has {keys:?}", node.chitchat_id()), async || {
        let view = node.chitchat().lock_owned().await;
        view.node_state(owner).is_some_and(|state| state.key_values().eq(keys.iter().copied()))
    })
    .await;
}

async fn shown(node: &ChitchatHandle, name: &str, condition: impl Fn(&NodeState) -> bool) {
    until(node, "the bridge shows the state", |view| {
        let mut states = view.node_states().values();
        states.any(|state| *state.chitchat_id().node_id == *name && condition(state))
    })
    .await;
}

#[tokio::test]
async fn a_node_that_has_copied_from_a_bridge_gets_the_later_writes_of_all_bridges() {
    if !has_many_loopback_addresses() {
        return;
    }
    let network = ChannelTransport::default();
    let first = bridge(111, &[], &network).await;
    let seeds = [first.chitchat_id().gossip_advertise_addr];
    let second = bridge(112, &seeds, &network).await;
    let old = old_node(113, &seeds, INTERVAL * 1_000).await;
    for node in [&first, &second] {
        // The old node of the bridge sees only the last of these writes.
        for count in 0..20 {
            node.native().set("ready", count.to_string()).unwrap();
        }
        node.native().set("ready", "yes").unwrap();
        has(&old, &old_id(node.chitchat_id()), &[("ready", "yes")]).await;
    }
    until(&first, "the bridges meet", |view| {
        view.live_nodes().count() == 3 && view.nodes_only_in_old_cluster().count() == 1
    })
    .await;
    catch_up(&old, &first).await;
    for node in [&first, &second] {
        node.with_chitchat(|view| view.self_node_state().set("ready", "no")).await;
        has(&old, &old_id(node.chitchat_id()), &[("ready", "no")]).await;
    }
}

#[tokio::test]
async fn after_keys_have_expired_a_copy_from_a_bridge_hides_no_write() {
    if !has_many_loopback_addresses() {
        return;
    }
    let owner = old_node(114, &[], SHORT_GRACE_PERIOD).await;
    let seeds = [owner.chitchat_id().gossip_advertise_addr];
    let reader = old_node(115, &seeds, SHORT_GRACE_PERIOD).await;
    let addr = free_addr(116);
    let mut config = config_of!(chitchat_compat, "bridge", 1, addr, seeds);
    config.marked_for_deletion_grace_period = SHORT_GRACE_PERIOD;
    let node = start(config, &Bridge::new(ChannelTransport::default(), 7282)).await;
    node.with_chitchat(|view| view.self_node_state().set_with_ttl("lease", "held")).await;
    owner.with_chitchat(|view| view.self_node_state().set_with_ttl("lease", "held")).await;
    for name in ["old-114", "bridge"] {
        shown(&node, name, |state| state.last_gc_version() > 0 && state.num_key_values() == 0)
            .await;
    }
    catch_up(&reader, &node).await;
    owner.with_chitchat(|view| view.self_node_state().set("ready", "yes")).await;
    node.with_chitchat(|view| view.self_node_state().set("ready", "yes")).await;
    has(&reader, owner.chitchat_id(), &[("ready", "yes")]).await;
    has(&reader, &old_id(node.chitchat_id()), &[("ready", "yes")]).await;
}

#[tokio::test]
async fn new_nodes_can_pass_on_a_copy_from_a_bridge_until_gossip_replaces_it() {
    if !has_many_loopback_addresses() {
        return;
    }
    let node = bridge(117, &[], &ChannelTransport::default()).await;
    let id = old_id(node.chitchat_id());
    node.native().set_many(["a", "b", "c"].map(|key| (key, "v"))).unwrap();
    shown(&node, "bridge-117", |state| state.num_key_values() == 3).await;
    node.native().apply_batch(Batch::new().delete("a").delete("b").set("d", "v")).unwrap();
    shown(&node, "bridge-117", |state| state.contains_key("d")).await;

    let first = old_node(118, &[], INTERVAL * 1_000).await;
    let seeds = [first.chitchat_id().gossip_advertise_addr];
    let second = old_node(119, &seeds, INTERVAL * 1_000).await;
    catch_up(&first, &node).await;
    // 0.13 panics when it sends two entries with the same version.
    tokio::select! {
        () = has(&second, &id, &[("c", "v"), ("d", "v")]) => {}
        end = first.termination_watcher() => panic!("the old node has ended: {end:?}"),
    }

    node.native().apply_batch(Batch::new().delete("c").delete("d").set("e", "v")).unwrap();
    node.gossip(seeds[0]).unwrap();
    has(&first, &id, &[("e", "v")]).await;
    has(&second, &id, &[("e", "v")]).await;
}

/// Passes a state with one key to `node`.
async fn pass(node: &ChitchatHandle, owner: &ChitchatId, value: &str, version: u64) {
    let entry = VersionedValue { value: value.to_owned(), version, status: DeletionStatus::Set };
    let entries = [("pulled".to_owned(), entry)].into_iter();
    node.chitchat().lock().await.reset_node_state_if_update(owner, entries, version, 0);
}

#[tokio::test]
async fn a_bridge_takes_the_pulled_states_of_old_nodes_and_no_others() {
    if !has_many_loopback_addresses() {
        return;
    }
    let network = ChannelTransport::default();
    let old = old_node(120, &[], INTERVAL * 1_000).await;
    let old_addr = old.chitchat_id().gossip_advertise_addr;
    let node = bridge(121, &[old_addr], &network).await;
    let other = bridge(122, &[node.chitchat_id().gossip_advertise_addr], &network).await;
    until(&node, "all have met", |view| {
        view.live_nodes().count() == 3 && view.nodes_only_in_old_cluster().count() == 1
    })
    .await;
    // No datagram carries this value, so it cannot arrive by gossip.
    let long = "v".repeat(70_000);
    old.with_chitchat(|view| view.self_node_state().set("pulled", &long)).await;

    let stranger = ChitchatId::new("not-in-the-old-cluster", 1, free_addr(123));
    for id in [node.chitchat_id(), other.chitchat_id(), &stranger] {
        pass(&node, id, "false", u64::MAX / 2).await;
    }
    let id = ChitchatId::new("old-120", 1, old_addr);
    pass(&node, &id, &long, 1).await;
    pass(&node, &id, "outdated", 0).await;
    shown(&node, "old-120", |state| state.get("pulled") == Some(&long)).await;

    old.with_chitchat(|view| view.self_node_state().set("later", "yes")).await;
    shown(&node, "old-120", |state| state.monotonic_property() == (0, 2)).await;
    for bridge in [&node, &other] {
        bridge.native().set("ready", "yes").unwrap();
        has(&old, &old_id(bridge.chitchat_id()), &[("ready", "yes")]).await;
    }
    assert_eq!(node.with_chitchat(|view| view.node_states().len()).await, 3);
}
