//! Liveness and readiness probes.

use std::time::Duration;

use axum::http::StatusCode;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat_admin::{Access, router, router_with};
use chitchat_test_support::text::incompressible;
use chitchat_test_support::wait::soon;

use crate::http::common::{ask, cluster, spawn};

#[tokio::test(start_paused = true)]
async fn a_node_is_ready_when_a_seed_has_replied_and_live_until_it_is_closed() {
    let network = MemoryNetwork::new(1);
    let node = spawn(&network, "10.0.0.2", "b", &[]).await;
    let app = router(node.clone());
    let status = async |path| ask(&app, "GET", path, "").await.0;
    assert_eq!(status("/live").await, StatusCode::OK);
    assert_eq!(status("/ready").await, StatusCode::SERVICE_UNAVAILABLE);
    let seed = spawn(&network, "10.0.0.1", "a", &[]).await;
    soon("the join", node.joined()).await.expect("the seed answers");
    assert_eq!(status("/ready").await, StatusCode::OK);

    // If others are gone, this node must stay live and ready.
    seed.shutdown().await.expect("it stops");
    tokio::time::sleep(Duration::from_mins(1)).await;
    assert_eq!([status("/live").await, status("/ready").await], [StatusCode::OK; 2]);
    node.shutdown().await.expect("it stops");
    assert_eq!(
        [status("/live").await, status("/ready").await],
        [StatusCode::SERVICE_UNAVAILABLE; 2]
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_seeds_do_not_reply_is_ready_after_ten_seconds() {
    let network = MemoryNetwork::new(1);
    let app = router(spawn(&network, "10.0.0.2", "b", &[]).await);
    tokio::time::sleep(Duration::from_secs(9)).await;
    assert_eq!(ask(&app, "GET", "/ready", "").await.0, StatusCode::SERVICE_UNAVAILABLE);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(ask(&app, "GET", "/ready", "").await.0, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_waits_for_the_state_of_its_cluster_is_not_ready_however_long_it_takes() {
    let network = MemoryNetwork::new(1);
    let latency = Duration::from_millis(10);
    network.set_conditions(Conditions::default().with_latency(latency..=latency));
    let large = incompressible(20_000);
    let _seed = spawn(&network, "10.0.0.1", "a", &[("1", &large), ("2", &large)]).await;
    let node = spawn(&network, "10.0.0.2", "b", &[]).await;
    let app = router(node.clone());
    let first_peer = async {
        while node.health().expect("it runs").is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    soon("the first peer", first_peer).await;
    network.set_conditions(Conditions::default().with_loss(1.0));
    tokio::time::sleep(Duration::from_secs(20)).await;
    let (status, body) = ask(&app, "GET", "/ready", "").await;
    assert!(status == StatusCode::SERVICE_UNAVAILABLE && body.contains("state"), "{body}");
    network.set_conditions(Conditions::default());
    soon("they meet", node.watcher().wait_for(|seen| seen.len() == 2)).await.expect("it runs");
    soon("the join", node.joined()).await.expect("it runs");
    assert_eq!(ask(&app, "GET", "/ready", "").await.0, StatusCode::OK);
    assert!(node.snapshot().node("a").is_some_and(|seed| seed.get("2").is_some()));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_left_gets_no_more_work() {
    let [a, _b] = cluster().await;
    let app = router(a.clone());
    a.leave().await.expect("it leaves");
    let (status, body) = ask(&app, "GET", "/ready", "").await;
    assert!(status == StatusCode::SERVICE_UNAVAILABLE && body.contains("left"), "{body}");
    assert_eq!(ask(&app, "GET", "/live", "").await.0, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn readiness_can_require_a_number_of_live_nodes() {
    let [a, _b] = cluster().await;
    for (nodes, expected) in [(2, StatusCode::OK), (3, StatusCode::SERVICE_UNAVAILABLE)] {
        let app = router_with(a.clone(), Access::default().ready_min_nodes(nodes));
        tokio::time::sleep(Duration::from_mins(1)).await;
        assert_eq!(ask(&app, "GET", "/ready", "").await.0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_probes_answer_options_as_they_answer_get() {
    let app = router(spawn(&MemoryNetwork::new(1), "10.0.0.2", "b", &[]).await);
    for path in ["/live", "/ready"] {
        assert_eq!(ask(&app, "OPTIONS", path, "").await, ask(&app, "GET", path, "").await);
    }
}
