//! A node that shuts down without leaving first hands its last write to a peer.

use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, for_each_seed};
use chitchat::transport::memory::Conditions;
use chitchat::{CloseReason, Error, NodeStatus};
use chitchat_test_support::figure::expect_figure;
use chitchat_test_support::log::Log;
use chitchat_test_support::salt::salted;
use chitchat_test_support::size::{quick_or_full, seeds_to_run};
use futures_util::future::join_all;
use tokio::time::sleep;
use tracing::Level;

use crate::common::{Random, noise, value};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// A node is idle once a peer has had its writes for 15 s.
const IDLE: Duration = Duration::from_secs(17);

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

/// Returns how many nodes have warned about their last writes since the previous call.
fn warnings(log: &Log) -> usize {
    log.take().iter().filter(|(_, line)| line.contains("no peer has confirmed")).count()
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
fn idle_nodes_shut_down_immediately_whether_connected_or_not() {
    for nodes in [2, 10] {
        for_each_seed(seeds_to_run(20), async |seed| {
            let log = Log::start("", Level::INFO);
            let mut cluster = cluster(seed, nodes).await;
            cluster.node(0).set("last", "word").unwrap();
            // The last node may take some seconds to acknowledge each of the others.
            cluster.run_for(IDLE + 10 * SECOND).await;

            cluster.isolate(0);
            assert_eq!(shut_down(&cluster, [0]).await, Duration::ZERO);

            // The stop of an idle node leaves the next one nothing to pass on.
            for node in 1..nodes - 1 {
                assert_eq!(shut_down(&cluster, [node]).await, Duration::ZERO);
                cluster.run_for(50 * MS).await;
            }
            assert_eq!(warnings(&log), 0);
        });
    }
}

#[test]
fn after_a_recent_acknowledgement_a_shutdown_waits_two_intervals_for_silent_peers() {
    for nodes in [2, 10] {
        for_each_seed(seeds_to_run(20), async |seed| {
            let log = Log::start("", Level::INFO);
            let mut cluster = cluster(seed, nodes).await;
            cluster.node(1).set("last", "word").unwrap();
            cluster.run_rounds(2).await;

            cluster.isolate(1);
            // A peer whose reply is still in flight would not count as silent.
            sleep(10 * MS).await;
            let took = shut_down(&cluster, [1]).await;
            assert!(took <= 2 * cluster.gossip_interval() + MS, "{took:?}");
            assert_eq!(warnings(&log), 0);
        });
    }
}

#[test]
fn on_a_healthy_network_a_shutdown_takes_a_few_round_trips() {
    for nodes in [2, 3, 10] {
        for_each_seed(seeds_to_run(20), async |seed| {
            let log = Log::start("", Level::INFO);
            let mut cluster = cluster(seed, nodes).await;
            cluster.set_conditions(Conditions::default().with_latency(10 * MS..=10 * MS));
            cluster.run_rounds(10).await;

            cluster.node(1).set("last", "word").unwrap();
            let took = shut_down(&cluster, [1]).await;
            assert!(took <= 4 * 20 * MS, "{nodes} nodes: {took:?}");
            assert_eq!(warnings(&log), 0);
        });
    }
}

#[test]
fn a_shutdown_takes_no_time_without_a_known_peer_and_warns_if_all_are_dead() {
    for_each_seed(2, async |seed| {
        let log = Log::start("", Level::INFO);
        let mut cluster = cluster(seed, 2).await;
        cluster.crash(0);
        cluster.until_live(1, &[1]).await;
        // This one has not reached a seed yet.
        cluster.add_node().await;

        cluster.node(2).set("last", "word").unwrap();
        assert_eq!(shut_down(&cluster, [2]).await, Duration::ZERO);
        assert_eq!(warnings(&log), 0);

        cluster.node(1).set("last", "word").unwrap();
        assert!(shut_down(&cluster, [1]).await <= 2 * cluster.gossip_interval() + MS);
        assert_eq!(warnings(&log), 1);
    });
}

#[test]
fn a_peer_detects_the_closed_port_of_a_stopped_node_as_after_a_crash() {
    for_each_seed(seeds_to_run(20), async |seed| {
        let mut cluster = cluster(seed, 3).await;
        cluster.node(2).set("last", "word").unwrap();
        shut_down(&cluster, [2]).await;
        cluster.crash_process(2);

        let took = cluster.until_live(0, &[0, 1]).await;
        assert!(took < 2 * SECOND, "{took:?}");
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

#[test]
fn a_node_that_has_confirmed_a_shutdown_passes_it_on_before_it_shuts_down_too() {
    for_each_seed(seeds_to_run(20), async |seed| {
        let mut cluster = cluster(seed, 3).await;
        cluster.run_for(IDLE).await;
        cluster.isolate(0);
        cluster.node(2).set("last", "word").unwrap();
        shut_down(&cluster, [2]).await;

        let node = cluster.node(1).clone();
        let outage = async {
            cluster.run_for(1_200 * MS).await;
            cluster.heal();
        };
        tokio::join!(node.shutdown(), outage).0.unwrap();
        assert!(has_last_write(&cluster, 0, 2, "word"));
    });
}

#[test]
fn the_remaining_nodes_get_every_write_of_those_that_depart_during_an_outage() {
    for_each_seed(quick_or_full(30, 1_000), async |seed| {
        let mut random = Random(salted(seed));
        let nodes = 2 + random.below(6);
        let remaining = 1 + random.below(nodes - 1);
        let mut cluster = cluster(seed, nodes).await;
        cluster.run_for(IDLE * random.below(2) as u32).await;

        // Some depart without a write, and may do so immediately.
        let mut writes = Vec::new();
        let mut departures = Vec::new();
        for index in remaining..nodes {
            let node = cluster.node(index).clone();
            let len = [0, 10, 10, 3_000, 30_000][random.below(5)];
            let last = (len > 0).then(|| noise(seed, len));
            writes.extend(last.clone().map(|last| (index, last)));

            let mut times = [0; 2].map(|_| MS * random.below(1_000) as u32);
            times.sort();
            let leaves = random.below(3) == 0;
            departures.push(tokio::spawn(async move {
                sleep(times[0]).await;
                node.set_many(last.map(|last| ("last", last))).unwrap();
                sleep(times[1] - times[0]).await;
                if leaves {
                    node.leave().await.unwrap();
                }
                node.shutdown().await.unwrap();
            }));
        }

        // The outage cuts off the remaining nodes, or splits all nodes at random.
        let groups = [0, 2, nodes][random.below(3)];
        let group_of: Vec<usize> = (0..nodes)
            .map(
                |node| {
                    if groups == 0 { usize::from(node < remaining) } else { random.below(groups) }
                },
            )
            .collect();
        cluster.run_for(MS * (random.below(2) * random.below(1_000)) as u32).await;
        for node in 0..nodes {
            let others = (0..nodes).filter(|other| group_of[*other] != group_of[node]);
            cluster.block(&[node], &others.collect::<Vec<_>>());
        }
        cluster.run_for(MS * (2_000 - random.below(2) * random.below(2_000)) as u32).await;
        cluster.heal();

        assert!(join_all(departures).await.iter().all(Result::is_ok));
        let has_all = |cluster: &Cluster, reader| {
            writes.iter().all(|(writer, last)| has_last_write(cluster, reader, *writer, last))
        };
        let have_all = |cluster: &Cluster| (0..remaining).all(|reader| has_all(cluster, reader));
        cluster.until("the remaining nodes have every write", have_all).await;
    });
}

#[test]
fn a_whole_cluster_shuts_down_within_two_intervals_and_without_a_warning() {
    let cases = [(2, 2, 10), (10, 10, 10), (10, 1, 10), (2, 2, 30_000), (10, 10, 30_000)];
    for (nodes, writers, len) in cases {
        for_each_seed(quick_or_full(3, 20), async |seed| {
            let log = Log::start("", Level::INFO);
            let mut together = cluster(seed, nodes).await;
            // Each answer restarts the wait, and a large write takes several.
            let handover = if len > 1_000 { 500 * MS } else { 100 * MS };
            let limit = 2 * together.gossip_interval() + handover;

            together.run_for(IDLE).await;
            for node in 0..writers {
                together.node(node).set("last", noise(seed, len)).unwrap();
            }
            let took = shut_down(&together, 0..nodes).await;
            expect_figure(took <= limit, format!("together, {nodes} nodes, {len} bytes: {took:?}"));

            let in_turn = cluster(seed, nodes).await;
            for node in 0..nodes {
                in_turn.node(node).set("last", noise(seed, len)).unwrap();
            }
            for node in 0..nodes {
                let took = shut_down(&in_turn, [node]).await;
                expect_figure(took <= limit, format!("{node} of {nodes}, {len} bytes: {took:?}"));
            }
            assert_eq!(warnings(&log), 0);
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
            sleep(SECOND).await;
            cluster.node(2).abort().await;
        };
        tokio::join!(cluster.node(2).shutdown(), abort_later).0.unwrap();

        assert_eq!(cluster.elapsed() - begin, SECOND);
        assert!(!has_last_write(&cluster, 0, 1, "word"));
    });
}
