//! A node that restarts with the addresses of its former peers as additional seeds.

use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use chitchat::__internal::{mark_stored_peers, rejoined};
use chitchat::transport::memory::{Conditions, MemoryNetwork};
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_admin::api::{NodeCondition, ProblemKind, Values};
use chitchat_admin::{Access, router, router_with};
use chitchat_test_support::text::incompressible;
use chitchat_test_support::wait::{soon, until};
use tokio::time::sleep;

use crate::http::common::{ask, error, get};

const OWN: &str = "10.0.0.1:7280";
const STORED: &str = "10.0.0.2:7280";
const MINUTE: Duration = Duration::from_mins(1);

/// A network on which an address without a node is silent, instead of closed.
fn silent_network() -> MemoryNetwork {
    let network = MemoryNetwork::new(1);
    let mut conditions = Conditions::default();
    conditions.report_unreachable = false;
    network.set_conditions(conditions);
    network
}

async fn restart(network: &MemoryNetwork, configured: &[&str]) -> ChitchatHandle {
    let builder = ChitchatConfig::builder("test", "a").listen([OWN]).tokio_clock();
    let config = builder.seeds([configured, &[STORED]].concat()).build().expect("a configuration");
    let node = chitchat::spawn(config, network.transport()).await.expect("the node starts");
    let configured = Vec::from_iter(configured.iter().map(ToString::to_string));
    mark_stored_peers(&node, &[STORED.to_owned()], &configured);
    node
}

/// It has no seeds, so only the restarted node can bring the two together.
async fn stored_peer(network: &MemoryNetwork) -> ChitchatHandle {
    let config = ChitchatConfig::builder("test", "b").listen([STORED]).tokio_clock().build();
    chitchat::spawn(config.expect("a configuration"), network.transport()).await.expect("it starts")
}

async fn condition(app: &Router) -> NodeCondition {
    get(app, "/v1/condition").await
}

