//! The page must not look healthy if its requests fail while the stream still works.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use chitchat_test_support::size::skips_in_quick_run;
use serde_json::json;
use tokio::sync::watch;

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, node, traffic};

const UNKNOWN: &str = "The health of a is unknown";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_headline_is_a_warning_while_the_condition_cannot_be_read() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = Browser::start().await else { return };
    let healthy = (StatusCode::OK, r#"{ "ready": true, "caught_up": true, "problems": [] }"#);
    let http_error = (StatusCode::BAD_GATEWAY, "");
    let (response, current) = watch::channel(http_error);
    let condition = get(async move || *current.borrow());
    let harness = Harness::open(Router::new().route("/v1/condition", condition)).await;
    harness.begin(&[node("a", "10.0.0.1", "x"), node("b", "10.0.0.2", "x")], json!([]));
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("document.getElementById('link').textContent === 'live'").await;
    assert_eq!(browser.text("#verdict").await, UNKNOWN);
    assert!(browser.text("#headline.warning #problems").await.contains("HTTP 502"));

    // A request that times out on a busy machine has to be repeated, as it is with a real server.
    let ticks = async {
        loop {
            harness.say(
                json!({ "type": "vitals", "silent": {}, "traffic": traffic(0, 0, json!({})) }),
            );
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        }
    };
    let later_failures = async {
        for failure in [http_error, (StatusCode::OK, "<h1>Log in</h1>"), (StatusCode::OK, "{}")] {
            response.send_replace(healthy);
            browser.until_verdict("All 2 nodes are alive").await;
            response.send_replace(failure);
            browser.until_verdict(UNKNOWN).await;
        }
    };
    tokio::select! {
        () = ticks => {}
        () = later_failures => {}
    }
    browser.end(&["502 (Bad Gateway)"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn details_that_cannot_be_refreshed_are_marked_as_outdated() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = Browser::start().await else { return };
    let harness =
        Harness::open(Router::new().route("/v1/nodes/a", get(StatusCode::BAD_GATEWAY))).await;
    harness.begin(&[node("a", "10.0.0.1", "x")], json!([]));
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("document.getElementById('node-a')").await;
    browser.click("#node-a").await;
    browser.until("/outdated.*HTTP 502/.test(document.getElementById('details').innerText)").await;
    browser.end(&["502 (Bad Gateway)"]).await;
}
