//! A node that shuts down without leaving first hands its last write to a peer.

use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, for_each_seed};
use chitchat::transport::memory::Conditions;
use chitchat::{CloseReason, Error, NodeStatus};
use chitchat_test_support::size::seeds_to_run;
use futures_util::future::join_all;

use crate::common::{noise, value};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Every second seed has connections.
async fn cluster(seed: u64, nodes: usize) -> Cluster {
    let mut cluster = ClusterBuilder::new(seed, nodes)
        .transport(move |_, plain| if seed % 2 == 1 { plain.with_connections() } else { plain })
        .pace(100 * MS)
        .start()
        .await;
    cluster.until_converged().await;
    cluster.run_rounds(10).await;
    cluster
}

/// Shuts these nodes down concurrently, and returns how long that took.
async fn shut_down(cluster: &Cluster, nodes: impl IntoIterator<Item = usize>) -> Duration {
    let begin = cluster.elapsed();
    let shutdowns = nodes.into_iter().map(|node| cluster.node(node).shutdown());
    assert!(join_all(shutdowns).await.iter().all(Result::is_ok));
    cluster.elapsed() - begin
}

fn has_last_write(cluster: &Cluster, reader: usize, writer: usize, last: &str) -> bool {
    let snapshot = cluster.node(reader).snapshot();
    value(&snapshot, &format!("node-{writer}"), "last").as_deref() == Some(last)
}

#[test]
fn a_peer_has_the_last_write_when_a_shutdown_returns_and_sees_no_leave() {
    for len in [10, 30_000, 60_000] {
        for_each_seed(seeds_to_run(20), async |seed| {
            let mut cluster = cluster(seed, 2).await;
            let last = noise(seed, len);
            cluster.node(1).set("last", &last).unwrap();

            assert!(shut_down(&cluster, [1]).await < SECOND);
            assert!(has_last_write(&cluster, 0, 1, &last));

            cluster.until_live(0, &[0]).await;
            assert_eq!(cluster.node(0).snapshot().with_status(NodeStatus::Dead).count(), 1);
        });
    }
}

#[test]
fn a_shutdown_outlasts_a_short_outage_and_rejects_later_writes() {
    for_each_seed(seeds_to_run(20), async |seed| {
        let mut cluster = cluster(seed, 2).await;
        let node = cluster.node(1).clone();
        cluster.isolate(1);
        node.set("last", "word").unwrap();

        let outage = async {
            cluster.run_for(2 * SECOND).await;
            assert!(!node.is_closed());
            let closed = Error::Closed { reason: CloseReason::Shutdown };
            assert_eq!(node.set("last", "too late"), Err(closed.clone()));
            assert_eq!(node.set_many([("last", "too late")]), Err(closed.clone()));
            assert_eq!(node.leave().await, Err(closed));
            cluster.heal();
        };
        tokio::join!(node.shutdown(), outage).0.unwrap();
        assert!(has_last_write(&cluster, 0, 1, "word"));
    });
}

#[test]
fn a_shutdown_takes_no_time_if_a_peer_has_the_last_write() {
    for nodes in [2, 10] {
        for_each_seed(seeds_to_run(20), async |seed| {
            let mut cluster = cluster(seed, nodes).await;
            cluster.node(1).set("last", "word").unwrap();
            cluster.run_rounds(2).await;

            cluster.isolate(1);
            assert_eq!(shut_down(&cluster, [1]).await, Duration::ZERO);
        });
    }
}

#[test]
fn a_shutdown_takes_no_time_without_a_live_peer() {
    for_each_seed(2, async |seed| {
        let mut cluster = cluster(seed, 2).await;
        cluster.crash(0);
        cluster.until_live(1, &[1]).await;
        // This one has not reached a seed yet.
        cluster.add_node().await;

        for node in [1, 2] {
            cluster.node(node).set("last", "word").unwrap();
        }
        assert_eq!(shut_down(&cluster, [1, 2]).await, Duration::ZERO);
    });
}

