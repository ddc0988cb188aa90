//! The headline reports the same health status as `/v1/condition`.

use axum::routing::get;
use axum::{Json, Router};
use serde_json::json;

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, node};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_warning_or_an_unreadable_condition_is_the_headline_although_all_are_alive() {
    let Some(browser) = Browser::start().await else { return };
    let problem = json!({
        "kind": "storage", "level": "warning", "reason": "the disk is slow", "remedy": "replace it",
    });
    let warning = json!({ "ready": true, "caught_up": true, "problems": [problem] });

    for (condition, verdict) in
        [(warning, "The disk is slow"), (json!({}), "The health of a is unknown")]
    {
        let routes = Router::new().route("/v1/condition", get(Json(condition)));
        let harness = Harness::open(routes).await;
        harness.begin(&[node("a", "10.0.0.1", "x"), node("b", "10.0.0.2", "x")], json!([]));

        browser.open(&format!("http://{}/", harness.addr)).await;
        browser.until("document.getElementById('link').textContent === 'live'").await;
        assert_eq!(browser.text("#verdict").await, verdict);

        // The harness closes its stream when it is dropped, and cannot serve a second one.
        browser.open("about:blank").await;
    }
    browser.end(&[]).await;
}
