//! A fake server, for clusters that are too large to run.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::response::Sse;
use axum::response::sse::{Event, KeepAlive};
use axum::routing::get;
use axum::{Json, Router};
use chitchat::ChitchatConfig;
use chitchat::transport::memory::MemoryNetwork;
use chitchat_admin::api::{NodeCondition, Trust, WatchEvent};
use chitchat_admin::{router, serve};
use chitchat_test_support::size::skips_in_quick_run;
use futures_util::stream;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Serves the real page. Checks that all responses have the format of a real server.
pub(crate) struct Harness {
    pub(crate) addr: SocketAddr,
    events: UnboundedSender<Value>,
}

pub(crate) fn at(seconds_ago: u64) -> String {
    format!("{:.3}", Timestamp::now() - Duration::from_secs(seconds_ago))
}

pub(crate) fn traffic(seconds_ago: u64, bytes: u64, rejected: Value) -> Value {
    json!({
        "at": at(seconds_ago), "messages_sent": bytes / 100, "messages_received": bytes / 110,
        "bytes_sent": bytes, "bytes_received": bytes * 9 / 10, "rejected": rejected,
    })
}

impl Harness {
    /// Adds routes to those of every server.
    pub(crate) async fn open(more: Router) -> Self {
        let (events, receiver) = unbounded_channel::<Value>();
        let receiver: Arc<Mutex<Option<UnboundedReceiver<Value>>>> =
            Arc::new(Mutex::new(Some(receiver)));
        let watch = move || async move {
            let events = receiver.lock().expect("nobody panics").take().expect("one page");
            // On a slow machine, the page would take a silent harness for a lost connection.
            let no_news = Event::default().data("{}");
            Sse::new(stream::unfold(events, async |mut events| {
                let event = events.recv().await?;
                let event: WatchEvent = serde_json::from_value(event).expect("an event");
                Some((Event::default().json_data(event), events))
            }))
            .keep_alive(KeepAlive::new().interval(Duration::from_secs(1)).event(no_news))
        };
        let config = ChitchatConfig::builder("test", "a").listen(["10.0.0.1:7280"]).build();
        let network = MemoryNetwork::new(1);
        let node = chitchat::spawn(config.expect("a configuration"), network.transport()).await;
        let app = more
            .route("/v1/watch", get(watch))
            .fallback_service(router(node.expect("the node starts")));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let addr = listener.local_addr().expect("an address");
        tokio::spawn(serve(listener, app, std::future::pending()));
        Self { addr, events }
    }

    pub(crate) fn say(&self, event: Value) {
        self.events.send(event).expect("the page listens");
    }

    /// Sends a snapshot, and then what a real server sends after it.
    pub(crate) fn begin(&self, nodes: &[Value], timeline: Value) {
        self.say(json!({
            "type": "snapshot", "cluster_id": "prod", "self_node_id": nodes[0]["node_id"],
            "node_count": nodes.len(), "hides_keys": true,
        }));
        for node in nodes {
            let mut event = node.clone();
            event["type"] = json!("node");
            self.say(event);
        }
        self.say(json!({ "type": "snapshot_end" }));
        let past = (1..120).rev().map(|at| {
            // Occasional writes.
            let bytes = (120 - at) * 5_600 + [0, 900, 2_100, 800][usize::try_from(at).unwrap() % 4];
            traffic(at * 5, bytes, json!({}))
        });
        self.say(json!({
            "type": "history", "since": at(90_000), "timeline": timeline,
            "traffic": past.collect::<Vec<_>>(),
        }));
    }
}

pub(crate) fn node(node_id: &str, ip: &str, role: &str) -> Value {
    json!({
        "node_id": node_id, "generation_id": 1_766_000_000_000_u64, "status": "alive",
        "since": at(266_400), "addrs": [format!("{ip}:7280")], "max_version": 12, "key_count": 5,
        "keys": { "role": role },
    })
}

/// Adds a certificate that expires in `days`, issued by the first of the trusted `cas` (fingerprint
/// and subject).
pub(crate) fn certified(mut node: Value, days: u64, cas: &[(&str, &str)]) -> Value {
    // A bit more: the page rounds down.
    let not_after = Timestamp::now() + Duration::from_secs(days * 86_400 + 3_600);
    let trusted: BTreeMap<_, _> = cas.iter().copied().collect();
    node["certificate"] = json!({
        "not_after": format!("{not_after:.3}"),
        "trusted_cas": trusted,
        "issuer": cas.first().map(|(fingerprint, _)| fingerprint),
    });
    node
}

