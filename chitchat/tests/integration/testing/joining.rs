//! What a node has when it has joined.

use std::sync::Arc;
use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, for_each_seed};
use chitchat::transport::memory::Conditions;
use chitchat::{ChitchatConfigBuilder, ClusterStateSnapshot, Limits, Notice, OperatorNotice};
use chitchat_test_support::size::{quick_or_full, seeds_to_run};

use crate::common::soon;

/// A running cluster of eight nodes with 5,000 keys together.
async fn cluster(seed: u64) -> Cluster {
    let mut cluster = ClusterBuilder::new(seed, 8).configure(with_keys).start().await;
    cluster.until_converged().await;
    cluster
        .until("the seeds are synced", |cluster| (0..3).all(|seed| cluster.node(seed).is_synced()))
        .await;
    let snapshot = cluster.node(0).snapshot();
    assert_eq!(snapshot.nodes().map(|node| node.num_key_values()).sum::<usize>(), 5_000);
    cluster
}

fn with_keys(index: usize, node: ChitchatConfigBuilder) -> ChitchatConfigBuilder {
    let keys = if index < 8 { 0..625 } else { 0..1 };
    node.initial_key_values(keys.map(|key| (format!("{index}/{key}"), "x".repeat(30))))
}

/// Adds a node, and waits until it has joined. Returns how long that took.
async fn join(cluster: &mut Cluster) -> Duration {
    let newcomer = cluster.add_node().await;
    let start = cluster.elapsed();
    // What the seeds have before the first request arrives. One of them replies.
    let before = [0, 1, 2].map(|seed| cluster.node(seed).snapshot());
    let now = joined(cluster, newcomer).await;
    let missing = before.map(|before| missing(&now, &before));
    assert!(missing.iter().any(Option::is_none), "{missing:?}");
    cluster.elapsed() - start
}

/// What a node has once it has joined.
async fn joined(cluster: &Cluster, node: usize) -> Arc<ClusterStateSnapshot> {
    let node = cluster.node(node);
    let joined = tokio::time::timeout(Duration::from_mins(1), node.joined()).await;
    joined.unwrap_or_else(|_| panic!("not joined: {}", cluster.report())).expect("it runs");
    node.snapshot()
}

/// The first node of which something is missing that was there before.
fn missing(now: &ClusterStateSnapshot, before: &ClusterStateSnapshot) -> Option<String> {
    before.nodes().find_map(|before| {
        let id = before.id();
        let Some(now) = now.node(&id.node_id) else { return Some(format!("{id}")) };
        let (version, keys) = (now.max_version(), now.num_key_values());
        let is_there = version >= before.max_version() && keys >= before.num_key_values();
        (!is_there).then(|| format!("{id} is there up to {version} with {keys} keys"))
    })
}

fn network(loss: f64) -> Conditions {
    let latency = Duration::from_millis(1)..=Duration::from_millis(10);
    Conditions::default().with_latency(latency).with_loss(loss)
}

/// No host says that nobody listens.
fn silent_network() -> Conditions {
    let mut conditions = network(0.0);
    conditions.report_unreachable = false;
    conditions
}

#[test]
fn a_node_that_has_joined_has_every_node_and_key_that_the_seed_had() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let mut cluster = cluster(seed).await;
        let time = join(&mut cluster).await;
        assert!(time < cluster.gossip_interval(), "{time:?}");
        cluster.until_converged().await;
        cluster.set_conditions(network(0.2));
        join(&mut cluster).await;
    });
}

#[test]
fn a_node_joins_while_the_others_write() {
    for_each_seed(seeds_to_run(5), async |seed| {
        let mut cluster = cluster(seed).await;
        for index in 0..8 {
            let node = cluster.node(index).clone();
            tokio::spawn(async move {
                for n in 0.. {
                    tokio::time::sleep(Duration::from_millis(3)).await;
                    if node.set(format!("{index}/{}", n % 625), n.to_string()).is_err() {
                        break;
                    }
                }
            });
        }
        cluster.run_rounds(3).await;
        let time = join(&mut cluster).await;
        assert!(time < 4 * cluster.gossip_interval(), "{time:?}");
    });
}

