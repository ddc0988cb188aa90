//! CAs and certificates on the page.

use axum::Router;
use chitchat_test_support::size::skips_in_quick_run;
use serde_json::{Value, json};

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, certified, node};

/// A node that trusts some CAs. The first issued its certificate.
fn member(node_id: &str, days: u64, cas: &[(&str, &str)]) -> Value {
    certified(node(node_id, "10.0.0.1", "x"), days, cas)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_says_when_an_old_ca_can_go_and_which_certificates_expire_first() {
    let Some(browser) = Browser::start().await else { return };
    let harness = Harness::open(Router::new()).await;
    let (old, new) = (("3F:2A:11", "CN=old, O=<b>x</b>"), ("AA:01:22", "CN=new"));
    let name = |n: usize| format!("node-{n:02}");
    let mut nodes: Vec<Value> = (0..50).map(|n| member(&name(n), 90, &[old, new])).collect();
    for n in [7, 8, 9] {
        nodes[n] = member(&name(n), 90, &[old]);
    }
    nodes[12] = member(&name(12), 3, &[old, new]);
    harness.begin(&nodes, json!([]));
    browser.open(&format!("http://{}/", harness.addr)).await;
    let advice =
        |text: &str| format!("document.getElementById('advice').innerText === {}", json!(text));
    browser.until(&advice("47 of 50 nodes trust new (AA:01): do not drop the other CA")).await;
    let cas = browser.text("#cas").await;
    assert!(cas.contains("old (3F:2A): trusted by 50 of 50, has issued 50 of"), "{cas}");
    assert!(cas.contains("not trusted by node-07, node-08, node-09"), "{cas}");
    assert_eq!(browser.text("#expiring li:first-child").await, "node-12 expires in 3 days");
    assert_eq!(browser.text("#certificate").await, "its certificate expires in 90 days");

    let renewed = |n: usize, cas: &[(&str, &str)]| {
        let certificate = &member(&name(n), 90, cas)["certificate"];
        harness
            .say(json!({ "type": "certificate", "node_id": name(n), "certificate": certificate }));
    };
    (7..10).for_each(|n| renewed(n, &[old, new]));
    browser.until("document.getElementById('advice').innerText.startsWith('All 50 nodes trust 2 CAs. new (AA:01) has issued none')").await;
    (0..49).for_each(|n| renewed(n, &[new, old]));
    browser.until("document.getElementById('advice').innerText.endsWith('drop none yet')").await;
    renewed(49, &[new, old]);
    browser
        .until(
            "document.getElementById('advice').innerText.includes('old (3F:2A) has issued none')",
        )
        .await;
    // A node may drop the old CA, but not the new one.
    renewed(0, &[new]);
    browser.until(&advice("49 of 50 nodes trust old (3F:2A): do not drop the other CA")).await;
    renewed(1, &[old]);
    browser
        .until(&advice(
            "1 of 50 nodes reject certificates of new (AA:01): add it to their CA files",
        ))
        .await;
    browser.end(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_says_when_the_next_step_of_a_secrets_rotation_is_safe() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = Browser::start().await else { return };
    let harness = Harness::open(Router::new()).await;
    let old = ("3F:2A:11", "CN=chitchat secret 1111111100000000");
    let new = ("AA:01:22", "CN=chitchat secret 2222222200000000");
    let holder = |node_id: &str, secrets: &[(&str, &str)]| {
        let mut node = member(node_id, 0, secrets);
        node["certificate"]["not_after"] = json!("9999-12-31T23:59:59.000Z");
        node
    };
    harness.begin(&[holder("a", &[old]), holder("b", &[old])], json!([]));
    browser.open(&format!("http://{}/", harness.addr)).await;
    let advice =
        |text: &str| format!("document.getElementById('advice').innerText.includes({text:?})");
    browser.until(&advice("All 2 nodes trust secret 11111111")).await;
    assert!(!browser.text("#trust").await.to_lowercase().contains("expire"));
    for (node_id, secrets, expected) in [
        ("a", &[old, new][..], "1 of 2 nodes trust secret 22222222: finish"),
        ("b", &[old, new], "secret 22222222, and none uses it"),
        ("a", &[new, old], "drop none yet"),
        ("b", &[new, old], "secret 11111111, and none uses it"),
        ("a", &[old], "add it to their secrets"),
    ] {
        let certificate = &holder(node_id, secrets)["certificate"];
        harness
            .say(json!({ "type": "certificate", "node_id": node_id, "certificate": certificate }));
        browser.until(&advice(expected)).await;
    }
    browser.end(&[]).await;
}
