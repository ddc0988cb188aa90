//! Routes that change state.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::RETRY_AFTER;
use axum::http::{Request, StatusCode};
use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfig, ChitchatHandle, Limits, NodeStatus};
use chitchat_admin::api::{KeysChanged, Left, WriteResult};
use chitchat_admin::{control_router, router};
use serde_json::json;
use tower::ServiceExt as _;

use crate::http::common::{ask, cluster, error, spawn};

#[tokio::test(start_paused = true)]
async fn own_keys_are_set_deleted_and_given_a_time_to_live() {
    let [a, _b] = cluster().await;
    let app = control_router(a.clone());
    let change = async |method, uri: &str, value| {
        let (status, body) = ask(&app, method, uri, value).await;
        assert_eq!(status, StatusCode::OK, "{body}");
        serde_json::from_str::<WriteResult>(&body).expect("JSON").version.is_some()
    };
    assert!(change("PUT", "/v1/keys/shard/4%202", "<ready>").await);
    assert_eq!(a.get("shard/4 2").as_deref(), Some("<ready>"));
    assert!(!change("PUT", "/v1/keys/shard/4%202", "<ready>").await, "it has this value");
    assert!(change("PUT", "/v1/keys/lease?ttl=30s", "mine").await);
    assert!(change("DELETE", "/v1/keys/shard/4%202?ttl=1m", "").await);
    tokio::time::sleep(Duration::from_secs(45)).await;
    assert_eq!([a.get("lease"), a.get("shard/4 2")], [None, Some("<ready>".into())]);
    assert!(change("DELETE", "/v1/keys/shard/4%202", "").await);
    assert_eq!(a.get("shard/4 2"), None);
    assert!(!change("DELETE", "/v1/keys/shard/4%202", "").await, "it is gone");
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_rejected_says_why() {
    let [a, _b] = cluster().await;
    let app = control_router(a.clone());
    for (method, uri, expected, part) in [
        ("PUT", "/v1/keys/k?ttl=soon", StatusCode::BAD_REQUEST, "ttl=30s"),
        ("PUT", "/v1/keys/k?ttl=0s", StatusCode::BAD_REQUEST, "zero"),
        ("PUT", "/v1/keys/%00k", StatusCode::BAD_REQUEST, "reserved"),
        ("DELETE", "/v1/keys/none?ttl=1s", StatusCode::NOT_FOUND, "not set"),
    ] {
        let (status, error) = error(&app, method, uri).await;
        assert!(status == expected && error.contains(part), "{method} {uri}: {status} {error}");
    }
    a.shutdown().await.expect("it stops");
    let (status, error) = error(&app, "PUT", "/v1/keys/k").await;
    assert!(status == StatusCode::SERVICE_UNAVAILABLE && error.contains("shut down"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_for_good_on_request() {
    let [a, b] = cluster().await;
    let (status, body) = ask(&control_router(a.clone()), "POST", "/v1/leave", "").await;
    assert_eq!(status, StatusCode::OK, "{body}");
    let left: Left = serde_json::from_str(&body).expect("JSON");
    assert_eq!((left.confirmed, left.needed), (1, 1));
    let seen = b.snapshot();
    assert_eq!(seen.node("a").map(|a| a.status()), Some(NodeStatus::Left));
}

#[tokio::test(start_paused = true)]
async fn a_change_during_a_leave_gets_a_status_that_clients_retry() {
    let [a, _b] = cluster().await;
    let app = control_router(a.clone());
    a.leave().await.expect("it leaves");

    for (method, uri, body) in [
        ("PUT", "/v1/keys/k", "v"),
        ("PUT", "/v1/keys/k?ttl=1m", "v"),
        ("DELETE", "/v1/keys/role", ""),
        ("DELETE", "/v1/keys/role?ttl=1m", ""),
        ("POST", "/v1/keys", r#"{"set": {"k": "v"}}"#),
        ("POST", "/v1/broadcasts/news", "v"),
        ("POST", "/v1/forget/c", ""),
    ] {
        let (status, error) = ask(&app, method, uri, body).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{method} {uri}: {error}");
    }
}

/// Returns a node that is limited to ten keys, and one that is limited to 8,000 bytes.
async fn nodes_with_little_room() -> [ChitchatHandle; 2] {
    let mut few_keys = Limits::default();
    few_keys.max_keys_per_node = 10;
    let mut few_bytes = Limits::default();
    few_bytes.max_bytes_per_node = 8_000;
    few_bytes.max_value_len = 10_000;

    [node_with(few_keys).await, node_with(few_bytes).await]
}

async fn node_with(limits: Limits) -> ChitchatHandle {
    let builder = ChitchatConfig::builder("test", "a").listen(["10.0.0.1:7280"]).tokio_clock();
    let builder = builder.marked_for_deletion_grace_period(Duration::from_mins(1));
    let config = builder.limits(limits).build().expect("a configuration");
    chitchat::spawn(config, MemoryNetwork::new(1).transport()).await.expect("the node starts")
}

/// Returns the body of a request that sets `count` keys to values of `len` bytes.
fn batch_of(count: usize, len: usize) -> String {
    let entries = (0..count).map(|key| (format!("batch/{key}"), "x".repeat(len)));
    json!({ "set": entries.collect::<BTreeMap<_, _>>() }).to_string()
}

#[tokio::test(start_paused = true)]
async fn a_write_that_exceeds_a_limit_by_itself_is_not_to_be_retried() {
    let [few_keys, few_bytes] = nodes_with_little_room().await.map(control_router);

    for (app, method, uri, body) in [
        // The protocol's own entries count too.
        (&few_keys, "POST", "/v1/keys", batch_of(10, 1)),
        (&few_bytes, "PUT", "/v1/keys/key", "x".repeat(7_900)),
        // So does the overhead of each entry.
        (&few_bytes, "POST", "/v1/keys", batch_of(200, 1)),
        (&few_bytes, "POST", "/v1/keys", batch_of(8, 1_000)),
    ] {
        let (status, error) = ask(app, method, uri, &body).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{method} {uri}: {error}");
        assert!(error.contains("even without any other key"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_to_a_full_state_can_be_retried_until_keys_expire() {
    let value = "x".repeat(1_000);

    for node in nodes_with_little_room().await {
        for key in 0.. {
            if node.set_with_ttl(key.to_string(), &value, Duration::from_secs(1)).is_err() {
                break;
            }
        }
        let app = control_router(node);

        let batch = batch_of(2, 1_000);
        let writes = [("PUT", "/v1/keys/key", &value), ("POST", "/v1/keys", &batch)];
        for (method, uri, body) in writes {
            let (status, error) = ask(&app, method, uri, body).await;
            assert_eq!(status, StatusCode::INSUFFICIENT_STORAGE, "{method}: {error}");
        }

        tokio::time::sleep(Duration::from_mins(2)).await;
        for (method, uri, body) in writes {
            assert_eq!(ask(&app, method, uri, body).await.0, StatusCode::OK, "{method}");
        }
    }
}

/// Returns how full the node's state is, by whichever limit is closer.
async fn usage_of(node: &ChitchatHandle) -> f64 {
    let (_, metrics) = ask(&router(node.clone()), "GET", "/metrics", "").await;
    let lines = metrics.lines().filter(|line| line.starts_with("chitchat_state_usage_ratio{"));
    let values = lines.map(|line| line.rsplit(' ').next()?.parse().ok());
    values.map(|value| value.expect("a number")).reduce(f64::max).expect("a gauge")
}

#[tokio::test(start_paused = true)]
async fn a_full_state_shows_in_a_gauge_and_its_error_gives_the_share_of_tombstones() {
    // Lower limits would allow no broadcasts.
    let mut few_keys = Limits::default();
    few_keys.max_keys_per_node = 1_000;
    let mut few_bytes = Limits::default();
    few_bytes.max_bytes_per_node = 320_000;
    few_bytes.max_value_len = 10_000;

    for (limits, limit) in [(few_keys, "max_keys_per_node"), (few_bytes, "max_bytes_per_node")] {
        let node = node_with(limits).await;
        let app = control_router(node.clone());
        let explain = async |method, uri| {
            let (status, error) = error(&app, method, uri).await;
            assert_eq!(status, StatusCode::INSUFFICIENT_STORAGE, "{error}");
            assert!(error.contains(limit), "{error}");
            assert!(error.contains("`marked_for_deletion_grace_period` (60"), "{error}");

            let (start, _) = error.split_once(" %").expect("a share");
            let share = start.rsplit(' ').next().and_then(|share| share.parse::<u32>().ok());
            (share.expect("a number"), error.contains("shorten"))
        };

        for key in 0.. {
            if node.set_with_ttl(key.to_string(), "", Duration::from_secs(1)).is_err() {
                break;
            }
        }
        assert_eq!(explain("PUT", "/v1/keys/another").await, (0, false));

        tokio::time::sleep(Duration::from_secs(2)).await;
        for (method, uri) in [("PUT", "/v1/keys/another"), ("POST", "/v1/broadcasts/news")] {
            let (share, blames_tombstones) = explain(method, uri).await;
            assert!((98..100).contains(&share) && blames_tombstones, "{uri}: {share}");
        }
        assert!(usage_of(&node).await > 0.99);

        tokio::time::sleep(Duration::from_mins(2)).await;
        assert!(usage_of(&node).await < 0.01);
    }
}

#[tokio::test(start_paused = true)]
async fn only_statuses_that_ask_for_a_retry_say_when() {
    let [node, _] = nodes_with_little_room().await;
    let app = router(node.clone()).merge(control_router(node.clone()));
    let send = async |method, uri| {
        let request = Request::builder().method(method).uri(uri).body(Body::empty());
        let response = app.clone().oneshot(request.expect("a request")).await.expect("a response");
        (response.status().as_u16(), response.headers().contains_key(RETRY_AFTER))
    };

    // These limits never allow a broadcast.
    assert_eq!(send("POST", "/v1/broadcasts/news").await, (400, false));
    assert_eq!(send("PUT", "/v1/keys/k?ttl=soon").await, (400, false));

    node.leave().await.expect("it leaves");
    assert_eq!(send("PUT", "/v1/keys/k").await, (503, true));
    assert_eq!(send("GET", "/ready").await, (503, false));
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_without_room_fits_when_the_response_says_and_no_sooner() {
    let node = spawn(&MemoryNetwork::new(1), "10.0.0.1", "a", &[]).await;
    let app = control_router(node.clone());
    let send = async || {
        let request = Request::post("/v1/broadcasts/news").body(Body::empty());
        app.clone().oneshot(request.expect("a request")).await.expect("a response")
    };
    while node.broadcast("news", "", Duration::from_mins(10)).is_ok() {}

    for (pause_ms, retry_after) in [(100_500, "500"), (499_000, "1")] {
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        let response = send().await;
        assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(response.headers()[RETRY_AFTER], retry_after);
    }

    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(send().await.status(), StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_forgotten_on_request_and_no_other() {
    let [a, _b] = cluster().await;
    let app = control_router(a.clone());
    for (node_id, expected, part) in [
        ("b", StatusCode::CONFLICT, "is alive"),
        ("a", StatusCode::CONFLICT, "itself"),
        ("c%20d", StatusCode::NOT_FOUND, "\"c d\""),
    ] {
        let (status, error) = error(&app, "POST", &format!("/v1/forget/{node_id}")).await;
        assert!(status == expected && error.contains(part), "{node_id}: {status} {error}");
    }
    let (status, body) = ask(&app, "POST", "/v1/forget/c", "").await;
    assert_eq!((status, &*body), (StatusCode::OK, r#"{"node_id":"c"}"#));
    assert!(a.snapshot().node("c").is_none());
}

#[tokio::test(start_paused = true)]
async fn several_keys_change_together_or_not_at_all() {
    let [a, _b] = cluster().await;
    let app = control_router(a.clone());
    let many: Vec<String> = (0..1_001).map(|number| number.to_string()).collect();
    for (body, part) in [
        (r#"{"set": {"zone": "a", "\u0000": "b"}, "delete": ["role"]}"#, "reserved"),
        (r#"{"set": {"role": "a"}, "delete": ["role"]}"#, "both"),
        (r#"{"set": {"zone": "a", "": "b"}}"#, "empty"),
        (r#"{"delete": ["role", ""]}"#, "empty"),
        (r#"{"zone": "a"}"#, "unknown field"),
        (r#"[{"zone": "a"}]"#, "object"),
        (&serde_json::json!({ "delete": many }).to_string(), "at most 1000"),
    ] {
        let (status, error) = ask(&app, "POST", "/v1/keys", body).await;
        assert!(status == StatusCode::BAD_REQUEST && error.contains(part), "{error}");
        assert_eq!([a.get("zone"), a.get("role")], [None, Some("indexer".into())]);
    }
    assert_eq!(ask(&app, "POST", "/v1/keys?ttl=0", "{}").await.0, StatusCode::BAD_REQUEST);
    let body = r#"{"set": {"zone": "a", "tier": "b"}, "delete": ["role"]}"#;
    let (_, written) = ask(&app, "POST", "/v1/keys?ttl=30s", body).await;
    assert_eq!(serde_json::from_str::<KeysChanged>(&written).expect("JSON").changed, 3);
    assert_eq!([a.get("zone"), a.get("role")], [Some("a".into()), None]);
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert_eq!(a.get("tier"), None);
}

#[tokio::test(start_paused = true)]
async fn null_counts_as_an_empty_part_of_a_batch() {
    let [a, _b] = cluster().await;
    let app = control_router(a.clone());

    for body in
        [r#"{"set": {"zone": "a"}, "delete": null}"#, r#"{"set": null, "delete": ["role"]}"#]
    {
        assert_eq!(ask(&app, "POST", "/v1/keys", body).await.0, StatusCode::OK, "{body}");
    }

    assert_eq!([a.get("zone"), a.get("role")], [Some("a".into()), None]);
}