#[test]
fn nodes_that_start_together_in_a_running_cluster_all_have_its_keys_when_they_have_joined() {
    for_each_seed(seeds_to_run(5), async |seed| {
        let mut cluster = cluster(seed).await;
        let before = cluster.node(0).snapshot();
        let mut newcomers = Vec::new();
        for _ in 0..8 {
            newcomers.push(cluster.add_node().await);
        }
        for newcomer in newcomers {
            let now = joined(&cluster, newcomer).await;
            assert_eq!(missing(&now, &before), None);
        }
    });
}

#[test]
fn a_seed_that_dies_while_a_node_joins_only_delays_it() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 8)
            .configure(|index, node| {
                let node = with_keys(index, node);
                if index < 8 { node } else { node.seeds(["10.0.0.1:7280"]) }
            })
            .start()
            .await;
        cluster.until_converged().await;
        let before = cluster.node(0).snapshot();
        let newcomer = cluster.add_node().await;
        // Without the address of a second node, there would be nobody to go on with.
        let has_heard = |cluster: &Cluster| cluster.node(newcomer).snapshot().len() > 2;
        cluster.until("the seed has replied", has_heard).await;
        cluster.crash(0);
        let now = joined(&cluster, newcomer).await;
        assert_eq!(missing(&now, &before), None);
    });
}

#[test]
fn a_node_that_only_others_can_reach_joins_without_its_seed() {
    for_each_seed(seeds_to_run(5), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 3)
            .configure(|index, node| match index {
                // Nobody is there.
                2 => node.seeds(["10.9.9.9:7280"]),
                _ => node.seeds(["10.0.0.3:7280"]),
            })
            .start()
            .await;
        joined(&cluster, 2).await;
        cluster.until_converged().await;
    });
}

#[test]
fn a_log_that_a_node_cannot_take_holds_it_up_for_ten_intervals_at_most() {
    for_each_seed(seeds_to_run(3), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 3)
            .configure(|index, node| {
                let mut limits = Limits::default();
                if index == 3 {
                    limits.max_value_len = 1_000;
                }
                let value = if index == 1 { "x".repeat(2_000) } else { String::new() };
                node.limits(limits).initial_key_values([("key", value)])
            })
            .start()
            .await;
        cluster.until_converged().await;
        let newcomer = cluster.add_node().await;
        let start = cluster.elapsed();
        let now = joined(&cluster, newcomer).await;
        let intervals =
            (cluster.elapsed() - start).as_secs_f64() / cluster.gossip_interval().as_secs_f64();
        assert!(intervals < 12.0, "{intervals}");
        assert!(now.node("node-1").is_none() && now.node("node-2").is_some());
    });
}

#[test]
fn a_node_that_takes_short_messages_only_has_a_large_cluster_when_it_has_joined() {
    for_each_seed(seeds_to_run(3), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, quick_or_full(40, 100))
            .transport(|_, transport| transport.with_message_lens(1_200, 1_200))
            .start()
            .await;
        cluster.until_converged().await;
        join(&mut cluster).await;
        cluster.set_conditions(network(0.2));
        join(&mut cluster).await;
    });
}

#[test]
fn a_node_that_is_cut_off_in_its_first_transfer_has_joined_but_is_not_synced() {
    for_each_seed(seeds_to_run(3), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 1).start().await;
        assert_eq!(soon("the node is synced", cluster.node(0).synced()).await, Ok(()));
        let value = |key: u64| format!("{:x}", key.wrapping_mul(0x9e37_79b9_7f4a_7c15)).repeat(9);
        cluster.node(0).set_many((0..5_000).map(|key| (key.to_string(), value(key)))).unwrap();
        let latency = Duration::from_millis(50);
        cluster.set_conditions(Conditions::default().with_latency(latency..=latency));
        let newcomer = cluster.add_node().await;
        let node = cluster.node(newcomer).clone();
        let progress = async {
            while node.stats().transfers.iter().all(|transfer| transfer.received_bytes < 50_000) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        soon("the transfer is under way", progress).await;
        cluster.isolate(newcomer);
        assert_eq!(joined(&cluster, newcomer).await.len(), 1);
        let minute = Duration::from_mins(1);
        assert!(tokio::time::timeout(minute, node.synced()).await.is_err());
        assert!(!node.is_synced());

        cluster.heal();
        assert_eq!(tokio::time::timeout(minute, node.synced()).await, Ok(Ok(())));
        assert_eq!(node.snapshot().num_key_values(), 5_000);
        cluster.isolate(newcomer);
        tokio::time::sleep(minute).await;
        assert!(node.is_synced());
    });
}

