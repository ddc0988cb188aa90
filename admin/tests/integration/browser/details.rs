//! The details of a node stay true when the connection is lost, and when it returns.

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::json;
use tokio::sync::watch;

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, at, node, traffic};
use crate::browser::process::{ERRORS_OF_A_KILL, Process};
use crate::browser::webdriver::ENTER;

/// In one browser, because each is expensive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_details_stay_true_without_a_connection_and_after_it() {
    let Some(browser) = Browser::start().await else { return };
    a_node_that_is_gone_after_a_reconnect_is_removed(&browser).await;
    a_node_that_is_only_missing_for_now_is_not_removed(&browser).await;
    deleted_keys_do_not_count_as_hidden(&browser).await;
    browser.end(&[&ERRORS_OF_A_KILL[..], &["502 (Bad Gateway)", "/v1/watch"]].concat()).await;
}

async fn a_node_that_is_gone_after_a_reconnect_is_removed(browser: &Browser) {
    let a = Process::first("a");
    let b = Process::start("b", a.addr);
    let (addr, page) = (a.addr, a.page);
    browser.open(&format!("http://{page}/")).await;
    browser.until("document.getElementById('node-b')").await;
    browser.run::<()>("document.getElementById('node-b').click()").await;
    browser.until("document.getElementById('about').textContent.includes('Last heartbeat')").await;

    drop((a, b));
    browser.until("document.getElementById('details-error').textContent").await;
    // Any later event would repaint the details too, so read them at the moment of the reconnect.
    let record_state = "const [link, state] = ['link', 'details-state'].map(id => document.getElementById(id));
        const record = () => link.textContent === 'live' && (window.atReconnect ??= state.textContent);
        new MutationObserver(record).observe(link, { childList: true, characterData: true, subtree: true });";
    browser.run::<()>(record_state).await;
    let _a = Process::again("a", addr, page);

    browser.until("window.atReconnect").await;
    let state: String = browser.run("return window.atReconnect").await;
    assert!(state == "removed" || state.contains("not caught up"), "{state}");
    browser.until("document.getElementById('details-state').textContent === 'removed'").await;
    browser.until("!document.getElementById('details-error').textContent").await;
    let details = browser.text("#details").await;
    assert!(!details.contains("Last heartbeat") && !details.contains("indexer"), "{details}");
    browser.open("about:blank").await;
}

async fn a_node_that_is_only_missing_for_now_is_not_removed(browser: &Browser) {
    let (caught_up, current) = watch::channel(false);
    let condition = async move || {
        Json(json!({ "ready": true, "caught_up": *current.borrow(), "problems": [] }))
    };
    let routes = Router::new().route("/v1/condition", get(condition));
    let harness = Harness::open(routes.route("/v1/nodes/b", get(StatusCode::BAD_GATEWAY))).await;
    let mut dead = node("ab", "10.0.0.3", "x");
    dead["status"] = json!("dead");
    harness.begin(&[node("a", "10.0.0.1", "x"), node("b", "10.0.0.2", "x"), dead], json!([]));
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("document.getElementById('node-b')").await;

    // An exact name comes even before a dead node.
    browser.send_keys("#filter", &format!("b{ENTER}")).await;
    browser.send_keys("#list", ENTER).await;
    assert_eq!(browser.text("#details-name").await, "b");

    let until_state = async |text: &str| {
        let state = "document.getElementById('details-state').textContent";
        browser.until(&format!("{state}.startsWith('{text}')")).await;
    };
    harness.say(json!({ "type": "removed", "node_id": "b" }));
    until_state("not listed yet").await;

    caught_up.send_replace(true);
    harness.say(json!({ "type": "vitals", "silent": {}, "traffic": traffic(0, 0, json!({})) }));
    until_state("removed").await;

    for text in ["restarted", "removed"] {
        harness.say(
            json!({ "type": "timeline", "at": at(0), "level": "info", "node_id": "b", "text": text }),
        );
        until_state(text).await;
    }
    browser.open("about:blank").await;
}

async fn deleted_keys_do_not_count_as_hidden(browser: &Browser) {
    let keys: Vec<_> = (0..500).map(|number| format!("shard/{number}")).collect();
    let mut own = node("a", "10.0.0.1", "x");
    own["keys"] = keys.iter().map(|key| (key, "up")).collect();
    own["key_count"] = json!(keys.len() + 2);
    let routes = Router::new().route("/v1/nodes/a", get(StatusCode::BAD_GATEWAY));
    let harness = Harness::open(routes).await;
    harness.begin(&[own], json!([]));
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("document.querySelector('#node-a .keys span')").await;

    for key in keys {
        harness.say(json!({ "type": "key_deleted", "node_id": "a", "key": key }));
    }
    browser.until("!document.querySelector('#node-a .keys span')").await;
    browser.run::<()>("document.getElementById('node-a').click()").await;

    assert_eq!(browser.text("#own-keys dt").await, "2 keys");
}