/// Serves a summary of CAs, each with its name, and how many live nodes trust and use it.
pub(crate) fn trust_route(
    advice: &str,
    cas: &[(&str, usize, usize)],
    distrusting: &[&str],
) -> Router {
    let summary = trust_summary("warning", advice, cas, distrusting);
    Router::new().route("/v1/trust", get(Json(summary)))
}

/// All live nodes trust the first CA. The server's tests cover how it arrives at such a summary.
pub(crate) fn trust_summary(
    level: &str,
    advice: &str,
    cas: &[(&str, usize, usize)],
    distrusting: &[&str],
) -> Trust {
    let live_nodes = cas[0].1;
    let authority = |&(name, trusted_by, used_by): &(&str, usize, usize)| {
        json!({
            "id": name, "name": name, "is_secret": false, "trusted_by": trusted_by,
            "used_by": used_by, "some_using": [],
            "some_distrusting": if trusted_by < live_nodes { distrusting } else { &[] },
        })
    };
    let summary = json!({
        "live_nodes": live_nodes, "unknown_issuers": 0, "absent_nodes": [], "level": level,
        "advice": advice, "authorities": Vec::from_iter(cas.iter().map(authority)),
    });
    serde_json::from_value(summary).expect("a summary")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_that_overtakes_a_join_is_no_complaint() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = crate::browser::chromium::Browser::start().await else { return };
    let harness = Harness::open(Router::new()).await;
    harness.begin(&[node("a", "10.0.0.1", "x")], json!([]));
    let rejected = json!({ "pushes from unknown nodes": 1, "malformed messages": 2 });
    harness.say(json!({ "type": "vitals", "silent": {}, "traffic": traffic(0, 0, rejected) }));
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("document.querySelector('#rejected dd')").await;
    assert_eq!(browser.text("#rejected").await, "2 rejected\nmalformed messages");
    browser.end(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_restarts_all_the_time_does_not_displace_the_events_of_others() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = crate::browser::chromium::Browser::start().await else { return };
    let harness = Harness::open(Router::new()).await;
    let event = |node_id: &str, text: String| json!({ "type": "timeline", "at": at(0), "level": "good", "node_id": node_id, "text": text });
    harness.begin(&[node("a", "10.0.0.1", "x")], json!([event("b", "dead".into())]));
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("document.querySelectorAll('#timeline li').length === 1").await;
    for number in 1..=300 {
        harness.say(event("restless", format!("restart {number}")));
    }
    let first = "document.querySelector('#timeline li').textContent";
    browser.until(&format!("{first}.endsWith('restart 300')")).await;
    let events = "[...document.querySelectorAll('#timeline li > span')]";
    let events: Vec<String> =
        browser.run(&format!("return {events}.map(event => event.textContent)")).await;
    assert_eq!(events.len(), 31, "{events:#?}");
    assert_eq!(events[29..], ["restless restart 271", "b dead"]);
    browser.end(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_has_a_progress_bar_while_it_lasts() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = crate::browser::chromium::Browser::start().await else { return };
    let harness = Harness::open(Router::new()).await;
    harness.begin(&[node("a", "10.0.0.1", "x"), node("b", "10.0.0.2", "x")], json!([]));
    browser.open(&format!("http://{}/", harness.addr)).await;
    let report = |transfers: Value| {
        let mut traffic = traffic(0, 1_000_000, json!({}));
        traffic["transfers"] = transfers;
        harness.say(json!({ "type": "vitals", "silent": {}, "traffic": traffic }));
    };
    for (bytes, stalled, class) in [(1, false, "muted"), (3, true, "warning")] {
        report(json!([{
            "owner": "<i>new", "source": "b", "received_bytes": bytes, "total_bytes": 4,
            "idle_ms": 0, "stalled": stalled,
        }]));
        let bar = format!("document.querySelector('#arriving .{class} progress')");
        browser.until(&format!("{bar}?.position === {bytes} / 4")).await;
    }
    assert_eq!(browser.text("#arriving b").await, "<i>new");
    report(json!([]));
    browser.until("document.getElementById('transfers').hidden").await;
    browser.end(&[]).await;
}

/// Two live nodes, of which the serving one has a problem.
async fn stage_with_a_full_disk() -> Harness {
    let problem = json!({
        "kind": "storage", "level": "bad", "reason": "the disk is full", "details": "<i>ENOSPC",
        "remedy": "free some space",
    });
    let condition = json!({ "ready": true, "caught_up": true, "problems": [problem] });
    let condition: NodeCondition = serde_json::from_value(condition).expect("a condition");
    let harness = Harness::open(Router::new().route("/v1/condition", get(Json(condition)))).await;
    harness.begin(&[node("a", "10.0.0.1", "x"), node("b", "10.0.0.2", "x")], json!([]));
    harness
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_problem_of_the_serving_node_is_the_headline_although_all_are_alive() {
    let Some(browser) = crate::browser::chromium::Browser::start().await else { return };
    let harness = stage_with_a_full_disk().await;
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until_verdict("The disk is full").await;
    assert!(browser.text("#headline.bad #problems").await.contains("<i>ENOSPC"));
    browser.end(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_for_the_condition_that_times_out_does_not_hide_a_problem() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = crate::browser::chromium::Browser::start().await else { return };
    let harness = stage_with_a_full_disk().await;
    let first_request_times_out = "const realFetch = window.fetch;
        window.fetch = async () => {
            window.fetch = realFetch;
            throw new DOMException('signal timed out', 'TimeoutError');
        };";
    let script = json!({ "source": first_request_times_out });
    browser.send_to_browser("Page.addScriptToEvaluateOnNewDocument", script).await;
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("document.getElementById('link').textContent === 'live'").await;
    assert_eq!(browser.text("#verdict").await, "The disk is full");
    browser.end(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_value_does_not_displace_other_keys_in_the_list_or_the_details() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = crate::browser::chromium::Browser::start().await else { return };
    let mut node = node("a", "10.0.0.1", "indexer");
    node["keys"]["routes"] = json!("x".repeat(3_000));
    node["keys"]["zone"] = json!("a");
    let (current, served) = tokio::sync::watch::channel(node.clone());
    let details = get(async move || Json(served.borrow().clone()));
    let harness = Harness::open(Router::new().route("/v1/nodes/a", details)).await;
    harness.begin(&[node], json!([]));

    browser.show("light", 1_280, 800).await;
    browser.open(&format!("http://{}/", harness.addr)).await;
    let keys = "[...document.querySelectorAll('.keys span')]";
    browser.until(&format!("{keys}.length === 3")).await;
    let shown: Vec<String> =
        browser.run(&format!("return {keys}.map(key => key.textContent)")).await;
    assert_eq!(shown, ["role=indexer", "zone=a", "+1"]);

    current.send_modify(|node| node["keys"]["shards"] = json!("x\n".repeat(50)));
    browser.show("light", 390, 844).await;
    browser.click("#node-a").await;
    browser.until("document.querySelectorAll('#details summary').length === 2").await;
    let fits = "return document.getElementById('details').scrollHeight <= innerHeight";
    assert!(browser.run::<bool>(fits).await);

    browser.click("#details summary").await;
    current.send_modify(|node| node["keys"]["role"] = json!("searcher"));
    harness.say(json!({ "type": "vitals", "silent": {}, "traffic": traffic(0, 0, json!({})) }));
    browser.until("document.getElementById('details').textContent.includes('searcher')").await;
    assert!(browser.text("#details details[open]").await.contains(&"x".repeat(3_000)));
    browser.end(&[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_stalls_before_its_snapshot_is_replaced() {
    if skips_in_quick_run() {
        return;
    }

    let Some(browser) = crate::browser::chromium::Browser::start().await else { return };
    let harness = Harness::open(Router::new()).await;
    let silent_streams = "window.streams = 0;
        window.EventSource = class { constructor() { window.streams++; } close() {} };";
    let script = json!({ "source": silent_streams });
    browser.send_to_browser("Page.addScriptToEvaluateOnNewDocument", script).await;
    browser.open(&format!("http://{}/", harness.addr)).await;
    browser.until("window.streams === 1").await;
    browser.run::<()>("const later = Date.now() + 60_000; Date.now = () => later").await;
    browser.until("window.streams === 2").await;
    browser.end(&[]).await;
}