#[tokio::test(start_paused = true)]
async fn a_first_node_waits_a_minute_for_stored_peers_and_keeps_trying_them() {
    // The last seed is the host's own name, as Debian resolves it.
    for configured in [&[][..], &[OWN], &["127.0.1.1:7280"]] {
        let network = silent_network();
        let node = restart(&network, configured).await;
        let app = router(node.clone());

        sleep(MINUTE / 2).await;
        let waiting = condition(&app).await;
        assert!(waiting.ready && !waiting.caught_up, "{waiting:?}");

        sleep(MINUTE / 2).await;
        let alone = condition(&app).await;
        assert!(alone.caught_up && alone.ready, "{configured:?}: {alone:?}");

        let _peer = stored_peer(&network).await;
        until("they meet", || node.snapshot().live_nodes().count() == 2).await;
        assert_eq!(condition(&app).await.problems, []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_node_is_soon_caught_up_if_all_ports_are_closed() {
    for configured in [&[][..], &[OWN], &[OWN, "10.0.0.3:7280", "10.0.0.4:7280"]] {
        let app = router(restart(&MemoryNetwork::new(1), configured).await);

        sleep(Duration::from_secs(7)).await;
        assert!(condition(&app).await.caught_up, "{configured:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lists_stay_stale_despite_closed_ports_even_if_the_stored_peer_is_also_a_seed() {
    for configured in [&[][..], &[OWN, "10.0.0.3:7280"], &[OWN, STORED]] {
        let node = restart(&MemoryNetwork::new(1), configured).await;
        let app = router_with(node.clone(), Access::full());
        let is_stale = async || get::<Values>(&app, "/v1/values").await.stale;

        sleep(2 * MINUTE).await;
        assert!(is_stale().await, "{configured:?}");
        assert_eq!(condition(&app).await.problems[0].details.as_deref(), Some(STORED));

        mark_stored_peers(&node, &[], &[]);
        assert!(!is_stale().await, "{configured:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_node_reports_its_stored_peers_for_as_long_as_they_are_missing() {
    let node = restart(&silent_network(), &[OWN]).await;
    let app = router(node.clone());

    for (pause, is_waiting) in [(MINUTE / 2, true), (10 * MINUTE, false)] {
        sleep(pause).await;
        let NodeCondition { ready, caught_up, problems, .. } = condition(&app).await;
        assert!(ready && caught_up != is_waiting);

        let [problem] = &problems[..] else { panic!("{problems:?}") };
        assert_eq!(problem.reason, "no stored peer has responded");
        assert_eq!((problem.kind, problem.details.as_deref()), (ProblemKind::Alone, Some(STORED)));
        for advice in ["a stored peer is running", "transport", "firewall", "7280", "forget"] {
            assert!(problem.remedy.contains(advice), "{}", problem.remedy);
        }
        assert_eq!(problem.remedy.contains("a minute"), is_waiting, "{}", problem.remedy);
    }

    node.set_seeds([OWN]).expect("it runs");
    mark_stored_peers(&node, &[], &[]);
    assert_eq!(condition(&app).await.problems, []);
}

#[tokio::test(start_paused = true)]
async fn a_read_names_what_the_node_waits_for_and_how_to_end_that() {
    for (configured, awaited, remedy) in [
        (&[OWN][..], "the stored peer 10.0.0.2:7280 has not", "`chitchat forget`"),
        (&[OWN, STORED], "the seed 10.0.0.2:7280 has not", "remove it from `seeds`"),
    ] {
        let app = router(restart(&silent_network(), configured).await);

        let (_, error) = error(&app, "GET", "/v1/nodes").await;
        assert!(error.contains(awaited) && error.contains(remedy), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_waiting_for_a_configured_seed_and_names_stored_peers_separately() {
    let app = router(restart(&MemoryNetwork::new(1), &["10.0.0.9:7280"]).await);
    sleep(10 * MINUTE).await;

    let NodeCondition { caught_up, problems, .. } = condition(&app).await;
    assert!(!caught_up);
    assert_eq!(problems[0].reason, "no seed has responded");
    assert_eq!(problems[0].details.as_deref(), Some("10.0.0.9:7280; stored peers: 10.0.0.2:7280"));
}

#[tokio::test(start_paused = true)]
async fn the_state_of_a_stored_peer_that_replies_is_awaited_beyond_the_minute() {
    let network = MemoryNetwork::new(1);
    network.set_conditions(Conditions::default().with_rate(5_000));
    let peer = stored_peer(&network).await;
    for key in 0..12 {
        peer.set(key.to_string(), incompressible(50_000)).expect("a write");
    }
    sleep(MINUTE).await;

    let node = restart(&network, &[OWN]).await;
    let app = router(node.clone());
    sleep(MINUTE + MINUTE / 6).await;

    assert!(node.snapshot().node("b").is_none_or(|state| state.num_key_values() < 12));
    assert!(!condition(&app).await.caught_up);
}

#[tokio::test(start_paused = true)]
async fn a_first_node_lists_no_targets_until_it_has_rejoined_a_stored_peer() {
    let network = MemoryNetwork::new(1);
    let node = restart(&network, &[OWN]).await;
    let app = router_with(node.clone(), Access::full());
    let status = async || ask(&app, "GET", "/v1/targets?port-key=port", "").await.0;

    sleep(10 * MINUTE).await;
    assert_eq!(status().await, StatusCode::SERVICE_UNAVAILABLE);

    let _peer = stored_peer(&network).await;
    soon("it rejoins", rejoined(&node)).await.expect("it runs");
    assert_eq!(status().await, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_first_node_reports_no_member_as_missing_until_it_has_rejoined_a_stored_peer() {
    let network = MemoryNetwork::new(1);
    let node = restart(&network, &[OWN]).await;
    let app = router(node.clone());
    let status = async |path| ask(&app, "GET", path, "").await.0;

    sleep(10 * MINUTE).await;
    assert_eq!(status("/v1/nodes/b").await, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(status("/v1/nodes/b?wait=false").await, StatusCode::NOT_FOUND);
    assert_eq!(status("/v1/nodes/a").await, StatusCode::OK);

    let _peer = stored_peer(&network).await;
    soon("it rejoins", rejoined(&node)).await.expect("it runs");
    assert_eq!(status("/v1/nodes/c").await, StatusCode::NOT_FOUND);
}

#[tokio::test(start_paused = true)]
async fn a_first_node_lists_no_targets_while_the_state_of_a_late_stored_peer_is_arriving() {
    let network = MemoryNetwork::new(1);
    network.set_conditions(Conditions::default().with_rate(5_000));
    let node = restart(&network, &[OWN]).await;
    let app = router_with(node.clone(), Access::full());
    let status = async || ask(&app, "GET", "/v1/targets?port-key=port", "").await.0;
    sleep(2 * MINUTE).await;

    let peer = stored_peer(&network).await;
    for key in 0..12 {
        peer.set(key.to_string(), incompressible(50_000)).expect("a write");
    }

    for seconds in 0.. {
        if node.snapshot().node("b").is_some() {
            break;
        }
        assert!(seconds < 600, "the state does not arrive");
        assert_eq!(status().await, StatusCode::SERVICE_UNAVAILABLE, "after {seconds} s");
        sleep(Duration::from_secs(1)).await;
    }
    soon("it rejoins", rejoined(&node)).await.expect("it runs");
    assert_eq!(status().await, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_list_omits_the_other_nodes_until_all_their_states_have_arrived() {
    let network = MemoryNetwork::new(1);
    let peer = stored_peer(&network).await;
    peer.set("web", "b").expect("a write");
    let config = ChitchatConfig::builder("test", "c").listen(["10.0.0.3:7280"]).seeds([STORED]);
    let config = config.tokio_clock().build().expect("a configuration");
    let large = chitchat::spawn(config, network.transport()).await.expect("it starts");
    large.set_many([("web", "c"), ("large", &incompressible(50_000))]).expect("a write");
    sleep(MINUTE / 6).await;

    let [own, others @ ..] = [OWN, STORED, "10.0.0.3:7280"].map(|it| it.parse().expect("valid"));
    network.partition(&[own], &others);
    let node = restart(&network, &[OWN]).await;
    let app = router_with(node.clone(), Access::full());
    let list = async || {
        let Values { stale, values, .. } = get(&app, "/v1/values?prefix=web").await;
        (stale, values.len())
    };
    sleep(MINUTE).await;

    network.set_conditions(Conditions::default().with_rate(10_000));
    network.heal();
    until("one state arrives", || node.snapshot().node("b").is_some()).await;
    assert_eq!(list().await, (true, 0));

    soon("it rejoins", rejoined(&node)).await.expect("it runs");
    assert_eq!(list().await, (false, 2));
}

#[tokio::test(start_paused = true)]
async fn stored_peers_no_longer_matter_once_the_node_has_joined() {
    let network = MemoryNetwork::new(1);
    let peer = stored_peer(&network).await;
    let node = restart(&network, &[OWN]).await;
    let app = router_with(node.clone(), Access::full());
    until("it rejoins", || node.is_synced() && node.snapshot().len() == 2).await;

    peer.leave().await.expect("it leaves");
    peer.shutdown().await.expect("it stops");

    for _ in 0..3 {
        sleep(MINUTE).await;
        assert_eq!(condition(&app).await.problems, []);
        assert_eq!(ask(&app, "GET", "/v1/targets?port-key=port", "").await.0, StatusCode::OK);
    }
}
