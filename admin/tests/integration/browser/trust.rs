//! CAs and certificates on the page.

use axum::routing::get;
use axum::{Json, Router};
use chitchat_admin::api::Trust;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, certified, node, traffic, trust_summary};

fn summary(trusting_new: usize, level: &str, advice: &str) -> Trust {
    let cas = [("<b>old", 50, 50), ("new", trusting_new, 0)];
    trust_summary(level, advice, &cas, &["node-07", "node-08", "node-09"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_follows_a_rotation_and_says_which_certificates_expire_first() {
    let Some(browser) = Browser::start().await else { return };
    let (current, served) = watch::channel(Some(summary(45, "warning", "do not drop <b>old")));
    let trust = get(async move || Json(served.borrow().clone()));
    let harness = Harness::open(Router::new().route("/v1/trust", trust)).await;
    let tick = || {
        harness.say(json!({ "type": "vitals", "silent": {}, "traffic": traffic(0, 0, json!({})) }));
    };
    let member = |number: usize, days| {
        certified(node(&format!("node-{number:02}"), "10.0.0.1", "x"), days, &[("3F", "CN=old")])
    };
    let nodes: Vec<Value> = (0..50).map(|n| member(n, if n == 12 { 3 } else { 90 })).collect();
    harness.begin(&nodes, json!([]));
    tick();

    browser.open(&format!("http://{}/", harness.addr)).await;
    browser
        .until("document.querySelector('#advice.warning')?.innerText === 'do not drop <b>old'")
        .await;
    let cas = browser.text("#cas").await;
    assert!(cas.contains("<b>old: trusted by 50 of 50, has issued 50 of"), "{cas}");
    assert!(cas.contains("not trusted by node-07, node-08, node-09 and 2 more"), "{cas}");
    assert_eq!(browser.text("#expiring li:first-child").await, "node-12 expires in 3 days");
    assert_eq!(browser.text("#certificate").await, "its certificate expires in 90 days");
    assert_eq!(browser.text("#absent").await, "");

    let mut finished = summary(50, "good", "all trust both");
    finished.absent_nodes = (50..62).map(|number| format!("node-{number}")).collect();
    current.send_replace(Some(finished.clone()));
    tick();
    browser.until("document.querySelector('#advice.good')?.innerText === 'all trust both'").await;
    assert_eq!(browser.text("#absent").await, "");

    let mut finished = json!(finished);
    finished["nodes_to_update"] = finished["absent_nodes"].clone();
    current.send_replace(serde_json::from_value(finished).expect("a summary"));
    tick();
    browser.until("document.querySelector('#absent li')").await;
    let absent = browser.text("#absent").await;
    assert!(absent.contains("return: node-50, node-51") && absent.ends_with("2 more"), "{absent}");

    let mut limited = json!(summary(50, "good", "the CA expires"));
    let not_after = &nodes[0]["certificate"]["not_after"];
    limited["expiring_cas"] = json!([{ "name": "<b>old", "not_after": not_after, "issuer": "3F" }]);
    current.send_replace(serde_json::from_value(limited).expect("a summary"));
    tick();
    browser.until("document.querySelector('#advice').innerText === 'the CA expires'").await;
    let expected = "its CA <b>old expires in 90 days";
    assert_eq!(browser.text("#certificate").await, expected);
    assert_eq!(browser.text("#expiring li:first-child").await, "node-12 expires in 3 days");
    assert!(browser.text("#expiring li:nth-child(2)").await.ends_with(expected));

    current.send_replace(None);
    tick();
    browser.until("!document.querySelector('#advice').innerText").await;
    assert_eq!(browser.text("#certificate").await, "its certificate or CA expires in 90 days");
    browser.end(&[]).await;
}
