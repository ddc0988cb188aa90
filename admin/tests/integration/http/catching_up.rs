//! Reads from a node that has not caught up with its cluster.

use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_admin::api::{Node, Nodes};
use chitchat_admin::{Access, router, router_with};
use chitchat_test_support::text::incompressible;
use chitchat_test_support::wait::until;
use futures_util::FutureExt as _;
use tokio::time::sleep;

use crate::http::common::{ask, error, get, spawn};

/// Starts the node `b`, whose seed does not run yet.
async fn without_seed(network: &MemoryNetwork) -> Router {
    router_with(spawn(network, "10.0.0.2", "b", &[]).await, Access::full())
}

fn immediate_status(app: &Router, uri: &str) -> Option<u16> {
    ask(app, "GET", uri, "").now_or_never().map(|(status, _)| status.as_u16())
}

#[tokio::test(start_paused = true)]
async fn absence_and_lists_are_refused_unless_the_client_accepts_a_partial_view() {
    let app = without_seed(&MemoryNetwork::new(1)).await;

    for uri in ["/v1/nodes", "/v1/nodes?status=alive", "/v1/nodes/a", "/v1/nodes/a?prefix=k"] {
        let (status, error) = error(&app, "GET", uri).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{uri}: {error}");
    }

    assert_eq!(immediate_status(&app, "/v1/nodes?wait=false"), Some(200));
    assert_eq!(immediate_status(&app, "/v1/nodes/a?wait=false"), Some(404));
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_for_a_seed_that_is_a_little_late() {
    let network = MemoryNetwork::new(1);
    let app = without_seed(&network).await;
    let seed = async {
        sleep(Duration::from_secs(1)).await;
        spawn(&network, "10.0.0.1", "a", &[("drain", "yes")]).await
    };

    let (all, one, (missing, _), _seed) = tokio::join!(
        get::<Nodes>(&app, "/v1/nodes"),
        get::<Node>(&app, "/v1/nodes/a"),
        error(&app, "GET", "/v1/nodes/c"),
        seed,
    );

    assert_eq!((all.nodes.len(), &*one.keys["drain"], missing), (2, "yes", StatusCode::NOT_FOUND));
}

#[tokio::test(start_paused = true)]
async fn a_first_node_lists_itself() {
    let app = router(spawn(&MemoryNetwork::new(1), "10.0.0.1", "a", &[]).await);

    assert_eq!(get::<Nodes>(&app, "/v1/nodes").await.nodes.len(), 1);
}

/// Starts the first of three hosts that share one list of seeds.
async fn first_of_three_seeds(network: &MemoryNetwork) -> Router {
    let seeds = ["10.0.0.1:7280", "10.0.0.2:7280", "10.0.0.3:7280"];
    let config = ChitchatConfig::builder("test", "a").listen([seeds[0]]).seeds(seeds).tokio_clock();
    let config = config.build().expect("a configuration");
    router(chitchat::spawn(config, network.transport()).await.expect("the node starts"))
}

#[tokio::test(start_paused = true)]
async fn a_seed_lists_itself_after_six_intervals_for_each_other_one_if_all_their_ports_are_closed()
{
    let app = first_of_three_seeds(&MemoryNetwork::new(1)).await;

    sleep(Duration::from_millis(5_900)).await;
    assert_eq!(immediate_status(&app, "/v1/nodes"), None);
    sleep(Duration::from_millis(200)).await;
    assert_eq!(immediate_status(&app, "/v1/nodes"), Some(200));
}

#[tokio::test(start_paused = true)]
async fn the_error_names_only_the_seed_that_is_silent() {
    let network = MemoryNetwork::new(1);
    let [own, silent] = ["10.0.0.1:7280", "10.0.0.3:7280"].map(|it| it.parse().expect("valid"));
    network.partition(&[own], &[silent]);
    let app = first_of_three_seeds(&network).await;
    sleep(Duration::from_mins(2)).await;

    let (status, error) = error(&app, "GET", "/v1/nodes").await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(error.contains("the seed 10.0.0.3:7280 has not responded"), "{error}");
    assert!(error.contains("--no-wait"), "{error}");
}

/// Returns a node that has the state of its seed `a`, and still awaits that of another member.
async fn half_caught_up() -> ChitchatHandle {
    let network = MemoryNetwork::new(1);
    let seed = spawn(&network, "10.0.0.1", "a", &[("drain", "yes")]).await;
    let other = spawn(&network, "10.0.0.3", "c", &[]).await;
    other.set_many((0..8).map(|key| (key.to_string(), incompressible(50_000)))).expect("a write");
    sleep(Duration::from_secs(10)).await;

    network.set_conditions(Conditions::default().with_rate(20_000));
    let node = spawn(&network, "10.0.0.2", "b", &[]).await;
    until("the seed is listed", || node.snapshot().node("a").is_some()).await;
    drop((seed, other));
    node
}

#[tokio::test(start_paused = true)]
async fn own_keys_and_what_has_arrived_need_no_wait() {
    let app = router_with(half_caught_up().await, Access::full());

    for uri in
        ["/v1/self?prefix=k", "/v1/nodes/b?prefix=k", "/v1/nodes/a", "/v1/nodes/a?prefix=drain"]
    {
        assert_eq!(immediate_status(&app, uri), Some(200), "{uri}");
    }
    for uri in ["/v1/nodes/a?prefix=zone", "/v1/nodes/a?prefix=dra"] {
        assert_eq!(immediate_status(&app, uri), None, "{uri}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_state_is_arriving_is_not_reported_as_absent() {
    let network = MemoryNetwork::new(1);
    network.set_conditions(Conditions::default().with_rate(20_000));
    let seed = spawn(&network, "10.0.0.1", "a", &[]).await;
    let app = router(seed.clone());
    sleep(Duration::from_secs(10)).await;

    let _new = spawn(&network, "10.0.0.2", "b", &[("large", &incompressible(50_000))]).await;
    until("the transfer begins", || !seed.stats().transfers.is_empty()).await;

    let (status, error) = error(&app, "GET", "/v1/nodes/b").await;
    assert!(status == StatusCode::SERVICE_UNAVAILABLE && error.contains("arriving"), "{error}");
}
