//! The details of a node stay true when the connection is lost, and when it returns.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use serde_json::json;

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, node};
use crate::browser::process::{ERRORS_OF_A_KILL, Process};

/// In one browser, because each is expensive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_details_stay_true_without_a_connection_and_after_it() {
    let Some(browser) = Browser::start().await else { return };
    a_node_that_is_gone_after_a_reconnect_is_removed(&browser).await;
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
    assert_eq!(browser.run::<String>("return window.atReconnect").await, "removed");
    browser.until("!document.getElementById('details-error').textContent").await;
    let details = browser.text("#details").await;
    assert!(!details.contains("Last heartbeat") && !details.contains("indexer"), "{details}");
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