/// The incomplete member is removed meanwhile, and the peers time out at different moments.
#[test]
fn a_node_that_is_cut_off_for_long_while_it_joins_is_synced_only_with_every_state() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 3).start().await;
        let value = |key: u64| format!("{:x}", key.wrapping_mul(0x9e37_79b9_7f4a_7c15)).repeat(6);
        cluster.node(1).set_many((0..5_000).map(|key| (key.to_string(), value(key)))).unwrap();
        cluster.until_converged().await;
        cluster.run_rounds(10).await;
        cluster.set_conditions(network(0.0).with_rate(50_000));
        let newcomer = cluster.add_node().await;
        let node = cluster.node(newcomer).clone();
        let at_sync = tokio::spawn(async move {
            node.synced().await.expect("it runs");
            node.snapshot().num_key_values()
        });
        cluster.run_for(Duration::from_secs(1)).await;
        cluster.isolate(newcomer);
        cluster.run_for(Duration::from_secs(15)).await;
        assert!(!cluster.node(newcomer).is_synced());
        cluster.heal();
        cluster.until("it is synced", |cluster| cluster.node(newcomer).is_synced()).await;
        assert_eq!(soon("the node is synced", at_sync).await.expect("no panic"), 5_000);
    });
}

#[test]
fn seeds_that_restart_together_wait_for_the_nodes_that_kept_running() {
    for_each_seed(seeds_to_run(12), restart_both_seeds);
}

/// A rare run: both seeds get all logs from requests, and each asks the other first.
#[test]
fn seeds_that_restart_together_do_not_wait_for_each_other_to_vouch() {
    for_each_seed(1, async |_| restart_both_seeds(185).await);
}

async fn restart_both_seeds(seed: u64) {
    let mut cluster = ClusterBuilder::new(seed, 6)
        .configure(|_, node| node.seeds(["10.0.0.1:7280", "10.0.0.2:7280"]))
        .start()
        .await;
    cluster.run_rounds(20).await;
    (0..2).for_each(|seed| cluster.crash(seed));
    cluster.run_for(Duration::from_secs(3)).await;
    cluster.restart(0).await;
    cluster.restart(1).await;
    let begin = cluster.elapsed();
    let live_at_sync = async |seed: usize| {
        soon("the node is synced", cluster.node(seed).synced()).await.expect("it runs");
        cluster.live(seed).into_iter().filter(|node| *node >= 2).count()
    };
    assert_eq!(tokio::join!(live_at_sync(0), live_at_sync(1)), (4, 4));
    assert!(cluster.elapsed() - begin < Duration::from_secs(4), "{}", cluster.report());
}

#[test]
fn nodes_that_are_cut_off_together_while_they_join_do_not_vouch_for_each_other() {
    for_each_seed(seeds_to_run(4), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 2).start().await;
        let value = |key: u64| format!("{:x}", key.wrapping_mul(0x9e37_79b9_7f4a_7c15)).repeat(6);
        cluster.node(1).set_many((0..5_000).map(|key| (key.to_string(), value(key)))).unwrap();
        cluster.run_rounds(20).await;
        cluster.set_conditions(network(0.0).with_rate(50_000));
        let newcomers = [cluster.add_node().await, cluster.add_node().await];
        cluster.run_for(Duration::from_millis(1_500)).await;
        cluster.partition(&newcomers, &[0, 1]);
        // So that replies name logs, also the reader's own.
        for number in 0..300 {
            cluster.node(newcomers[number % 2]).set("counter", number.to_string()).unwrap();
            cluster.run_for(Duration::from_millis(100)).await;
        }
        assert_eq!(cluster.live(newcomers[0]), newcomers);
        assert!(newcomers.iter().all(|node| !cluster.node(*node).is_synced()));
        cluster.heal();
        let are_synced =
            |cluster: &Cluster| newcomers.iter().all(|node| cluster.node(*node).is_synced());
        cluster.until("both are synced", are_synced).await;
    });
}

