//! Limits the memory for clients. Measures the heap of the whole process, so it has a single test.

#![allow(clippy::print_stdout, reason = "the figure is of interest")]

#[path = "integration/http/door.rs"]
mod door;

use std::future::pending;
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_admin::{Access, router_with, serve};
use chitchat_test_support::wait::soon;
use http_body_util::BodyExt as _;
use peak_alloc::PeakAlloc;
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tower::ServiceExt as _;

use door::Door;

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

const NODES: usize = 20;
const CLIENTS: usize = 200;
/// Per client: 64 KiB of responses, 16 events of 5 kB, and its tasks.
const BOUND: usize = 64 << 20;
/// Many rounds. A push takes milliseconds, and what it misses comes with one of the next two
/// rounds.
const PROMPT: Duration = Duration::from_secs(10);

async fn spawn(network: &MemoryNetwork, n: usize) -> ChitchatHandle {
    let config = ChitchatConfig::builder("test", format!("node-{n}"))
        .listen([format!("10.0.0.{}:7280", n + 1)])
        .seeds(["10.0.0.1:7280"])
        .tokio_clock()
        .build()
        .expect("the configuration is valid");
    chitchat::spawn(config, network.transport()).await.expect("the node starts")
}

/// Writes a value on every node, and waits until the first node has everything.
async fn write(nodes: &[ChitchatHandle], value: String) -> Duration {
    let begin = Instant::now();
    for node in nodes {
        node.set("state", &value).expect("it is set");
    }
    let mut watcher = nodes[0].watcher();
    let all = watcher.wait_for(|seen| seen.nodes().all(|it| it.get("state") == Some(&value)));
    soon("all values arrive", all).await.expect("the node runs");
    begin.elapsed()
}

/// Sends a request over many connections, and reads nothing.
async fn ask(server: &mpsc::Sender<DuplexStream>, path: &str) -> Vec<DuplexStream> {
    let mut silent = Vec::new();
    for _ in 0..CLIENTS {
        let (mut ours, theirs) = duplex(1 << 10);
        server.send(theirs).await.expect("the server listens");
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
        ours.write_all(request.as_bytes()).await.expect("the request is taken");
        silent.push(ours);
    }
    silent
}

#[tokio::test(start_paused = true)]
async fn clients_cost_bounded_memory() {
    no_route_copies_a_large_state().await;
    a_renewal_does_not_copy_the_entries_of_a_large_list().await;
    two_hundred_clients_that_never_read_cost_bounded_memory_and_do_not_slow_gossip().await;
}

async fn no_route_copies_a_large_state() {
    const STATE_LEN: usize = 4_000_000;
    let node = spawn(&MemoryNetwork::new(1), 0).await;
    node.set_many((0..200).map(|key| (key.to_string(), "x".repeat(STATE_LEN / 200))))
        .expect("they are set");
    let app = router_with(node, Access::full());
    sleep(PROMPT).await;
    for path in ["/v1/nodes", "/v1/nodes/node-0", "/v1/self", "/v1/watch"] {
        let before = HEAP.current_usage();
        HEAP.reset_peak_usage();
        let request = Request::get(path).body(Body::empty()).expect("a request");
        let mut body = app.clone().oneshot(request).await.expect("it answers").into_body();
        let mut len = 0;
        while len < STATE_LEN {
            let frame = body.frame().await.expect("all values come").expect("no error");
            len += frame.into_data().expect("data").len();
        }
        let growth = HEAP.peak_usage().saturating_sub(before);
        assert!(growth < STATE_LEN / 8, "{path}: the heap grew by {growth} bytes");
    }
}

async fn a_renewal_does_not_copy_the_entries_of_a_large_list() {
    const KEYS: usize = 15_000;
    let node = spawn(&MemoryNetwork::new(1), 0).await;
    node.set_many((0..KEYS).map(|key| (format!("shard/{key}"), "x"))).expect("they are set");
    let renew = || {
        for key in ["shard/held", "role"] {
            node.set_with_ttl(key, "x", PROMPT * 6).expect("it is set");
        }
    };
    renew();

    let request = Request::get("/v1/values?prefix=shard/&where=role=x&watch=true");
    let request = request.body(Body::empty()).expect("a request");
    let response = router_with(node.clone(), Access::full()).oneshot(request).await;
    let _stream = response.expect("it answers");
    sleep(PROMPT).await;

    let before = HEAP.current_usage();
    HEAP.reset_peak_usage();
    renew();
    sleep(PROMPT).await;
    let growth = HEAP.peak_usage().saturating_sub(before);
    assert!(growth < KEYS * 8, "the heap grew by {growth} bytes");
}

async fn two_hundred_clients_that_never_read_cost_bounded_memory_and_do_not_slow_gossip() {
    let network = MemoryNetwork::new(1);
    let mut nodes = Vec::new();
    for n in 0..NODES {
        nodes.push(spawn(&network, n).await);
    }
    let mut watcher = nodes[0].live_nodes_watcher();
    soon("they meet", watcher.wait_for(|seen| seen.live_nodes().count() == NODES))
        .await
        .expect("it runs");

    let (sender, receiver) = mpsc::channel(1);
    let app = router_with(nodes[0].clone(), Access::default().show(["state"]));
    tokio::spawn(serve(Door(receiver), app, pending()));
    let before = HEAP.current_usage();
    HEAP.reset_peak_usage();
    let watchers = ask(&sender, "/v1/watch").await;
    // Buffering everything for each client would take 200 MB.
    for round in 1..=20 {
        let taken = write(&nodes, format!("{round} {}", "x".repeat(2_500))).await;
        assert!(taken <= PROMPT, "a write took {taken:?} beside {CLIENTS} watchers");
        sleep(Duration::from_secs(1)).await;
    }
    drop(watchers);
    // In JSON, these are six times as long.
    write(&nodes, "\u{1}".repeat(30_000)).await;
    let _lists = ask(&sender, "/v1/nodes").await;
    sleep(Duration::from_secs(1)).await;
    let growth = HEAP.peak_usage().saturating_sub(before);
    println!("{CLIENTS} clients: the heap grew by at most {growth} bytes (bound {BOUND})");
    assert!(growth < BOUND, "the heap grew by {growth} bytes");
}
