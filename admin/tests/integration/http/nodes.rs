//! Routes that return members.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use chitchat::transport::memory::MemoryNetwork;
use chitchat_admin::__internal::MAX_KEY_LEN;
use chitchat_admin::api::{Node, Nodes, Status};
use chitchat_admin::{Access, router, router_with};
use chitchat_test_support::wait::soon;
use futures_util::TryStreamExt;
use tower::ServiceExt;

use crate::http::common::{ask, cluster, error, get, spawn};

fn ids(nodes: &Nodes) -> Vec<&str> {
    nodes.nodes.iter().map(|node| &*node.node_id).collect()
}

#[tokio::test(start_paused = true)]
async fn members_are_listed_with_their_status_health_and_addresses() {
    let [a, _b] = cluster().await;
    let app = router(a.clone());
    let nodes: Nodes = get(&app, "/v1/nodes").await;
    assert_eq!((&*nodes.cluster_id, &*nodes.self_node_id), ("test", "a"));
    assert_eq!(ids(&nodes), ["a", "b", "c"]);
    let [a, b, c] = &nodes.nodes[..] else { panic!("{nodes:?}") };
    assert_eq!([a.status, b.status, c.status], [Status::Alive, Status::Alive, Status::Dead]);
    assert_eq!(b.addrs, ["10.0.0.2:7280".parse().unwrap()]);
    assert!(a.health.is_none());
    let health = [b, c].map(|node| node.health.expect("it is a peer"));
    assert!(health[0].silence_ms <= health[0].tolerated_silence_ms, "{health:?}");
    assert!(health[1].silence_ms > health[1].tolerated_silence_ms, "{health:?}");
    for health in health {
        let (sent, received) = (health.bytes_sent, health.bytes_received);
        assert!(sent > 0 && received > 0, "{health:?}");
    }
    assert!(health[0].round_trip_ms.is_some(), "{health:?}");
    let alone: Node = get(&app, "/v1/nodes/c").await;
    assert_eq!(&alone, c);
    let own: Node = get(&app, "/v1/self").await;
    assert_eq!(&own, a);
    let (status, error) = error(&app, "GET", "/v1/nodes/d").await;
    assert!(status == StatusCode::NOT_FOUND && error.contains("\"d\""), "{error}");
}

#[tokio::test(start_paused = true)]
async fn filters_choose_by_status_and_keys() {
    let [a, _b] = cluster().await;
    let app = router_with(a, Access::full());
    for (query, expected) in [
        ("status=dead", vec!["c"]),
        ("status=alive&status=dead", vec!["a", "b", "c"]),
        ("where=role=indexer", vec!["a", "c"]),
        ("where=role%3Dindexer&status=alive", vec!["a"]),
        ("where=role=indexer&where=token=secret", vec!["a"]),
        ("where=zone=", vec![]),
    ] {
        let nodes: Nodes = get(&app, &format!("/v1/nodes?{query}")).await;
        assert_eq!(ids(&nodes), expected, "{query}");
    }
    for query in [
        "status=gone",
        "status=other",
        "where=role",
        "where=role=indexer&where=role=indexer",
        "stauts=dead",
        "prefix=a&prefix=b",
    ] {
        let (status, error) = error(&app, "GET", &format!("/v1/nodes?{query}")).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{query}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_values_of_selected_keys_are_shown() {
    let [a, _b] = cluster().await;
    let shown = |app: Router, query: &'static str| async move {
        let node: Node = get(&app, &format!("/v1/nodes/a{query}")).await;
        assert_eq!(node.key_count, 2);
        node.keys.into_keys().collect::<Vec<_>>()
    };
    let some = Access::default().show(["role", "zone"]);
    assert!(shown(router(a.clone()), "").await.is_empty());
    assert_eq!(shown(router_with(a.clone(), some.clone()), "").await, ["role"]);
    assert_eq!(shown(router_with(a.clone(), Access::full()), "").await, ["role", "token"]);
    assert_eq!(shown(router_with(a.clone(), Access::full()), "?prefix=t").await, ["token"]);
    // Otherwise, a filter would reveal hidden values.
    let app = router_with(a, some);
    let (status, error) = error(&app, "GET", "/v1/nodes?where=token=secret").await;
    assert!(status == StatusCode::FORBIDDEN && error.contains("hidden"), "{error}");
}

/// A client that does not read keeps one of the parts in memory.
#[tokio::test(start_paused = true)]
async fn a_large_cluster_is_listed_in_parts() {
    const NODES: usize = 201;
    let network = MemoryNetwork::new(1);
    let mut nodes = Vec::new();
    for n in 1..=NODES {
        nodes.push(spawn(&network, &format!("10.0.0.{n}"), &format!("node-{n}"), &[]).await);
    }
    let mut watcher = nodes[0].live_nodes_watcher();
    soon("they meet", watcher.wait_for(|seen| seen.len() == NODES)).await.expect("it runs");
    let request = Request::get("/v1/nodes").body(Body::empty()).expect("a request");
    let response = router(nodes[0].clone()).oneshot(request).await.expect("an answer");
    assert_eq!(response.headers()["content-type"], "application/json");
    let parts = response.into_body().into_data_stream().map_ok(|part| part.to_vec());
    let parts: Vec<Vec<u8>> = parts.try_collect().await.expect("it is whole");
    assert!(parts.len() > 2 && parts.iter().all(|part| part.len() < 100_000));
    let listed: Nodes = serde_json::from_slice(&parts.concat()).expect("JSON");
    let mut expected: Vec<String> = (1..=NODES).map(|n| format!("node-{n}")).collect();
    expected.sort();
    assert_eq!(ids(&listed), expected);
}

#[tokio::test(start_paused = true)]
async fn a_state_of_many_parts_has_the_same_json_as_its_type() {
    let [node, _peer] = cluster().await;
    let keys = (0..3_000).map(|key| (format!("{}/\"{key}", key % 3), "}}\n\\é".repeat(key % 20)));
    node.set_many(keys).expect("they are set");
    let app = router_with(node.clone(), Access::full());
    let snapshot = node.snapshot();
    for prefix in ["", "1/", "none"] {
        let (_, text) = ask(&app, "GET", &format!("/v1/self?prefix={prefix}"), "").await;
        let own: Node = serde_json::from_str(&text).expect("JSON");
        assert_eq!(serde_json::to_string(&own).expect("JSON"), text);
        let all = snapshot.self_state().expect("a state").key_values();
        let listed = own.keys.iter().map(|(key, value)| (&**key, &**value));
        assert!(listed.eq(all.filter(|(key, _)| key.starts_with(prefix))), "{prefix}");
        let all: Nodes = get(&app, &format!("/v1/nodes?prefix={prefix}")).await;
        assert_eq!(all.nodes[0].keys, own.keys);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_can_ask_for_one_key_without_those_that_begin_with_it() {
    let [a, _b] = cluster().await;
    a.set_many([("role/1", "x"), ("roles", "y")]).expect("set");
    let app = router_with(a, Access::full());

    for (key, expected) in [("role", &["role"][..]), ("rol", &[])] {
        let request = Request::get(format!("/v1/self?prefix={key}")).header(MAX_KEY_LEN, key.len());
        let response = app.clone().oneshot(request.body(Body::empty()).expect("a request")).await;
        let body = to_bytes(response.expect("a response").into_body(), usize::MAX).await;
        let node: Node = serde_json::from_slice(&body.expect("a body")).expect("a node");
        assert_eq!(Vec::from_iter(node.keys.keys()), expected);
    }
}
