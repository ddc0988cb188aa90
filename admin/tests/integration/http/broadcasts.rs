//! Sending and following broadcasts.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use chitchat_admin::api::{Broadcast, BroadcastSent};
use chitchat_admin::{Access, control_router, router, router_with};
use chitchat_test_support::wait::soon;
use futures_util::StreamExt;
use tower::ServiceExt;

use crate::http::common::{ask, cluster, error};

#[tokio::test(start_paused = true)]
async fn a_broadcast_reaches_a_client_of_another_node_in_both_forms() {
    let [a, b] = cluster().await;
    let (status, sent) =
        ask(&control_router(a.clone()), "POST", "/v1/broadcasts/a/b?ttl=5m", "x\ny").await;
    assert_eq!(status, StatusCode::OK, "{sent}");
    let sent: BroadcastSent = serde_json::from_str(&sent).expect("JSON");
    let app = router_with(b, Access::full());
    for (accept, prefix) in [("application/json", ""), ("text/event-stream", "data: ")] {
        let request = Request::get("/v1/broadcasts/a%2Fb").header("accept", accept);
        let response = app.clone().oneshot(request.body(Body::empty()).expect("a request")).await;
        let mut body = response.expect("a response").into_body().into_data_stream();
        let line = soon("the next item", body.next()).await.expect("an event").expect("bytes");
        let json = line.strip_prefix(prefix.as_bytes()).expect("the prefix");
        let Broadcast { topic, text, node_id, id, relay, time_left_ms, .. } =
            serde_json::from_slice(json).expect("JSON");
        assert_eq!([topic, text, node_id, id], ["a/b", "x\ny", "a", &sent.id]);
        assert_eq!(relay, None);
        assert!((290_000..=300_000).contains(&time_left_ms), "{time_left_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_hides_keys_neither_shows_nor_sends_broadcasts() {
    let [a, _b] = cluster().await;
    let app = router(a);
    let (status, _) = soon("a rejection", error(&app, "GET", "/v1/broadcasts/t")).await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    assert_eq!(ask(&app, "POST", "/v1/broadcasts/t", "").await.0, StatusCode::METHOD_NOT_ALLOWED);
}

#[tokio::test(start_paused = true)]
async fn a_rejection_names_the_limit() {
    let [a, _b] = cluster().await;
    let app = control_router(a);
    for (path, text, limit) in [
        ("t".repeat(256), String::new(), "limit is 255"),
        ("t".to_owned(), "x".repeat(32_769), "limit is 32768"),
        ("t?ttl=2h".to_owned(), String::new(), "limit is 3600s"),
    ] {
        let (status, body) = ask(&app, "POST", &format!("/v1/broadcasts/{path}"), &text).await;
        assert_eq!(status, StatusCode::BAD_REQUEST);
        assert!(body.contains(limit), "{body}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_can_ask_for_new_broadcasts_only() {
    let [a, _b] = cluster().await;
    let ttl = std::time::Duration::from_mins(1);
    a.broadcast("t", "old", ttl).expect("sent");
    let request = Request::get("/v1/broadcasts/t?new=true").body(Body::empty()).expect("a request");
    let response = router_with(a.clone(), Access::full()).oneshot(request).await;
    a.broadcast("t", "new", ttl).expect("sent");
    tokio::time::sleep(ttl / 2).await;
    let mut body = response.expect("a response").into_body().into_data_stream();
    let line = soon("the next item", body.next()).await.expect("an event").expect("bytes");
    let Broadcast { text, age_ms, late, missed, .. } = serde_json::from_slice(&line).expect("JSON");
    assert_eq!((&*text, age_ms, late, missed), ("new", 30_000, false, 0));
}
