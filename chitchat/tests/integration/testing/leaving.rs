//! A node's last writes arrive, whoever else leaves.

use std::ops::Range;
use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, for_each_seed};
use chitchat::transport::memory::Conditions;
use chitchat::{LeaveOutcome, NodeStatus};
use chitchat_test_support::size::{quick_or_full, seeds_to_run};
use futures_util::future::join_all;

const MS: Duration = Duration::from_millis(1);

/// Every second seed has connections.
async fn cluster(seed: u64, nodes: usize, latency: Range<u32>) -> Cluster {
    let mut cluster = ClusterBuilder::new(seed, nodes)
        .transport(move |_, plain| if seed % 2 == 1 { plain.with_connections() } else { plain })
        .conditions(Conditions::default().with_latency(MS * latency.start..=MS * latency.end))
        .pace(100 * MS)
        .start()
        .await;
    cluster.until_converged().await;
    cluster.run_rounds(10).await;
    cluster
}

/// Each of the nodes sets a key, leaves and shuts down, `apart` after the one before.
async fn leave(
    cluster: &Cluster,
    nodes: Range<usize>,
    value: &str,
    apart: Duration,
) -> Vec<LeaveOutcome> {
    let leaves = nodes.zip(0..).map(|(index, turn)| async move {
        let node = cluster.node(index);
        tokio::time::sleep(apart * turn).await;
        node.set("last", value).unwrap();
        let outcome = node.leave().await.unwrap();
        node.shutdown().await.unwrap();
        outcome
    });
    join_all(leaves).await
}

/// The first `stay` nodes remain, and get the last write of all others.
async fn scale_in(mut cluster: Cluster, stay: usize, value: &str, apart: Duration) {
    let outcomes = leave(&cluster, stay..cluster.len(), value, apart).await;
    assert!(outcomes.iter().all(|outcome| outcome.confirmed > 0), "{outcomes:?}");
    cluster.run_rounds(20).await;
    for reader in 0..stay {
        let snapshot = cluster.node(reader).snapshot();
        let left = snapshot.with_status(NodeStatus::Left);
        let complete = left.filter(|state| state.get("last") == Some(value));
        assert_eq!(complete.count(), cluster.len() - stay, "{}", cluster.report());
    }
}

