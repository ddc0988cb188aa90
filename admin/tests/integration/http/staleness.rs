//! The gauge and the warning about keys that arrive late.

use std::time::Duration;

use axum::Router;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_admin::api::{Node, NodeCondition, Problem, ProblemKind};
use chitchat_admin::{Access, router, router_with};
use chitchat_test_support::text::incompressible;
use chitchat_test_support::wait::soon;
use tokio::time::sleep;

use crate::http::common::{ask, get};

const SECOND: Duration = Duration::from_secs(1);
const TWO_MEGABITS: u64 = 250_000;

fn network(bytes_per_second: u64) -> MemoryNetwork {
    let network = MemoryNetwork::new(1);
    network.set_conditions(Conditions::default().with_rate(bytes_per_second));
    network
}

/// Each test has its own cluster id, because all report to one recorder.
async fn spawn(network: &MemoryNetwork, cluster: &str, number: u8) -> ChitchatHandle {
    let config = ChitchatConfig::builder(cluster, format!("node-{number}"))
        .listen([format!("10.0.0.{number}:7280")])
        .seeds(["10.0.0.1:7280"])
        .tokio_clock()
        .random_seed(number.into());
    let transport = network.transport().with_connections();
    chitchat::spawn(config.build().expect("a configuration"), transport).await.expect("it starts")
}

async fn pair(network: &MemoryNetwork, cluster: &str) -> [ChitchatHandle; 2] {
    let nodes = [spawn(network, cluster, 1).await, spawn(network, cluster, 2).await];
    soon("the join", nodes[1].synced()).await.expect("it runs");
    nodes
}

fn write(writer: &ChitchatHandle, second: u32, bytes: usize) {
    let index = format!("{second}{}", incompressible(bytes));
    writer.set_many([("index", index), ("clock", second.to_string())]).expect("they fit");
}

async fn warning(app: &Router) -> Option<Problem> {
    let condition: NodeCondition = get(app, "/v1/condition").await;
    condition.problems.into_iter().find(|problem| problem.kind == ProblemKind::Stale)
}

async fn gauge(app: &Router, cluster: &str) -> f64 {
    let series =
        format!(r#"chitchat_replica_lag_seconds{{cluster_id="{cluster}",node_id="node-2"}} "#);
    let (_, text) = ask(app, "GET", "/metrics", "").await;
    let value = text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok());
    value.expect("the gauge")
}

#[tokio::test(start_paused = true)]
async fn a_value_that_fills_the_link_is_named_until_its_writes_end() {
    let [writer, reader] = pair(&network(TWO_MEGABITS), "filled").await;
    let app = router_with(reader.clone(), Access::full());

    for second in 0..30 {
        write(&writer, second, 200_000);
        sleep(SECOND).await;
    }

    let problem = warning(&app).await.expect("a warning");
    assert_eq!(problem.node_id.as_deref(), Some("node-1"));
    assert!(problem.to_string().contains(r#""index", with 200.0 kB"#), "{problem}");
    assert!(get::<NodeCondition>(&app, "/v1/condition").await.ready);

    let without_keys = warning(&router(reader)).await.expect("a warning").to_string();
    assert!(without_keys.contains("node-1") && !without_keys.contains("index"), "{without_keys}");

    sleep(SECOND * 10).await;
    assert_eq!((warning(&app).await, gauge(&app, "filled").await), (None, 0.0));
}

#[tokio::test(start_paused = true)]
async fn the_gauge_is_within_a_factor_of_two_of_the_true_lag() {
    let [writer, reader] = pair(&network(TWO_MEGABITS / 4), "measured").await;
    let app = router(reader.clone());

    let (mut reported, mut true_lag) = (0.0, 0.0);
    for second in 0..60 {
        write(&writer, second, 200_000);
        sleep(SECOND).await;

        let snapshot = reader.snapshot();
        let received = snapshot.node("node-1").and_then(|node| node.get("clock")?.parse().ok());
        let oldest_missing = received.map_or(0, |received: u32| received + 1);
        true_lag += f64::from(second + 1 - oldest_missing);
        reported += gauge(&app, "measured").await;
    }

    assert!(true_lag > 120.0, "{true_lag}");
    assert!((0.5..=2.0).contains(&(reported / true_lag)), "{reported} for {true_lag}");
}

#[tokio::test(start_paused = true)]
async fn the_gauge_follows_the_member_that_lags_most() {
    let network = network(TWO_MEGABITS / 10);
    let [writer, reader] = pair(&network, "several").await;
    let finished_writer = spawn(&network, "several", 3).await;
    let app = router(reader);
    sleep(SECOND * 10).await;

    write(&finished_writer, 0, 200_000);
    sleep(SECOND * 3).await;
    assert!(gauge(&app, "several").await > 1.0);
    sleep(SECOND * 60).await;
    assert!(gauge(&app, "several").await < f64::EPSILON);

    write(&writer, 0, 200_000);
    sleep(SECOND * 3).await;
    assert!(gauge(&app, "several").await > 1.0);

    let lag_of = async |node_id| {
        let node: Node = get(&app, &format!("/v1/nodes/{node_id}")).await;
        node.health.expect("it is a peer").replica_lag_ms
    };
    assert!(lag_of("node-1").await > Some(1_000));
    assert_eq!(lag_of("node-3").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_fast_link_causes_no_warning() {
    let [writer, reader] = pair(&network(TWO_MEGABITS * 50), "fast").await;
    let app = router(reader);

    for second in 0..60 {
        write(&writer, second, 200_000);
        sleep(SECOND / 2).await;
        assert_eq!(warning(&app).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_download_at_a_join_causes_no_warning_on_either_side() {
    let network = network(TWO_MEGABITS / 10);
    let mut apps = Vec::new();
    for number in [1, 2] {
        let node = spawn(&network, "joining", number).await;
        write(&node, 0, 900_000);
        apps.push(router(node));
    }

    for _ in 0..60 {
        sleep(SECOND).await;
        assert_eq!((warning(&apps[0]).await, warning(&apps[1]).await), (None, None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_dies_during_an_update_causes_no_warning() {
    let network = network(TWO_MEGABITS / 10);
    let [writer, reader] = pair(&network, "dying").await;
    let app = router(reader);

    write(&writer, 0, 200_000);
    sleep(SECOND * 3).await;
    assert!(gauge(&app, "dying").await > 1.0);
    network.set_conditions(Conditions::default().with_loss(1.0));

    for _ in 0..60 {
        sleep(SECOND).await;
        assert_eq!(warning(&app).await, None);
    }
    assert!(gauge(&app, "dying").await < f64::EPSILON);
}
