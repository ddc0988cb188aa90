//! Keys that clients such as `chitchat hold` keep renewing.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use chitchat::ChitchatHandle;
use chitchat::transport::memory::MemoryNetwork;
use chitchat_admin::__internal::{HELD_FOR, HOLDER, INTENT, Intent};
use chitchat_admin::control_router;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tower::ServiceExt as _;

use crate::http::common::{ask, spawn};

const SECOND: Duration = Duration::from_secs(1);
/// A third of the time to live.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);

/// A holder of the key `web`.
struct Holder {
    number: u64,
    value: &'static str,
    since: Instant,
    ttl: &'static str,
    intent: Intent,
}

impl Holder {
    fn new(number: u64, value: &'static str) -> Holder {
        Holder { number, value, since: Instant::now(), ttl: "9s", intent: Intent::Acquire }
    }

    fn with(&self, intent: Intent) -> Holder {
        Holder { intent, ..*self }
    }

    /// Returns whether another holder's value takes precedence.
    async fn renew(&self, app: &Router) -> bool {
        self.send(app, "PUT", &format!("/v1/keys/web?ttl={}", self.ttl)).await["held"] == true
    }

    async fn release(&self, app: &Router) {
        self.send(app, "DELETE", "/v1/keys/web").await;
    }

    async fn send(&self, app: &Router, method: &str, uri: &str) -> Value {
        let request = Request::builder().method(method).uri(uri).header(HOLDER, self.number);
        let request = request.header(HELD_FOR, self.since.elapsed().as_millis() as u64);
        let request = request.header(INTENT, self.intent as u64);
        let request = request.body(Body::from(self.value)).expect("a request");

        let response = app.clone().oneshot(request).await.expect("a response");
        assert!(response.status().is_success(), "{response:?}");
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
        serde_json::from_slice(&body).expect("JSON")
    }
}

async fn start() -> (ChitchatHandle, Router) {
    let node = spawn(&MemoryNetwork::new(1), "10.0.0.1", "a", &[]).await;
    (node.clone(), control_router(node))
}

