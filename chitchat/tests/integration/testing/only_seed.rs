//! A node that is its own only seed cannot tell a restart from the start of a new cluster.

use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, for_each_seed};
use chitchat::transport::memory::Conditions;
use chitchat_test_support::size::seeds_to_run;

use crate::common::noise;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// Six gossip intervals.
const BOOTSTRAP_WAIT: Duration = Duration::from_secs(3);

/// Node 0 is the seed of all others. With an even random seed, it has none itself.
async fn start(seed: u64, nodes: usize) -> Cluster {
    let first = ClusterBuilder::new(seed, 1).start().await.node(0).local_addrs()[0];
    ClusterBuilder::new(seed, nodes)
        .configure(move |index, node| node.seeds((index > 0 || seed % 2 == 1).then_some(first)))
        .pace(MS)
        .start()
        .await
}

/// Starts five nodes, lets each write a key, and crashes the seed.
async fn cluster_without_its_seed(seed: u64, value: &str) -> Cluster {
    let mut cluster = start(seed, 5).await;
    for node in 1..5 {
        cluster.node(node).set("backend", value).unwrap();
    }
    cluster.until_converged().await;
    cluster.run_for(10 * SECOND).await;

    cluster.crash(0);
    cluster.run_for(5 * SECOND).await;
    cluster
}

/// Waits until these nodes are synced, and checks that none is without the four backends.
async fn expect_complete_views(cluster: &mut Cluster, nodes: &'static [usize]) {
    cluster.always("a synced node has all backends", move |cluster| {
        nodes.iter().map(|node| cluster.node(*node)).filter(|node| node.is_synced()).all(|node| {
            node.snapshot().live_nodes().filter_map(|state| state.get("backend")).count() == 4
        })
    });
    let are_synced = |cluster: &Cluster| nodes.iter().all(|node| cluster.node(*node).is_synced());
    cluster.until_within(30 * SECOND, "they are synced", are_synced).await;
}

#[test]
fn a_restarted_seed_is_synced_only_with_its_cluster() {
    for_each_seed(seeds_to_run(20), async |seed| {
        let mut cluster = cluster_without_its_seed(seed, "up").await;
        cluster.restart(0).await;
        let restarted_at = cluster.elapsed();

        expect_complete_views(&mut cluster, &[0]).await;
        assert!(cluster.elapsed() - restarted_at < BOOTSTRAP_WAIT, "a member has vouched");
    });
}

#[test]
fn a_restarted_seed_waits_for_states_that_take_longer_than_six_intervals() {
    for_each_seed(2, async |seed| {
        let mut cluster = cluster_without_its_seed(seed, &noise(seed, 50_000)).await;
        cluster.set_conditions(Conditions::default().with_rate(25_000));
        cluster.restart(0).await;
        let restarted_at = cluster.elapsed();

        expect_complete_views(&mut cluster, &[0]).await;
        assert!(cluster.elapsed() - restarted_at > BOOTSTRAP_WAIT);
    });
}

/// New nodes contact their seed more often than members do, so they reach it first.
#[test]
fn nodes_that_have_waited_for_a_restarted_seed_do_not_form_a_cluster_with_it() {
    for waited in [Duration::ZERO, 10 * SECOND] {
        for_each_seed(seeds_to_run(20), async |seed| {
            let mut cluster = cluster_without_its_seed(seed, "up").await;
            cluster.add_node().await;
            cluster.add_node().await;
            cluster.run_for(waited).await;

            cluster.partition(&[0], &[1, 2, 3, 4]);
            cluster.restart(0).await;
            cluster.run_for(SECOND).await;
            cluster.heal();
            expect_complete_views(&mut cluster, &[0, 5, 6]).await;
        });
    }
}

