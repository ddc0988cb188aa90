//! Helpers for all tests.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_compat::transport::Transport;
use chitchat_compat::{Chitchat, ChitchatConfig, ChitchatHandle, spawn_chitchat};
use chitchat_test_support::wait::holds_within;

pub(crate) const INTERVAL: Duration = Duration::from_millis(200);
pub(crate) const GRACE_PERIOD: Duration = Duration::from_mins(1);
/// Only for tests that hang. Says nothing about how long anything takes.
const GUARD: Duration = Duration::from_mins(2);

/// The same configuration for either crate.
macro_rules! config_of {
    ($api:ident, $name:expr, $generation:expr, $addr:expr, $seeds:expr) => {
        $api::ChitchatConfig {
            chitchat_id: $api::ChitchatId::new($name, $generation, $addr),
            cluster_id: "test".to_owned(),
            gossip_interval: crate::common::INTERVAL,
            listen_addr: $addr,
            seed_nodes: $seeds.iter().map(ToString::to_string).collect(),
            failure_detector_config: $api::FailureDetectorConfig::default(),
            marked_for_deletion_grace_period: crate::common::GRACE_PERIOD,
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: $api::ProtocolVersion::V1,
        }
    };
}
pub(crate) use config_of;

/// An address of a network in memory.
pub(crate) fn addr(host: u8) -> SocketAddr {
    ([10, 0, 0, host], 7280).into()
}

/// A node for a network in memory, with host 1 as its seed.
pub(crate) fn config(host: u8) -> ChitchatConfig {
    config_of!(chitchat_compat, format!("node-{host}"), 1, addr(host), [addr(1)])
}

pub(crate) async fn start(config: ChitchatConfig, transport: &dyn Transport) -> ChitchatHandle {
    spawn_chitchat(config, Vec::new(), transport).await.unwrap()
}

/// Two nodes that see each other.
pub(crate) async fn pair(transport: &dyn Transport) -> (ChitchatHandle, ChitchatHandle) {
    let nodes = (start(config(1), transport).await, start(config(2), transport).await);
    for node in [&nodes.0, &nodes.1] {
        until(node, "both are live", |view| view.live_nodes().count() == 2).await;
    }
    nodes
}

pub(crate) async fn eventually(what: &str, condition: impl AsyncFnMut() -> bool) {
    assert!(holds_within(GUARD, condition).await, "waited too long until {what}");
}

pub(crate) async fn until(
    node: &ChitchatHandle,
    what: &str,
    condition: impl Fn(&Chitchat) -> bool,
) {
    eventually(what, async || node.with_chitchat(|view| condition(view)).await).await;
}

pub(crate) fn value<'a>(view: &'a Chitchat, owner: &ChitchatHandle, key: &str) -> Option<&'a str> {
    view.node_state(owner.chitchat_id())?.get(key)
}