#[test]
fn a_shutdown_ends_when_the_last_peer_is_marked_dead_or_after_15_seconds() {
    for_each_seed(2, async |seed| {
        let mut crashed = cluster(seed, 2).await;
        crashed.crash(0);
        crashed.node(1).set("last", "word").unwrap();
        assert!(shut_down(&crashed, [1]).await < 15 * SECOND);
        assert_eq!(crashed.live(1), [1]);

        let mut slow = cluster(seed, 2).await;
        slow.set_conditions(Conditions::default().with_rate(20_000));
        slow.node(1).set_many((0..60).map(|key| (key.to_string(), noise(key, 10_000)))).unwrap();
        let took = shut_down(&slow, [1]).await;
        assert!((15 * SECOND..16 * SECOND).contains(&took), "{took:?}");
    });
}

#[test]
fn a_write_is_unconfirmed_again_once_the_only_peer_that_had_it_has_restarted() {
    for_each_seed(2, async |seed| {
        let mut cluster = cluster(seed, 2).await;
        let last = noise(seed, 60_000);
        cluster.node(1).set("last", &last).unwrap();
        cluster.run_rounds(4).await;

        cluster.crash(0);
        cluster.set_conditions(Conditions::default().with_rate(20_000));
        cluster.restart(0).await;
        let peer = cluster.node(0).id();
        let has_seen_restart = |cluster: &Cluster| {
            cluster.node(1).snapshot().live_nodes().any(|state| *state.id() == peer)
        };
        cluster.until("the restart is detected", has_seen_restart).await;

        shut_down(&cluster, [1]).await;
        assert!(has_last_write(&cluster, 0, 1, &last));
    });
}

#[test]
fn nodes_that_shut_down_together_do_not_rely_on_each_other() {
    for_each_seed(seeds_to_run(20), async |seed| {
        let mut cluster = cluster(seed, 6).await;
        let last = noise(seed, 30_000);
        for node in 1..6 {
            cluster.node(node).set("last", &last).unwrap();
        }

        shut_down(&cluster, 1..6).await;
        cluster.run_rounds(2).await;
        assert!((1..6).all(|writer| has_last_write(&cluster, 0, writer, &last)));
    });
}

/// At worst, a node outlives all its peers, and waits until it has marked them dead.
#[test]
fn a_whole_cluster_shuts_down_before_the_time_limit_whether_together_or_in_turn() {
    for (nodes, len) in [(2, 10), (10, 10), (2, 30_000), (10, 30_000)] {
        for_each_seed(seeds_to_run(20), async |seed| {
            let (together, in_turn) = (cluster(seed, nodes).await, cluster(seed, nodes).await);
            for node in 0..nodes {
                together.node(node).set("last", noise(seed, len)).unwrap();
            }
            let took = shut_down(&together, 0..nodes).await;
            assert!(took < 12 * SECOND, "together, {nodes} nodes with {len} bytes: {took:?}");

            for node in 0..nodes {
                in_turn.node(node).set("last", noise(seed, len)).unwrap();
            }
            for node in 0..nodes {
                let took = shut_down(&in_turn, [node]).await;
                assert!(took < 12 * SECOND, "node {node} of {nodes} with {len} bytes: {took:?}");
            }
        });
    }
}

#[test]
fn a_shutdown_does_not_wait_again_after_a_leave_has_timed_out() {
    for_each_seed(2, async |seed| {
        let mut cluster = cluster(seed, 2).await;
        cluster.set_conditions(Conditions::default().with_rate(20_000));
        let keys = (0..60).map(|key| (key.to_string(), noise(key, 10_000)));
        cluster.node(1).set_many(keys).unwrap();

        assert_eq!(cluster.node(1).leave().await.unwrap().confirmed, 0);
        assert!(shut_down(&cluster, [1]).await < SECOND);
    });
}

#[test]
fn an_abort_hands_nothing_over_and_cuts_a_shutdown_short() {
    for_each_seed(2, async |seed| {
        let mut cluster = cluster(seed, 3).await;
        cluster.isolate(2);
        let begin = cluster.elapsed();
        for node in [1, 2] {
            cluster.node(node).set("last", "word").unwrap();
        }

        cluster.node(1).abort().await;
        let abort_later = async {
            tokio::time::sleep(SECOND).await;
            cluster.node(2).abort().await;
        };
        tokio::join!(cluster.node(2).shutdown(), abort_later).0.unwrap();

        assert_eq!(cluster.elapsed() - begin, SECOND);
        assert!(!has_last_write(&cluster, 0, 1, "word"));
    });
}
