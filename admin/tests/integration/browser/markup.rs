//! Whatever members write is shown as text, in every part of the page.

use axum::Json;
use axum::routing::get;
use serde_json::json;

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, at, certified, node, traffic, trust_route};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markup_in_names_values_events_and_certificates_is_shown_as_text() {
    let Some(browser) = Browser::start().await else { return };
    let large_value = format!("<u>start{}<u>end", "x".repeat(200));
    let mut own = certified(node("a", "10.0.0.1", "<u>role"), 9, &[("3F:2A", "CN=<u>ca")]);
    own["keys"]["<u>key"] = json!("x");
    own["keys"]["large"] = json!(large_value);
    let mut dead = node("<u>dead", "10.0.0.2", "x");
    dead["status"] = json!("dead");
    let event = json!({ "at": at(0), "level": "bad", "node_id": "a", "text": "<u>event" });
    let mut traffic = traffic(0, 0, json!({}));
    traffic["transfers"] = json!([{
        "owner": "<u>owner", "source": "<u>source", "received_bytes": 1, "total_bytes": 4,
        "idle_ms": 0, "stalled": false,
    }]);

    let routes = trust_route("<u>ca", &[("<u>ca", 1, 1)], &[]);
    let harness = Harness::open(routes.route("/v1/nodes/a", get(Json(own.clone())))).await;
    harness.begin(&[own, dead], json!([event]));
    harness.say(json!({ "type": "vitals", "silent": {}, "traffic": traffic }));
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("!document.getElementById('transfers').hidden").await;
    browser.until("document.getElementById('advice').textContent").await;
    browser.run::<()>("document.getElementById('node-a').click()").await;

    for (id, texts) in [
        ("verdict", &["<u>dead"][..]),
        ("missing", &["<u>dead"]),
        ("list", &["<u>dead", "<u>role", "<u>key"]),
        ("timeline", &["<u>event"]),
        ("arriving", &["<u>owner", "<u>source"]),
        ("advice", &["<u>ca"]),
        ("details", &["<u>role", "<u>key", "<u>ca", "<u>event", &large_value]),
    ] {
        let script = format!("return document.getElementById('{id}').textContent");
        let shown: String = browser.run(&script).await;
        assert!(texts.iter().all(|text| shown.contains(text)), "#{id}: {shown}");
    }
    assert_eq!(browser.run::<usize>("return document.querySelectorAll('u').length").await, 0);
    browser.end(&[]).await;
}
