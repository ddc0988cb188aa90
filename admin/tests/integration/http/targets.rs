//! The targets of a node without peers, and of members that have the same address.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use chitchat::ChitchatConfig;
use chitchat::transport::memory::MemoryNetwork;
use chitchat_admin::api::Targets;
use chitchat_admin::{Access, router_with};
use chitchat_test_support::wait::until;
use tokio::time::sleep;
use tower::ServiceExt as _;

use crate::http::common::{ask, get, spawn};

const TARGETS: &str = "/v1/targets?port-key=metrics-port";
const PORT: (&str, &str) = ("metrics-port", "9000");

/// Returns the node id and the address of each target.
async fn listed(app: &Router, filter: &str) -> Vec<String> {
    let targets: Vec<Targets> = get(app, &format!("{TARGETS}{filter}")).await;
    let describe = |target: &Targets| {
        format!("{} {}", target.labels["__meta_chitchat_node_id"], target.targets.concat())
    };
    targets.iter().map(describe).collect()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_lists_no_targets_until_it_has_joined() {
    let network = MemoryNetwork::new(1);
    let app = router_with(spawn(&network, "10.0.0.2", "b", &[PORT]).await, Access::full());

    sleep(Duration::from_mins(10)).await;
    assert_eq!(ask(&app, "GET", TARGETS, "").await.0, StatusCode::SERVICE_UNAVAILABLE);

    let _seed = spawn(&network, "10.0.0.1", "a", &[PORT]).await;
    sleep(Duration::from_mins(1)).await;
    assert_eq!(listed(&app, "").await, ["a 10.0.0.1:9000", "b 10.0.0.2:9000"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_no_address_yet_lists_itself_where_the_client_reached_it() {
    let builder = ChitchatConfig::builder("test", "a").listen(["0.0.0.0:7280"]).tokio_clock();
    let config = builder.initial_key_values([PORT]).build().expect("a configuration");
    let node = chitchat::spawn(config, MemoryNetwork::new(1).transport()).await;
    let app = router_with(node.expect("the node starts"), Access::full().http_hosts(["a.test"]));

    for (host, expected) in [
        ("192.0.2.7:7281", "192.0.2.7:9000"),
        ("[2001:db8::7]:7281", "[2001:db8::7]:9000"),
        ("a.test", "a.test:9000"),
    ] {
        let request = Request::get(TARGETS).header("host", host).body(Body::empty());
        let response = app.clone().oneshot(request.expect("a request")).await.expect("it answers");
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
        let targets: Vec<Targets> = serde_json::from_slice(&body).expect("targets");
        let addrs: Vec<_> = targets.iter().flat_map(|target| &target.targets).collect();
        assert_eq!(addrs, [expected]);
    }
    assert_eq!(listed(&app, "").await, ["a localhost:9000"]);
}

#[tokio::test(start_paused = true)]
async fn a_reused_address_is_listed_once_and_never_for_a_dead_member_while_a_live_one_has_it() {
    let network = MemoryNetwork::new(1);
    let seed = spawn(&network, "10.0.0.1", "a", &[]).await;
    let app = router_with(seed.clone(), Access::full());

    // The order of the names differs from that of the starts.
    for (crashes, name) in ["c", "d", "b"].into_iter().enumerate() {
        let expected = [format!("{name} 10.0.0.2:9000")];
        let node = spawn(&network, "10.0.0.2", name, &[PORT]).await;
        until("it joins", || seed.snapshot().live_nodes().count() == 2).await;
        assert_eq!(listed(&app, "").await, expected);
        assert_eq!(listed(&app, "&status=dead").await, [""; 0]);

        node.abort().await;
        until("it is dead", || seed.snapshot().dead_nodes().count() == crashes + 1).await;
        assert_eq!(listed(&app, "").await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn live_members_that_share_an_endpoint_are_one_target_whichever_is_selected() {
    let network = MemoryNetwork::new(1);
    let keys = |role| [PORT, ("metrics-ip", "192.0.2.7"), ("role", role)];
    let a = spawn(&network, "10.0.0.1", "a", &keys("x")).await;
    let _b = spawn(&network, "10.0.0.2", "b", &keys("y")).await;
    until("they meet", || a.snapshot().live_nodes().count() == 2).await;
    let app = router_with(a, Access::full());

    assert_eq!(listed(&app, "").await.len(), 1);
    assert_eq!(listed(&app, "&where=role=x").await, ["a 192.0.2.7:9000"]);
    assert_eq!(listed(&app, "&where=role=y").await, ["b 192.0.2.7:9000"]);
}