/// Starts holders a second apart. Their numbers descend, so that they do not reveal the order.
async fn holders<const N: usize>(app: &Router, values: [&'static str; N]) -> [Holder; N] {
    let mut holders = Vec::new();
    for (number, value) in (0..N as u64).rev().zip(values) {
        sleep(SECOND).await;
        let holder = Holder::new(number, value);
        assert!(!holder.renew(app).await, "the newest holder takes precedence");
        holders.push(holder);
    }
    holders.try_into().ok().expect("one for each value")
}

#[tokio::test(start_paused = true)]
async fn the_newest_holders_value_stays_and_the_others_are_told() {
    let (node, app) = start().await;
    let [old, middle, new] = holders(&app, ["old", "middle", "new"]).await;

    for _ in 0..10 {
        for (holder, is_superseded) in [(&new, false), (&middle, true), (&old, true)] {
            sleep(SECOND).await;
            assert_eq!(holder.renew(&app).await, is_superseded);
            assert_eq!(node.get("web").as_deref(), Some("new"));
        }
    }

    new.release(&app).await;
    assert_eq!(node.get("web").as_deref(), Some("middle"));
    assert!(!middle.renew(&app).await && old.renew(&app).await);
}

#[tokio::test(start_paused = true)]
async fn holders_of_the_same_value_do_not_conflict() {
    let (_node, app) = start().await;
    let [old, _new] = holders(&app, ["up", "up"]).await;

    assert!(!old.renew(&app).await);
}

#[tokio::test(start_paused = true)]
async fn an_older_holder_takes_over_from_a_killed_one_before_the_key_expires() {
    for (ttl, killed_value) in [("9s", "new"), ("1h", "new"), ("1h", "old")] {
        let (node, app) = start().await;
        let old = Holder { ttl, ..Holder::new(1, "old") };
        old.renew(&app).await;
        sleep(SECOND).await;
        Holder { ttl: "5s", ..Holder::new(2, killed_value) }.renew(&app).await;

        sleep(SECOND / 20).await;
        for tenths in 0..70 {
            let expected = if tenths < 30 { killed_value } else { "old" };
            assert_eq!(node.get("web").as_deref(), Some(expected), "{ttl}, after {tenths}");
            // The agent has to hand the key over without waiting for the next of these.
            if tenths % 20 == 0 {
                old.with(Intent::Confirm).renew(&app).await;
            }
            sleep(SECOND / 10).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_key_expires_if_all_its_holders_are_killed() {
    let (node, app) = start().await;
    holders(&app, ["old", "new"]).await;

    sleep(10 * SECOND).await;

    assert_eq!(node.get("web"), None);
}

#[tokio::test(start_paused = true)]
async fn the_order_of_holders_survives_a_restart_of_the_node() {
    let (_node, app) = start().await;
    let [old, new] = holders(&app, ["old", "new"]).await;

    let (node, app) = start().await;
    new.renew(&app).await;
    sleep(SECOND).await;

    assert!(old.renew(&app).await);
    assert_eq!(node.get("web").as_deref(), Some("new"));
}

#[tokio::test(start_paused = true)]
async fn other_changes_of_a_held_key_are_refused_until_the_renewals_stop() {
    for (method, uri, body) in [
        ("PUT", "/v1/keys/web", "x"),
        ("PUT", "/v1/keys/web?ttl=1m", "x"),
        ("DELETE", "/v1/keys/web?ttl=1m", ""),
        ("DELETE", "/v1/keys/web", ""),
        ("POST", "/v1/keys", r#"{"set": {"web": "x", "zone": "a"}}"#),
        ("POST", "/v1/keys", r#"{"set": {"zone": "a"}, "delete": ["web"]}"#),
    ] {
        let (node, app) = start().await;
        holders(&app, ["up"]).await;
        let version = || node.snapshot().self_state().expect("a state").max_version();
        let before = version();

        let (status, error) = ask(&app, method, uri, body).await;
        assert_eq!((status, version()), (StatusCode::CONFLICT, before), "{method} {uri}: {error}");
        assert!(error.contains(r#"the key \"web\" is held"#), "{error}");
        assert_eq!(ask(&app, "PUT", "/v1/keys/we", "x").await.0, StatusCode::OK);

        sleep(2 * RENEWAL_INTERVAL).await;
        assert_eq!(ask(&app, method, uri, body).await.0, StatusCode::OK, "{method} {uri}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_says_when_the_key_of_a_killed_holder_is_free() {
    let (_node, app) = start().await;
    Holder { ttl: "100s", ..Holder::new(1, "up") }.renew(&app).await;
    sleep(SECOND + SECOND / 2).await;

    let (_, error) = ask(&app, "DELETE", "/v1/keys/web", "").await;
    assert!(error.contains("if it was killed, try again in 3s"), "{error}");

    sleep(3 * SECOND).await;
    assert_eq!(ask(&app, "DELETE", "/v1/keys/web", "").await.0, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn the_value_of_a_killed_holder_does_not_return_after_the_key_was_changed() {
    for (method, uri, body) in [
        ("DELETE", "/v1/keys/web", ""),
        ("PUT", "/v1/keys/web", "x"),
        ("POST", "/v1/keys", r#"{"delete": ["web"]}"#),
    ] {
        let (node, app) = start().await;
        Holder { ttl: "100s", ..Holder::new(1, "killed") }.renew(&app).await;
        sleep(61 * SECOND).await;
        assert_eq!(ask(&app, method, uri, body).await.0, StatusCode::OK);

        let [next] = holders(&app, ["next"]).await;
        next.release(&app).await;

        assert_eq!(node.get("web"), None, "{method} {uri}");
    }
}

#[tokio::test(start_paused = true)]
async fn confirmations_keep_a_key_held_without_writing_it() {
    let (node, app) = start().await;
    let holder = Holder { ttl: "1h", ..Holder::new(1, "up") };
    holder.renew(&app).await;
    let version = || node.snapshot().self_state().expect("a state").max_version();
    let before = version();

    for _ in 0..60 {
        sleep(SECOND).await;
        assert_eq!(ask(&app, "DELETE", "/v1/keys/web", "").await.0, StatusCode::CONFLICT);
        holder.with(Intent::Confirm).renew(&app).await;
    }
    assert_eq!(version(), before);

    sleep(5 * SECOND).await;
    assert_eq!(ask(&app, "DELETE", "/v1/keys/web", "").await.0, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_has_stalled_undoes_no_change() {
    for (method, uri, body, expected) in [
        ("PUT", "/v1/keys/web", "down", Some("down")),
        ("PUT", "/v1/keys/web", "up", Some("up")),
        ("DELETE", "/v1/keys/web", "", None),
        ("DELETE", "/v1/keys/web?ttl=1s", "", None),
        ("POST", "/v1/keys", r#"{"delete": ["web"]}"#, None),
    ] {
        let (node, app) = start().await;
        let [holder] = holders(&app, ["up"]).await;
        sleep(5 * SECOND).await;
        assert_eq!(ask(&app, method, uri, body).await.0, StatusCode::OK);
        sleep(60 * SECOND).await;

        for intent in [Intent::Confirm, Intent::Renew] {
            assert!(holder.with(intent).renew(&app).await, "{method} {uri}: {intent:?}");
        }
        holder.release(&app).await;

        assert_eq!(node.get("web").as_deref(), expected, "{method} {uri}");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_a_holder_yields_to_a_change_until_that_is_deleted() {
    let (node, app) = start().await;
    let holder = Holder::new(1, "up");
    ask(&app, "PUT", "/v1/keys/web", "down").await;

    for intent in [Intent::Confirm, Intent::Renew] {
        assert!(holder.with(intent).renew(&app).await);
        assert_eq!(node.get("web").as_deref(), Some("down"));
    }

    ask(&app, "DELETE", "/v1/keys/web", "").await;
    assert!(!holder.with(Intent::Confirm).renew(&app).await);
    assert_eq!(node.get("web").as_deref(), Some("up"));
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_a_holder_replaces_a_configured_value() {
    for intent in [Intent::Confirm, Intent::Renew] {
        let node = spawn(&MemoryNetwork::new(1), "10.0.0.1", "a", &[]).await;
        node.set("web", "initial").expect("it is set");
        let app = control_router(node.clone());

        Holder::new(1, "up").with(intent).renew(&app).await;

        assert_eq!(node.get("web").as_deref(), Some("up"));
    }
}