/// No node is left that could vouch for the others.
#[test]
fn nodes_whose_cluster_dies_while_they_join_go_on_without_it_after_a_minute() {
    for_each_seed(seeds_to_run(2), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 1).start().await;
        let value = |key: u64| format!("{:x}", key.wrapping_mul(0x9e37_79b9_7f4a_7c15)).repeat(6);
        cluster.node(0).set_many((0..5_000).map(|key| (key.to_string(), value(key)))).unwrap();
        cluster.run_rounds(20).await;
        cluster.set_conditions(network(0.0).with_rate(50_000));
        let newcomers = [cluster.add_node().await, cluster.add_node().await];
        cluster.run_for(Duration::from_millis(1_500)).await;
        cluster.crash(0);
        let are_synced =
            |cluster: &Cluster| newcomers.iter().all(|node| cluster.node(*node).is_synced());
        cluster.until_within(Duration::from_secs(90), "both are synced", are_synced).await;
    });
}

/// A round is over before the turn of its first peer, so that one must not be the dead seed.
#[test]
fn a_seed_that_dies_during_the_founding_does_not_keep_a_distant_node_from_asking_others() {
    for_each_seed(seeds_to_run(4), async |seed| {
        let latency = Duration::from_millis(250);
        let mut cluster = ClusterBuilder::new(seed, 2)
            .conditions(Conditions::default().with_latency(latency..=latency))
            .start()
            .await;
        cluster.run_rounds(4).await;
        cluster.crash(0);
        cluster.until_live(1, &[1]).await;
        cluster.add_node().await;
        cluster.until("it is synced", |cluster| cluster.node(1).is_synced()).await;
    });
}

#[test]
fn a_seed_that_is_cut_off_from_its_cluster_does_not_make_a_node_synced() {
    for_each_seed(seeds_to_run(40), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 5).conditions(network(0.0)).start().await;
        cluster.run_rounds(20).await;
        cluster.isolate(0);
        cluster.until_live(0, &[0]).await;
        cluster.node(4).set("key", "written after the cut").unwrap();
        let later = cluster.add_node().await;
        cluster.partition(&[0], &[later]);
        cluster.run_rounds(20).await;
        let newcomer = cluster.add_node().await;
        soon("the node is synced", cluster.node(newcomer).synced()).await.expect("it runs");
        let (live, snapshot) = (cluster.live(newcomer), cluster.node(newcomer).snapshot());
        assert!((1..=later).all(|node| live.contains(&node)), "{}", cluster.report());
        assert!(snapshot.node("node-4").unwrap().get("key").is_some(), "{}", cluster.report());
    });
}

/// That seed has never met the others, so it lists none of them as dead.
#[test]
fn a_seed_that_has_founded_a_second_cluster_does_not_make_a_node_synced() {
    for max_latency in [1, 101, 201, 301].map(Duration::from_millis) {
        for_each_seed(seeds_to_run(3), async |seed| {
            let mut cluster = ClusterBuilder::new(seed, 5).conditions(network(0.0)).start().await;
            cluster.node(4).set("key", "value").unwrap();
            cluster.run_rounds(20).await;
            cluster.crash(0);
            cluster.isolate(0);
            cluster.restart(0).await;
            cluster.run_rounds(20).await;
            let newcomer = cluster.add_node().await;
            let latency = Duration::from_millis(1)..=max_latency;
            let distant = Conditions::default().with_latency(latency);
            cluster.set_conditions_between(&[1, 2, 3, 4], &[newcomer], Some(distant));
            soon("the node is synced", cluster.node(newcomer).synced()).await.expect("it runs");
            let snapshot = cluster.node(newcomer).snapshot();
            let value = snapshot.node("node-4").and_then(|state| state.get("key"));
            assert_eq!(value, Some("value"), "{}", cluster.report());
        });
    }
}

