//! Tests the page with a thousand nodes, and takes screenshots.

use axum::routing::get;
use axum::{Json, Router};
use chitchat_test_support::size::skips_in_quick_run;
use serde_json::{Value, json};

use crate::browser::chromium::Browser;
use crate::browser::harness::{Harness, at, certified, node, traffic, trust_route};

fn thousand() -> Vec<Value> {
    let name = |n: usize| format!("node-{n}");
    (0..1_000).map(|n| node(&name(n), &format!("10.0.{}.{}", n / 250, n % 250 + 1), "x")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_nodes_that_change_all_the_time_cost_no_more_than_the_rows_in_sight() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = Browser::start().await else { return };
    let harness = Harness::open(Router::new()).await;
    let nodes = thousand();
    harness.begin(&nodes, json!([]));
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until_verdict("All 1000 nodes are alive").await;
    let rows: usize = browser.run("return document.querySelectorAll('.row').length").await;
    assert!((5..60).contains(&rows), "{rows} rows exist");
    let _: Value = browser
        .run(
            "window.changes = 0;
             new MutationObserver(records => { changes += records.length; }).observe(document.body,
                { subtree: true, childList: true, characterData: true, attributes: true });
             return null",
        )
        .await;
    // All nodes write every second, 1 % die, and all are silent for a while.
    for round in 0..10 {
        for node in &nodes {
            harness.say(json!({
                "type": "key_set", "node_id": node["node_id"], "key": "role",
                "value": format!("x{round}"), "version": round + 20,
            }));
        }
        for node in nodes.iter().skip(round).step_by(100) {
            harness.say(json!({
                "type": "status", "node_id": node["node_id"], "status": "dead", "since": at(0),
                "reason": "no heartbeat within the 6.1 s tolerated",
            }));
            harness.say(json!({
                "type": "timeline", "at": at(0), "level": "bad", "node_id": node["node_id"],
                "text": format!("dead in round {round}"),
            }));
        }
        harness.say(json!({
            "type": "vitals", "silent": {}, "traffic": traffic(0, 1_000_000, json!({})),
        }));
        browser.until_verdict(&format!("{} of 1000 nodes are dead", (round + 1) * 10)).await;
    }
    let changes: usize = browser.run("return changes").await;
    // 10,000 writes and 100 failures must cause only a few changes per visible row and round.
    assert!(changes < 10 * 60 * 12, "{changes} changes of the page");
    // Scrolling must create the rows at any position.
    let _: Value =
        browser.run("document.getElementById('list').scrollTop = 1e9; return null").await;
    browser.until("document.querySelector('#node-node-999')").await;
    browser.end(&[]).await;
}

fn trouble() -> (Vec<Value>, Value) {
    let names = [
        ("frontend-1", "frontend"),
        ("frontend-2", "frontend"),
        ("indexer-1", "indexer"),
        ("indexer-2", "indexer"),
        ("indexer-3", "indexer"),
        ("searcher-1", "searcher"),
        ("searcher-2", "searcher"),
        ("storage-1", "storage"),
        ("storage-2", "storage"),
    ];
    let ip = |n: usize| format!("10.0.0.{}", n + 1);
    let cas = [("3F:2A:08", "CN=prod CA 2024"), ("A1:77:C4", "CN=prod CA 2026")];
    let member = |(n, (name, role)): (usize, &(&str, &str))| {
        let trusted = if n == 5 { &cas[..1] } else { &cas[..] };
        certified(node(name, &ip(n), role), 89 - 7 * n as u64, trusted)
    };
    let mut nodes: Vec<Value> = names.iter().enumerate().map(member).collect();
    let silent = "no heartbeat within the 3.1 s tolerated";
    let crashed = "its port is closed";
    for (n, ago, reason, cause) in [(3, 252, silent, "silent"), (7, 17, crashed, "port_closed")] {
        nodes[n]["cause"] = json!(cause);
        nodes[n]["status"] = json!("dead");
        nodes[n]["since"] = json!(at(ago));
        nodes[n]["reason"] = json!(reason);
    }
    let entry = |ago, level, node_id: Option<&str>, text: &str| json!({ "at": at(ago), "level": level, "node_id": node_id, "text": text });
    let [silent, crashed] = [silent, crashed].map(|reason| format!("dead: {reason}"));
    let timeline = json!([
        entry(5_400, "good", Some("searcher-2"), "joined"),
        entry(4_000, "info", Some("frontend-3"), "left gracefully"),
        entry(3_000, "good", Some("indexer-2"), "alive again after 14.2 s"),
        entry(
            800,
            "warning",
            None,
            "rejected chitchat://prod/old-7 at 10.0.3.9: revoked certificate"
        ),
        entry(252, "bad", Some("indexer-2"), &silent),
        entry(17, "bad", Some("storage-1"), &crashed),
    ]);
    (nodes, timeline)
}

/// Takes screenshots to check before each release. Writes them to the folder in
/// `CHITCHAT_PICTURES`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "draws pictures for people"]
async fn pictures_of_a_cluster_with_trouble() {
    let folder = std::env::var("CHITCHAT_PICTURES").expect("CHITCHAT_PICTURES names a folder");
    let browser = Browser::start().await.expect("a browser");
    for (name, scheme, width, height) in [
        ("page-light", "light", 1_280, 852),
        ("page-dark", "dark", 1_280, 852),
        ("page-phone-light", "light", 390, 844),
        ("page-phone-dark", "dark", 390, 844),
    ] {
        let stats = json!({ "transport": { "peer_transports": { "storage-2": "tcp-tls" } } });
        let cas = [("prod CA 2024 (3F:2A)", 7, 7), ("prod CA 2026 (A1:77)", 6, 0)];
        let advice = "6 of 7 nodes trust prod CA 2026 (A1:77): do not drop the other CA";
        let routes = trust_route(advice, &cas, &["searcher-1"]);
        let harness = Harness::open(routes.route("/v1/stats", get(Json(stats)))).await;
        let (nodes, timeline) = trouble();
        harness.begin(&nodes, timeline);
        let rejected = json!({ "certificates: revoked": 12, "malformed messages": 3 });
        let silent = json!({
            "searcher-1": {
                "phi": 6.2, "silence_ms": 2_400, "tolerated_silence_ms": 3_100, "heartbeat": 9,
                "bytes_sent": 0, "bytes_received": 0,
            },
        });
        let mut traffic = traffic(0, 120 * 5_600, rejected);
        traffic["transfers"] = json!([{
            "owner": "indexer-3", "source": "indexer-1", "received_bytes": 2_700_000,
            "total_bytes": 4_500_000, "idle_ms": 20, "stalled": false,
        }]);
        harness.say(json!({ "type": "vitals", "silent": silent, "traffic": traffic }));
        browser.show(scheme, width, height).await;
        browser.send_to_browser("Emulation.setScrollbarsHidden", json!({ "hidden": true })).await;
        browser.open(&format!("http://{}/", harness.addr)).await;
        browser.until("document.querySelector('#rejected dd')").await;
        browser.until("document.querySelector('.tcp:not([hidden])')").await;
        // Wait for animations of the rows.
        browser.until("document.getAnimations().every(it => it.playState === 'finished')").await;
        let path = format!("{folder}/{name}.png");
        std::fs::write(path, browser.screenshot().await).expect("a picture");
    }
    browser.end(&[]).await;
}
