//! Starting and stopping nodes.

use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, Generation, Occurrence, for_each_seed};
use chitchat::{Event, LeaveOutcome, NodeStatus};
use chitchat_test_support::size::{quick_or_full, seeds_to_run};

async fn converged(seed: u64, nodes: usize) -> Cluster {
    let mut cluster = ClusterBuilder::new(seed, nodes).start().await;
    cluster.until_converged().await;
    cluster
}

/// The events that a node has seen about another.
fn seen(cluster: &Cluster, observer: usize, about: &str) -> Vec<&'static str> {
    let name = |event: &Event| match event {
        Event::Joined { state } if state.id().node_id.as_str() == about => Some("joined"),
        Event::Failed { id } if id.node_id.as_str() == about => Some("failed"),
        Event::Recovered { id } if id.node_id.as_str() == about => Some("recovered"),
        Event::Left { id } if id.node_id.as_str() == about => Some("left"),
        _ => None,
    };
    let history = cluster.history();
    let of_observer = history.iter().filter_map(|entry| match &entry.what {
        Occurrence::Seen { by, event } if *by == observer => name(event),
        _ => None,
    });
    of_observer.collect()
}

#[test]
fn a_crashed_process_is_noticed_before_any_timeout_unless_that_is_switched_off() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 6)
            .configure(|index, node| node.phi_threshold(40.0).detect_closed_ports(index != 1))
            .start()
            .await;
        cluster.until_converged().await;
        // Only a node that has heard the member directly may be the first to accuse it, and node 1
        // accuses nobody. A member's interval comes with its first direct message.
        let is_witness = |cluster: &Cluster, node| {
            cluster.node(node).node_health("node-5").unwrap().unwrap().gossip_interval.is_some()
        };
        let has_witness =
            |cluster: &Cluster| [0, 2, 3, 4].into_iter().any(|node| is_witness(cluster, node));
        cluster.until("there is a witness", has_witness).await;
        let is_port_closed = |cluster: &Cluster, node| {
            cluster.node(node).node_health("node-5").unwrap().unwrap().port_closed
        };
        let sent_by_witnesses = |cluster: &Cluster| -> u64 {
            let witnesses = [0, 2, 3, 4].into_iter().filter(|node| is_witness(cluster, *node));
            let health = |node| cluster.node(node).node_health("node-5").unwrap().unwrap();
            witnesses.map(|node| health(node).bytes_sent).sum()
        };
        cluster.crash_process(5);
        // Replies to its last requests ask nothing.
        cluster.run_for(Duration::from_millis(20)).await;
        let before = sent_by_witnesses(&cluster);
        // Peers are drawn at random, and nothing refuses before it is asked.
        cluster.until("it is asked", |cluster| sent_by_witnesses(cluster) > before).await;
        // A witness that has not measured the path yet waits for four intervals.
        let taken = cluster.until_live(0, &[0, 1, 2, 3, 4]).await;
        assert!(taken < 7 * cluster.gossip_interval(), "{taken:?}");
        assert!(is_port_closed(&cluster, 0));
        assert_eq!(cluster.live(1).len(), 6);

        // The host of the next crash is silent again.
        cluster.restart(5).await;
        cluster.until_converged().await;
        cluster.crash(5);
        let taken = cluster.until_live(0, &[0, 1, 2, 3, 4]).await;
        assert!(taken > 15 * cluster.gossip_interval(), "{taken:?}");
        assert!(!is_port_closed(&cluster, 0));
    });
}

#[test]
fn a_crash_is_without_a_goodbye_and_a_leave_with_one() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let mut cluster = converged(seed, 5).await;
        let killed = cluster.node(4).clone();
        cluster.crash(4);
        assert!(killed.is_closed(), "at once");
        assert!(killed.close_reason().is_some_and(|reason| !reason.is_orderly()));
        let silence = cluster.until_live(0, &[0, 1, 2, 3]).await;
        assert!(silence > 3 * cluster.gossip_interval(), "{silence:?}");

        let left = cluster.leave(3).await;
        assert!(left.is_some_and(|left: LeaveOutcome| left.confirmed == 3), "{left:?}");
        let taken = cluster.until_live(0, &[0, 1, 2]).await;
        assert!(taken <= 2 * cluster.gossip_interval(), "{taken:?}");
        assert_eq!(seen(&cluster, 0, "node-4"), ["joined", "failed"]);
        assert_eq!(seen(&cluster, 0, "node-3"), ["joined", "left"]);
        assert_eq!(cluster.running(), [0, 1, 2]);
        assert!(!cluster.is_running(3));
    });
}

