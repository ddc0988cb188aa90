//! The service in `chitchat::testing`.

use std::assert_matches;
use std::time::Duration;

use chitchat::StreamError;
use chitchat::http::{Client, Error};
use chitchat::testing::{Cluster, ClusterBuilder, TestNode, for_each_seed};
use chitchat_test_support::size::quick_or_full;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::service::{API, SLOW, expect_all_calls, get_text, request, serve};

fn application(node: &TestNode) -> Client {
    node.spawn(serve(node.handle()));
    node.handle().http_client(API)
}

async fn start(seed: u64) -> Cluster<Client> {
    let builder =
        ClusterBuilder::new(seed, 3).transport(|_, transport| transport.with_connections());
    let mut cluster = builder.start_with(application).await;
    cluster.until_converged().await;
    cluster
}

async fn expect_calls(cluster: &Cluster<Client>, from: usize, to: &str) {
    Box::pin(expect_all_calls(cluster.node(from), cluster.app(from), to)).await;
}

#[test]
fn a_partition_fails_only_the_calls_that_cross_it() {
    for_each_seed(quick_or_full(2, 20), async |seed| {
        let mut cluster = start(seed).await;
        expect_calls(&cluster, 0, "node-2").await;

        cluster.partition(&[0, 1], &[2]);
        expect_calls(&cluster, 0, "node-1").await;
        let on_open_stream = cluster.app(0).request(request("node-2", "/hello")).await;
        assert_matches!(on_open_stream, Err(Error::Request { .. }));
        let on_new_stream = cluster.app(1).request(request("node-2", "/hello")).await;
        assert_matches!(on_new_stream, Err(Error::Connect(StreamError::Unreachable { .. })));

        cluster.heal();
        // A failure is remembered for this long.
        cluster.run_for(Duration::from_secs(5)).await;
        expect_calls(&cluster, 0, "node-2").await;
        expect_calls(&cluster, 1, "node-2").await;
    });
}

#[test]
fn a_request_outlasts_a_short_partition_and_a_pause() {
    for_each_seed(quick_or_full(2, 20), async |seed| {
        let mut cluster = start(seed).await;
        get_text(cluster.app(0), "node-1", "/hello").await.unwrap();

        cluster.isolate(1);
        let reply = tokio::spawn(cluster.app(0).request(request("node-1", "/hello")));
        cluster.run_for(Duration::from_secs(10)).await;
        cluster.pause(1);
        cluster.heal();
        cluster.run_for(Duration::from_secs(5)).await;
        assert!(!reply.is_finished());

        cluster.resume(1);
        assert_eq!(reply.await.unwrap().unwrap().status(), 200);
    });
}

#[test]
fn a_crash_fails_the_requests_in_flight_and_a_restart_serves_new_ones() {
    for_each_seed(quick_or_full(2, 20), async |seed| {
        let mut cluster = start(seed).await;
        expect_calls(&cluster, 0, "node-2").await;

        let in_flight = tokio::spawn(cluster.app(0).request(request("node-2", "/slow")));
        sleep(SLOW / 2).await;
        cluster.crash(2);
        cluster.restart(2).await;
        let reply = timeout(Duration::from_secs(5), in_flight).await.expect("it does not hang");
        assert_matches!(reply.unwrap(), Err(Error::Request { .. }));

        cluster.until_converged().await;
        expect_calls(&cluster, 0, "node-2").await;
        expect_calls(&cluster, 2, "node-0").await;
    });
}

#[test]
fn concurrent_requests_share_one_stream() {
    for_each_seed(1, async |seed| {
        let cluster = start(seed).await;
        let send = |_| cluster.app(0).request(request("node-1", "/slow"));

        for reply in (0..300).map(send).collect::<JoinSet<_>>().join_all().await {
            assert_eq!(reply.unwrap().status(), 200);
        }
        assert_eq!(cluster.node(0).stats().streams.opened, 1);
    });
}

#[test]
fn the_error_says_why_no_stream_was_opened() {
    for_each_seed(1, async |seed| {
        let cluster = start(seed).await;
        let error = cluster.app(0).request(request("nobody", "/")).await.unwrap_err();
        assert_matches!(error, Error::Connect(StreamError::UnknownNode { .. }));

        let client = cluster.node(0).http_client("other");
        let error = client.request(request("node-1", "/")).await.unwrap_err();
        assert_matches!(error, Error::Connect(StreamError::NoSuchService { .. }));
    });
}