fn long_value(len: u64) -> String {
    let word = |index: u64| format!("{:016x}", index.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    (0..len / 16).map(word).collect()
}

#[test]
fn nodes_that_leave_at_the_same_moment_lose_no_write() {
    for stay in [8, 5] {
        for_each_seed(quick_or_full(2, 10), async |seed| {
            scale_in(cluster(seed, 10, 1..3).await, stay, &long_value(20_000), Duration::ZERO)
                .await;
        });
    }
}

/// The first ones are confirmed by nodes that leave a moment later.
#[test]
fn three_of_thirty_nodes_stay_and_see_all_others_as_left() {
    // Three seeds cover every gap between the leaves, and both kinds of transport.
    for_each_seed(quick_or_full(3, 6), async |seed| {
        let mut cluster = cluster(seed, 30, 1..3).await;
        // Without a new write, a leave takes a single round trip.
        for node in 3..30 {
            cluster.node(node).set("last", "word").unwrap();
        }
        cluster.until_converged().await;
        scale_in(cluster, 3, "word", MS * [0, 1, 4][seed as usize % 3]).await;
    });
}

#[test]
fn a_leave_takes_the_time_that_a_long_link_needs() {
    for_each_seed(quick_or_full(2, 10), async |seed| {
        scale_in(cluster(seed, 2, 200..200).await, 1, &long_value(50_000), Duration::ZERO).await;
        scale_in(cluster(seed, 2, 300..300).await, 1, "word", Duration::ZERO).await;
    });
}

#[test]
fn a_lone_leave_takes_one_round_trip() {
    for_each_seed(seeds_to_run(5), async |seed| {
        let cluster = cluster(seed * 2, 10, 2..2).await;
        let begin = cluster.elapsed();
        let outcome = cluster.node(9).leave().await.unwrap();
        assert!(outcome.confirmed >= 3 && outcome.needed == 3, "{outcome:?}");
        assert!(cluster.elapsed() - begin <= 5 * MS, "{:?}", cluster.elapsed() - begin);
    });
}

#[test]
fn when_all_nodes_leave_each_is_done_before_its_limit_and_none_claims_a_confirmation() {
    for nodes in quick_or_full(vec![3, 10], vec![3, 10, 20]) {
        for_each_seed(2, async |seed| {
            let cluster = cluster(seed, nodes, 1..3).await;
            let begin = cluster.elapsed();
            let outcomes = leave(&cluster, 0..cluster.len(), "word", Duration::ZERO).await;
            assert!(outcomes.iter().all(|outcome| outcome.confirmed == 0), "{outcomes:?}");
            // A node that has missed another's leave waits until it has marked that one dead.
            assert!(cluster.elapsed() - begin < 12_000 * MS, "{outcomes:?}\n{}", cluster.report());
        });
    }
}

#[test]
fn a_node_that_takes_all_peers_for_dead_still_tries_them() {
    for_each_seed(quick_or_full(2, 4), async |seed| {
        let mut cluster = cluster(seed, 3, 1..3).await;
        cluster.isolate(2);
        cluster.until_live(2, &[2]).await;
        cluster.heal();
        scale_in(cluster, 2, "word", Duration::ZERO).await;
    });
}

#[test]
fn a_write_that_must_be_pulled_does_not_hold_up_a_leave() {
    for len in [6_000, 60_000] {
        for_each_seed(quick_or_full(2, 20), async |seed| {
            let cluster = cluster(seed, 2, 1..3).await;
            let begin = cluster.elapsed();
            let value = long_value(len);
            let outcomes = leave(&cluster, 1..2, &value, Duration::ZERO).await;
            assert_eq!(outcomes[0].confirmed, 1, "{}", cluster.report());
            assert!(cluster.elapsed() - begin < 200 * MS, "{}", cluster.report());
        });
    }
}

#[test]
fn a_node_that_leaves_right_after_its_start_hands_its_writes_to_a_seed() {
    for_each_seed(quick_or_full(3, 12), async |seed| {
        let latency = if seed % 4 < 2 { 1..3 } else { 200..300 };
        let mut cluster = cluster(seed, 3, latency).await;
        cluster.add_node().await;
        let value = long_value([16, 6_000, 50_000][seed as usize % 3]);
        scale_in(cluster, 3, &value, Duration::ZERO).await;
    });
}

#[test]
fn a_leave_says_so_if_neither_a_seed_nor_a_dead_member_has_answered() {
    for_each_seed(2, async |seed| {
        let mut cluster = cluster(seed, 3, 1..3).await;
        cluster.isolate(2);
        cluster.until_live(2, &[2]).await;
        (0..2).for_each(|seed| cluster.crash(seed));
        cluster.add_node().await;
        cluster.isolate(3);
        for outcome in leave(&cluster, 2..4, "word", Duration::ZERO).await {
            assert_eq!((outcome.confirmed, outcome.needed), (0, 1));
        }
    });
}

#[test]
fn a_leave_outlasts_an_outage_that_marks_no_node_dead() {
    for nodes in [2, 5] {
        for_each_seed(quick_or_full(2, 10), async |seed| {
            let mut cluster = cluster(seed, nodes, 1..3).await;
            let node = cluster.node(1).clone();
            cluster.isolate(1);
            node.set("last", "word").unwrap();

            let outage = async {
                cluster.run_for(2_000 * MS).await;
                cluster.heal();
            };
            let outcome = tokio::join!(node.leave(), outage).0.unwrap();
            assert!(outcome.confirmed > 0, "{outcome:?}");
        });
    }
}
