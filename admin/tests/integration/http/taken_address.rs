//! A node of another cluster has an address that this node dials.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use chitchat::__internal::mark_stored_peers;
use chitchat::quic::QuicTransport;
use chitchat::tls::{ClusterCa, TlsConfig, generate_secret};
use chitchat::{ChitchatConfig, ChitchatHandle};
use chitchat_admin::api::{NodeCondition, ProblemKind};
use chitchat_admin::router;
use chitchat_test_support::clock::{in_virtual_time, pace};
use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::wait::until;
use tokio::time::sleep;

use crate::http::common::get;

const INTERVAL: Duration = Duration::from_millis(50);

fn new_secret() -> TlsConfig {
    TlsConfig::from_secret(generate_secret().expect("a secret")).expect("an identity")
}

fn new_ca(cluster: &str, name: &str) -> TlsConfig {
    let ca = ClusterCa::generate(cluster).expect("a CA");
    ca.issue(name).expect("a certificate").tls_config().expect("an identity")
}

async fn start(
    cluster: &str,
    name: &str,
    identity: TlsConfig,
    addr: SocketAddr,
    seeds: &[SocketAddr],
) -> ChitchatHandle {
    let builder = ChitchatConfig::builder(cluster, name).listen([addr]).seeds(seeds);
    let config = builder.gossip_interval(INTERVAL).tokio_clock().build().expect("a configuration");
    chitchat::spawn(config, QuicTransport::new(identity)).await.expect("the node starts")
}

/// Waits until the node has rejected a certificate, and returns the count behind the alert.
async fn reported_rejections(node: &ChitchatHandle) -> u64 {
    until("a rejection", || !node.stats().transport.identities_rejected.is_empty()).await;
    sleep(2 * INTERVAL).await;
    let reports = node.stats().reports;
    reports.identity_rejected + reports.rejected_by_peer
}

async fn is_rejected(app: &Router) -> bool {
    let condition: NodeCondition = get(app, "/v1/condition").await;
    condition.problems.iter().any(|problem| problem.kind == ProblemKind::Rejected)
}

#[test]
fn a_dead_members_address_counts_as_taken_unless_the_certificate_names_this_cluster() {
    for (cluster, name, identity) in [
        ("green", "other", new_secret()),
        ("green", "b", new_ca("green", "b")),
        ("blue", "b", new_secret()),
    ] {
        in_virtual_time(async {
            let [own, reused] = [reserved_addr(), reserved_addr()];
            let secret = new_secret();
            let node = start("blue", "a", secret.clone(), own, &[]).await;
            let app = router(node.clone());
            let member = start("blue", "b", secret, reused, &[own]).await;
            until("they meet", || node.snapshot().live_nodes().count() == 2).await;
            member.abort().await;
            until("it is dead", || node.snapshot().dead_nodes().count() == 1).await;

            let mut notices = node.notices();
            let _successor = start(cluster, name, identity, reused, &[]).await;

            let is_misconfigured = cluster == "blue";
            assert_eq!(reported_rejections(&node).await > 0, is_misconfigured, "{cluster} {name}");
            assert_eq!(is_rejected(&app).await, is_misconfigured);
            let notices: Vec<_> = std::iter::from_fn(|| notices.try_next()).collect();
            let notices = format!("{notices:?}");
            assert_eq!(notices.contains("the same secret"), is_misconfigured, "{notices}");
        });
    }
}

#[test]
fn another_cluster_is_reported_at_a_configured_seed_but_not_at_a_stored_peer() {
    for (cluster, is_stored, is_reported) in
        [("green", true, false), ("green", false, true), ("blue", true, true)]
    {
        in_virtual_time(async {
            let seed = reserved_addr();
            let _other = start(cluster, "b", new_secret(), seed, &[]).await;
            let node = start("blue", "a", new_secret(), reserved_addr(), &[seed]).await;
            if is_stored {
                mark_stored_peers(&node, &[seed.to_string()], &[]);
            }
            let app = router(node.clone());
            let mut notices = node.notices();

            assert_eq!(reported_rejections(&node).await > 0, is_reported, "{cluster} {is_stored}");
            assert_eq!(is_rejected(&app).await, is_reported);
            let notices: Vec<_> = std::iter::from_fn(|| notices.try_next()).collect();
            assert_eq!(format!("{notices:?}").contains("ForeignCluster"), !is_reported);
        });
    }
}

#[test]
fn a_rejection_is_over_once_its_address_is_no_longer_a_seed() {
    in_virtual_time(async {
        let [own, seed] = [reserved_addr(), reserved_addr()];
        let _other = start("blue", "b", new_secret(), seed, &[]).await;
        let node = start("blue", "a", new_secret(), own, &[seed]).await;
        let app = router(node.clone());
        reported_rejections(&node).await;
        assert!(is_rejected(&app).await);

        node.set_seeds([own]).expect("it runs");

        assert!(!is_rejected(&app).await);
    });
}

/// Otherwise a rollout would continue past a first node that has the wrong secret.
#[tokio::test(start_paused = true)]
async fn a_first_node_does_not_stop_waiting_for_a_stored_peer_that_it_rejects() {
    for (cluster, is_alone) in [("blue", false), ("green", true)] {
        let pacing = tokio::spawn(pace());
        let stored = reserved_addr();
        let _peer = start(cluster, "b", new_secret(), stored, &[]).await;
        let node = start("blue", "a", new_secret(), reserved_addr(), &[stored]).await;
        mark_stored_peers(&node, &[stored.to_string()], &[]);
        let app = router(node.clone());
        reported_rejections(&node).await;

        // Later handshakes may time out, because the clock no longer waits for the kernel.
        pacing.abort();
        sleep(Duration::from_secs(65)).await;

        let condition: NodeCondition = get(&app, "/v1/condition").await;
        assert_eq!(condition.caught_up, is_alone, "{cluster}: {condition:?}");
    }
}
