//! Metrics and service discovery.

use axum::http::StatusCode;
use chitchat::transport::memory::MemoryNetwork;
use chitchat_admin::api::Targets;
use chitchat_admin::{Access, router, router_with};
use chitchat_test_support::wait::soon;
use serde_json::Value;

use crate::http::common::{ask, cluster, error, get, spawn};

#[tokio::test(start_paused = true)]
async fn metrics_are_served_with_or_without_a_recorder_in_the_process() {
    let [a, _b] = cluster().await;
    let app = router(a);
    let (status, text) = ask(&app, "GET", "/metrics", "").await;
    assert_eq!(status, StatusCode::OK);
    for line in [
        r#"chitchat_nodes{cluster_id="test",node_id="a",status="alive"} 2"#,
        r#"chitchat_nodes{cluster_id="test",node_id="a",status="dead"} 1"#,
    ] {
        assert!(text.lines().any(|it| it == line), "{line} is missing:\n{text}");
    }
    let rounds = |text: &str| -> u64 {
        let line = text.lines().find(|line| line.starts_with("chitchat_gossip_rounds_total{"));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("a number")
    };
    let before = rounds(&text);
    tokio::time::sleep(std::time::Duration::from_secs(10)).await;
    let (_, text) = ask(&app, "GET", "/metrics", "").await;
    assert!(before > 0 && rounds(&text) > before, "{before}, then {}", rounds(&text));
}

#[tokio::test(start_paused = true)]
async fn members_with_a_metrics_port_are_targets_even_while_they_are_dead() {
    let network = MemoryNetwork::new(1);
    let a = spawn(&network, "10.0.0.1", "a", &[("metrics-port", "9001"), ("role", "x")]).await;
    let _b = spawn(&network, "10.0.0.2", "b", &[("metrics-port", "none")]).await;
    let c = spawn(&network, "10.0.0.3", "c", &[("metrics-port", "9003")]).await;
    let d = spawn(&network, "10.0.0.4", "d", &[("metrics-port", "9004")]).await;
    let mut watcher = a.live_nodes_watcher();
    soon("they meet", watcher.wait_for(|seen| seen.live_nodes().count() == 4))
        .await
        .expect("it runs");
    d.leave().await.expect("d leaves");
    c.abort().await;
    soon("c is dead", watcher.wait_for(|seen| seen.dead_nodes().count() == 1))
        .await
        .expect("it runs");

    let app = router_with(a.clone(), Access::default().show(["metrics-port", "role"]));
    let list = async |query: &str| {
        let targets: Vec<Targets> = get(&app, &format!("/v1/targets?{query}")).await;
        let targets = targets.into_iter().map(|mut target| {
            let name = target.labels.remove("__meta_chitchat_node_id").expect("a label");
            (name, target.targets.concat())
        });
        targets.collect::<Vec<_>>()
    };
    let [one, three] = [("a", "10.0.0.1:9001"), ("c", "10.0.0.3:9003")]
        .map(|(name, addr)| (name.to_owned(), addr.to_owned()));
    assert_eq!(list("port-key=metrics-port").await, [one.clone(), three]);
    assert_eq!(list("port-key=metrics-port&where=role=x").await, [one]);
    for (app, query) in [(&app, ""), (&router(a), "port-key=metrics-port")] {
        let (status, error) = error(app, "GET", &format!("/v1/targets?{query}")).await;
        assert!(status.is_client_error() && error.contains("port"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_view_is_not_served_as_the_whole_cluster() {
    let network = MemoryNetwork::new(1);
    let b = spawn(&network, "10.0.0.2", "b", &[]).await;
    let app = router_with(b.clone(), Access::full());
    let targets = "/v1/targets?port-key=metrics-port";
    let caught_up =
        async || get::<Value>(&app, "/v1/nodes?wait=false").await["caught_up"].as_bool();

    assert_eq!(error(&app, "GET", targets).await.0, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(caught_up().await, Some(false));
    let (status, missing) = error(&app, "GET", "/v1/nodes/a?wait=false").await;
    assert!(status == StatusCode::NOT_FOUND && missing.contains("not caught up"), "{missing}");

    let a = spawn(&network, "10.0.0.1", "a", &[("metrics-port", "1")]).await;
    soon("b has caught up", b.synced()).await.expect("it runs");
    a.abort().await;
    tokio::time::sleep(std::time::Duration::from_mins(1)).await;

    assert_eq!(get::<Vec<Targets>>(&app, targets).await.len(), 1);
    assert_eq!(caught_up().await, Some(true));
    assert!(error(&app, "GET", "/v1/nodes/c").await.1.contains("check the name"));
}

#[tokio::test(start_paused = true)]
async fn a_target_has_the_address_on_which_its_metrics_are_served() {
    let keys = [("metrics-port", "1"), ("metrics-ip", "2001:db8::7"), ("other-port", "2")];
    let node = spawn(&MemoryNetwork::new(1), "10.0.0.1", "a", &keys).await;
    let app = router_with(node, Access::full());
    for (key, expected) in [("metrics-port", "[2001:db8::7]:1"), ("other-port", "10.0.0.1:2")] {
        let targets: Vec<Targets> = get(&app, &format!("/v1/targets?port-key={key}")).await;
        assert_eq!(targets[0].targets, [expected]);
    }
}