#[test]
fn a_stale_seed_address_delays_no_join_and_the_sync_only_for_six_intervals() {
    for_each_seed(seeds_to_run(3), async |seed| {
        let seeds = ["10.0.0.1:7280", "10.0.0.99:7280"];
        let builder = ClusterBuilder::new(seed, 3).configure(move |_, node| node.seeds(seeds));
        let mut cluster = builder.conditions(silent_network()).start().await;
        cluster.run_rounds(20).await;
        let begin = cluster.elapsed();
        let newcomer = cluster.add_node().await;
        joined(&cluster, newcomer).await;
        assert!(cluster.elapsed() - begin < cluster.gossip_interval());
        soon("the node is synced", cluster.node(newcomer).synced()).await.expect("it runs");
        assert!(cluster.elapsed() - begin <= cluster.gossip_interval() * 8);
    });
}

#[test]
fn a_dead_member_delays_a_node_only_as_its_seed_and_for_six_intervals() {
    for_each_seed(seeds_to_run(6), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 5).conditions(silent_network()).start().await;
        cluster.run_rounds(20).await;
        for (dead, rounds) in [(4, 2), (2, 8)] {
            cluster.crash(dead);
            cluster.run_rounds(20).await;
            let (newcomer, begin) = (cluster.add_node().await, cluster.elapsed());
            soon("the node is synced", cluster.node(newcomer).synced()).await.expect("it runs");
            let took = cluster.elapsed() - begin;
            assert!(took <= cluster.gossip_interval() * rounds, "{dead}: {took:?}");
        }
    });
}

/// Times to live that have waited in a queue are postponed, and with them a new member.
#[test]
fn a_node_that_is_paused_while_it_joins_is_synced_only_with_the_nodes_that_have_leases() {
    for hops_before_pause in 0..6 {
        for_each_seed(seeds_to_run(2), async |seed| {
            let latency = Duration::from_millis(50);
            let mut cluster = ClusterBuilder::new(seed, 5)
                .conditions(Conditions::default().with_latency(latency..=latency))
                .start()
                .await;
            cluster.node(4).set_with_ttl("lease", "value", Duration::from_mins(10)).unwrap();
            cluster.run_rounds(20).await;
            let newcomer = cluster.add_node().await;
            cluster.run_for(latency * hops_before_pause + latency / 2).await;
            cluster.pause(newcomer);
            cluster.run_rounds(4).await;
            cluster.resume(newcomer);
            let snapshot = joined(&cluster, newcomer).await;
            assert!(snapshot.node("node-4").is_some(), "{}", cluster.report());
        });
    }
}

#[test]
fn a_node_that_restarts_and_dies_before_its_keys_have_arrived_is_named() {
    for_each_seed(seeds_to_run(2), async |seed| {
        let value = |key: u64| format!("{:x}", key.wrapping_mul(0x9e37_79b9_7f4a_7c15)).repeat(6);
        let builder = ClusterBuilder::new(seed, 3).configure(move |index, node| {
            let keys = if index == 2 { 0..5_000 } else { 0..0 };
            node.initial_key_values(keys.map(|key| (key.to_string(), value(key))))
        });
        let mut cluster = builder.start().await;
        cluster.run_rounds(20).await;
        let mut notices = cluster.node(0).notices();
        cluster.set_conditions(network(0.0).with_rate(20_000));
        cluster.crash(2);
        cluster.restart(2).await;
        cluster.run_rounds(2).await;
        cluster.crash(2);
        cluster.run_for(Duration::from_mins(2)).await;
        assert!(cluster.node(0).snapshot().node("node-2").is_none());
        let named = std::iter::from_fn(|| notices.try_next()).filter_map(|notice| match notice {
            Ok(OperatorNotice::Node(Notice::DiedWhileRestarting { node_id, .. })) => Some(node_id),
            _ => None,
        });
        assert_eq!(named.collect::<Vec<_>>(), ["node-2"]);
    });
}