#[test]
fn a_new_cluster_is_ready_immediately_and_synced_after_six_intervals() {
    for nodes in [1, 3] {
        for_each_seed(2, async |seed| {
            let mut cluster = start(seed, nodes).await;
            let are_ready =
                |cluster: &Cluster| (0..nodes).all(|node| cluster.node(node).is_ready());
            cluster.until_within(250 * MS, "all are ready", are_ready).await;

            cluster.run_for(BOOTSTRAP_WAIT - MS - cluster.elapsed()).await;
            assert!((0..nodes).all(|node| !cluster.node(node).is_synced()));

            let are_synced =
                |cluster: &Cluster| (0..nodes).all(|node| cluster.node(node).is_synced());
            cluster.until_within(2 * SECOND, "all are synced", are_synced).await;
        });
    }
}

#[test]
fn a_node_is_synced_although_its_new_seed_stops_right_after_the_join() {
    for_each_seed(2, async |seed| {
        let mut cluster = start(seed, 2).await;
        cluster.node(1).joined().await.unwrap();
        cluster.crash(0);
        cluster.until_within(10 * SECOND, "it is synced", |it| it.node(1).is_synced()).await;
    });
}

/// Starts a seed that finds a node which has waited for it, and has not been synced by it yet.
async fn seed_with_an_elder(seed: u64) -> Cluster {
    let mut cluster = start(seed, 1).await;
    cluster.crash(0);
    cluster.add_node().await;
    cluster.run_for(5 * SECOND).await;

    cluster.restart(0).await;
    cluster.until("the elder is ready", |cluster| cluster.node(1).is_ready()).await;
    cluster.run_for(SECOND).await;
    cluster
}

#[test]
fn a_seed_waits_six_intervals_after_its_last_elder_has_left_or_closed_its_port() {
    for leaves in [true, false] {
        for_each_seed(2, async |seed| {
            let mut cluster = seed_with_an_elder(seed).await;
            if leaves {
                cluster.leave(1).await;
            } else {
                cluster.crash_process(1);
            }

            cluster.run_for(2 * SECOND).await;
            assert!(!cluster.node(0).is_synced());

            cluster.add_node().await;
            let are_synced = |it: &Cluster| it.node(0).is_synced() && it.node(2).is_synced();
            cluster.until_within(8 * SECOND, "both are synced", are_synced).await;
        });
    }
}

#[test]
fn a_seed_waits_a_minute_for_an_elder_that_has_fallen_silent() {
    for_each_seed(2, async |seed| {
        let mut cluster = seed_with_an_elder(seed).await;
        cluster.crash(1);

        cluster.run_for(55 * SECOND).await;
        assert!(!cluster.node(0).is_synced());
        cluster.until_within(15 * SECOND, "it is synced", |it| it.node(0).is_synced()).await;
    });
}

#[test]
fn an_elder_that_leaves_does_not_end_the_wait_for_one_that_has_fallen_silent() {
    for [leaver, silent] in [[1, 2], [2, 1]] {
        for_each_seed(2, async |seed| {
            let mut cluster = start(seed, 1).await;
            cluster.crash(0);
            cluster.add_node().await;
            cluster.add_node().await;
            cluster.run_for(5 * SECOND).await;
            cluster.restart(0).await;
            cluster.run_for(SECOND).await;

            cluster.crash(silent);
            cluster.leave(leaver).await;
            cluster.run_for(50 * SECOND).await;
            assert!(!cluster.node(0).is_synced());
        });
    }
}

#[test]
fn a_seed_bootstraps_alone_if_the_other_process_has_crashed_but_not_if_its_host_has() {
    for is_host_up in [true, false] {
        for_each_seed(1, async |seed| {
            let mut cluster = ClusterBuilder::new(seed, 2).start().await;
            cluster.crash(0);
            if is_host_up {
                cluster.crash_process(1);
            } else {
                cluster.crash(1);
            }

            cluster.restart(0).await;
            cluster.run_for(90 * SECOND).await;
            assert_eq!(cluster.node(0).is_synced(), is_host_up);
        });
    }
}
