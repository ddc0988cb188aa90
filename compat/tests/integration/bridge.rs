//! Bridges beside a node of 0.13. The old cluster uses UDP, and the new one a network in memory.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use chitchat_compat::transport::{Bridge, ChannelTransport};
use chitchat_compat::{Chitchat, ChitchatHandle, spawn_chitchat};
use chitchat_original as original;
use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::wait::soon;
use chitchat_transport::__internal::host::{has_many_loopback_addresses, is_local};

use crate::common::{config_of, eventually, start, until, value};

const NEW_PORT: u16 = 7282;

/// A node of 0.13 must know its port before it starts.
///
/// A Mac has only 127.0.0.1. Most tests of bridges are skipped there, because bridges share
/// their new port, and so need an address each.
pub(crate) fn free_addr(host: u8) -> SocketAddr {
    let own = Ipv4Addr::new(127, 0, 13, host);
    (if is_local(own) { own } else { Ipv4Addr::LOCALHOST }, reserved_addr().port()).into()
}

async fn bridged(addr: SocketAddr, seed: SocketAddr, network: &ChannelTransport) -> ChitchatHandle {
    let config = config_of!(chitchat_compat, addr.ip().to_string(), 1, addr, [seed]);
    start(config, &Bridge::new(network.clone(), NEW_PORT)).await
}

#[tokio::test]
async fn a_blocked_new_port_is_reported_and_the_view_stays_complete() {
    if !has_many_loopback_addresses() {
        return;
    }
    let network = ChannelTransport::default();
    let addrs = [101, 102].map(free_addr);
    let [new_a, new_b] = addrs.map(|addr| SocketAddr::new(addr.ip(), NEW_PORT));
    network.remove_link(new_a, new_b).await;
    let a = bridged(addrs[0], addrs[0], &network).await;
    let b = bridged(addrs[1], addrs[0], &network).await;
    let mut versions = Vec::new();
    for (round, is_blocked) in [true, false, true].into_iter().enumerate() {
        if is_blocked {
            network.remove_link(new_a, new_b).await;
        } else {
            network.add_link(new_a, new_b).await;
        }
        b.with_chitchat(|view| view.self_node_state().set("round", round)).await;
        until(&a, "the view is right", |view| {
            view.live_nodes().eq([a.chitchat_id(), b.chitchat_id()])
                && view.nodes_only_in_old_cluster().eq(is_blocked.then_some(b.chitchat_id()))
                && value(view, &b, "round") == Some(&round.to_string())
        })
        .await;
        let version = |view: &mut Chitchat| view.node_states()[b.chitchat_id()].max_version();
        versions.push(a.with_chitchat(version).await);
    }
    assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
}

#[tokio::test]
async fn the_old_cluster_gets_every_kind_of_write_and_is_not_blocked_by_a_long_one() {
    if !has_many_loopback_addresses() {
        return;
    }
    let addrs = [103, 104].map(free_addr);
    let config = config_of!(original, "old", 1, addrs[0], addrs[..1]);
    let old = original::spawn_chitchat(config, Vec::new(), &original::transport::UdpTransport);
    let old = old.await.unwrap();
    let node = bridged(addrs[1], addrs[0], &ChannelTransport::with_mtu(1 << 20)).await;
    let old_sees = async |expected: &[(&str, bool)]| {
        eventually("the old node has the keys", async || {
            let states = old.with_chitchat(|view| view.state_snapshot().node_states).await;
            let entries = states.iter().flat_map(|state| state.iter_prefix(""));
            let expires = |entry: &original::VersionedValue| {
                entry.status.time_of_start_scheduled_for_deletion().is_some()
            };
            entries.map(|(key, entry)| (key, expires(entry))).eq(expected.iter().copied())
        })
        .await;
    };
    node.native().set_many(["a", "b", "c"].map(|key| (key, "v"))).unwrap();
    old_sees(&[("a", false), ("b", false), ("c", false)]).await;
    node.with_chitchat(|view| {
        let own = view.self_node_state();
        own.delete("a");
        own.delete_after_ttl("b");
        own.set("c", "v".repeat(100_000));
        own.set_with_ttl("d", "v".repeat(64_999));
    })
    .await;
    old_sees(&[("b", true), ("d", true)]).await;

    let mut watcher = node.with_chitchat(|view| view.live_nodes_watcher()).await;
    for is_set in [true, false] {
        old.with_chitchat(|view| {
            let own = view.self_node_state();
            if is_set { own.set("key", "v") } else { own.delete("key") }
        })
        .await;
        eventually("the watcher has the old node's write", async || {
            watcher.changed().await.unwrap();
            watcher.borrow().values().any(|state| state.contains_key("key")) == is_set
        })
        .await;
    }
}

#[tokio::test]
async fn listeners_of_the_old_cluster_hear_each_newer_version_in_the_order_of_writing() {
    if !has_many_loopback_addresses() {
        return;
    }
    let addrs = [106, 107].map(free_addr);
    let config = config_of!(original, "old", 1, addrs[0], addrs[..1]);
    let old = original::spawn_chitchat(config, Vec::new(), &original::transport::UdpTransport);
    let old = old.await.unwrap();
    let (sink, mut heard) = tokio::sync::mpsc::unbounded_channel();
    let _listener = old.chitchat().lock().await.subscribe_event("", move |event| {
        sink.send(format!("{}={}", event.key, event.value)).ok();
    });
    let node = bridged(addrs[1], addrs[0], &ChannelTransport::default()).await;
    for round in ["1", "2"] {
        node.with_chitchat(|view| {
            for (key, value) in [("k9", "w"), ("k9", "v"), ("k2", round)] {
                view.self_node_state().set(key, value);
            }
        })
        .await;
        assert_eq!(soon("the listener is called", heard.recv()).await.unwrap(), "k9=v");
        assert_eq!(
            soon("the listener is called", heard.recv()).await.unwrap(),
            format!("k2={round}")
        );
    }
}

#[tokio::test]
async fn if_the_old_port_is_taken_nothing_stays_open() {
    let addr = free_addr(105);
    let taken = UdpSocket::bind(addr).unwrap();
    let bridge = Bridge::new(ChannelTransport::default(), NEW_PORT);
    let config = || config_of!(chitchat_compat, "node", 1, addr, [addr]);
    let error = spawn_chitchat(config(), Vec::new(), &bridge).await.err().unwrap();
    assert!(error.to_string().contains(&addr.to_string()), "{error}");
    drop(taken);
    start(config(), &bridge).await.shutdown().await.unwrap();
}