#[test]
fn a_crash_loses_the_write_that_a_shutdown_pushes() {
    for_each_seed(seeds_to_run(10), async |seed| {
        for (crashes, expected) in [(true, "pushed"), (false, "held back")] {
            let mut cluster = converged(seed, 2).await;
            tokio::time::sleep(Duration::from_secs(10)).await;
            for value in ["pushed", "held back"] {
                // Longer than the network's jitter, so that the last push cannot overtake the first.
                tokio::time::sleep(Duration::from_millis(11)).await;
                cluster.node(1).set("key", value).unwrap();
            }

            if crashes {
                cluster.crash(1);
            } else {
                cluster.node(1).shutdown().await.unwrap();
            }
            cluster.until_live(0, &[0]).await;
            let snapshot = cluster.node(0).snapshot();
            assert_eq!(snapshot.node("node-1").unwrap().get("key"), Some(expected));
        }
    });
}

#[test]
fn a_node_returns_with_any_generation() {
    for_each_seed(seeds_to_run(5), async |seed| {
        let mut cluster = converged(seed, 4).await;
        for generation in [
            Generation::Next,
            Generation::Same,
            Generation::Lower,
            Generation::Exactly(7),
            Generation::Next,
        ] {
            let before = cluster.node(2).id().generation_id;
            cluster.crash(2);
            cluster.run_for(Duration::from_secs(5)).await;
            cluster.restart_as(2, generation).await;
            let now = cluster.node(2).id().generation_id;
            let as_wanted = match generation {
                Generation::Next => now > before,
                Generation::Same => now == before,
                Generation::Lower => now == before - 1,
                Generation::Exactly(wanted) => now == wanted,
                other => panic!("{other:?} is not tested"),
            };
            assert!(as_wanted, "{generation:?}: {now} after {before}");
            cluster.until_converged().await;
        }
    });
}

#[test]
fn the_generation_is_the_virtual_wall_clock() {
    for_each_seed(1, async |seed| {
        let mut cluster = converged(seed, 2).await;
        let (before, from) = (cluster.node(1).id().generation_id, cluster.elapsed());
        let downtime = Duration::from_secs(quick_or_full(90, 600));
        cluster.crash(1);
        cluster.run_for(downtime).await;
        cluster.restart(1).await;
        let passed = Duration::from_millis(cluster.node(1).id().generation_id - before);
        assert!(passed >= downtime, "{passed:?}");
        assert!(passed <= cluster.elapsed() && from < Duration::from_mins(1));
    });
}

#[test]
fn a_long_pause_is_a_failure_to_others_and_they_recover_together() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let mut cluster = converged(seed, 4).await;
        cluster.pause(3);
        let rounds = cluster.node(3).stats().protocol.rounds;
        cluster.until_live(0, &[0, 1, 2]).await;
        assert_eq!(cluster.node(3).stats().protocol.rounds, rounds, "it stands still");
        cluster.until_converged().await; // without it
        cluster.resume(3);
        cluster.until_converged().await;
        assert_eq!(seen(&cluster, 0, "node-3"), ["joined", "failed", "recovered"]);
        assert_eq!(cluster.live(3), [0, 1, 2, 3]);
    });
}

#[test]
fn a_short_pause_goes_unnoticed() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let mut cluster = converged(seed, 4).await;
        cluster.pause(3);
        cluster.run_rounds(1).await;
        cluster.resume(3);
        cluster.run_rounds(20).await;
        assert_eq!(seen(&cluster, 0, "node-3"), ["joined"]);
        assert_eq!(seen(&cluster, 3, "node-0"), ["joined"]);
    });
}

#[test]
fn a_cluster_grows_and_everything_can_be_configured() {
    for_each_seed(seeds_to_run(3), async |seed| {
        let mut cluster = ClusterBuilder::new(seed, 2)
            .configure(|index, node| {
                node.local()
                    .initial_key_values([("place", index.to_string())])
                    .listen(["[::1]:1"]) // does not count
                    .seeds(["10.0.0.1:7280"])
            })
            .start()
            .await;
        assert_eq!(cluster.gossip_interval(), Duration::from_millis(100));
        assert_eq!(cluster.add_node().await, 2);
        assert_eq!(cluster.len(), 3);
        cluster.until_converged().await;
        let snapshot = cluster.node(0).snapshot();
        assert_eq!(snapshot.node("node-2").and_then(|state| state.get("place")), Some("2"));
        assert_eq!(cluster.node(2).local_addrs(), ["10.0.0.3:7280".parse().unwrap()]);
    });
}

#[test]
fn fifty_nodes_are_a_cluster_as_well() {
    for_each_seed(1, async |seed| {
        let mut cluster = converged(seed, 50).await;
        assert_eq!(cluster.live(49).len(), 50);
        let snapshot = cluster.node(0).snapshot();
        assert_eq!(snapshot.with_status(NodeStatus::Alive).count(), 50);
        cluster.crash(49);
        cluster.until_converged().await;
    });
}
