//! Keys with a time to live, as seen by a node that was paused (rule E1).

use std::time::Duration;

use chitchat::Event;
use chitchat::testing::{Cluster, ClusterBuilder, TestNode, for_each_seed};
use chitchat::transport::memory::Conditions;
use chitchat_test_support::size::seeds_to_run;

use crate::common::{noise, value};

const MS: Duration = Duration::from_millis(1);
const TTL: Duration = Duration::from_secs(6);
const PAUSE: Duration = Duration::from_secs(8);
/// Three gossip intervals.
const MAX_GRACE: Duration = Duration::from_millis(1_500);

/// This node has no seeds, like the first one of a cluster.
const READER: usize = 0;
const OWNER: usize = 1;

fn builder(seed: u64) -> ClusterBuilder {
    ClusterBuilder::new(seed, 4)
        .configure(|index, node| if index == READER { node.seeds([""; 0]) } else { node })
        .conditions(Conditions::default().with_latency(70 * MS..=80 * MS))
        .pace(50 * MS)
}

/// Starts a cluster in which nodes 1 and 2 keep renewing a lease of `len` bytes.
async fn with_services(builder: ClusterBuilder, ttl: Duration, len: usize) -> Cluster {
    let run_service = move |node: &TestNode| {
        if ![1, 2].contains(&node.index()) {
            return;
        }

        let handle = node.handle().clone();
        let text = noise(0, len);
        node.spawn(async move {
            for load in 0..u32::MAX {
                handle.set_with_ttl("lease", &text, ttl).unwrap();
                tokio::time::sleep(ttl / 6).await;
                // Unlike a renewal, this write is accepted from the queue after a long pause.
                handle.set("load", load.to_string()).unwrap();
                tokio::time::sleep(ttl / 6).await;
            }
        });
    };

    let mut cluster = builder.start_with(run_service).await;
    cluster.run_rounds(13).await;
    assert!(has(&cluster, "lease"));
    cluster
}

/// Starts a cluster in which the owner has written a lease once.
async fn with_one_lease(ttl: Duration) -> Cluster {
    let mut cluster = builder(1).start().await;
    cluster.run_rounds(12).await;
    cluster.node(OWNER).set_with_ttl("lease", "held", ttl).unwrap();
    cluster.run_rounds(1).await;
    assert!(has(&cluster, "lease"));
    cluster
}

fn has(cluster: &Cluster, key: &str) -> bool {
    value(&cluster.node(READER).snapshot(), "node-1", key).is_some()
}

/// Pauses the reader, and then lets it run for the time `awake`.
async fn pause(cluster: &mut Cluster, length: Duration, awake: Duration) {
    cluster.pause(READER);
    cluster.run_for(length).await;
    cluster.resume(READER);
    cluster.run_for(awake).await;
}

/// Returns the owners of the keys that vanish at the reader during these faults, or soon after.
async fn lapses(mut cluster: Cluster, faults: impl AsyncFnOnce(&mut Cluster)) -> Vec<String> {
    let (_, mut events) = cluster.node(READER).events();
    faults(&mut cluster).await;
    cluster.run_for(MAX_GRACE * 2).await;

    let owner_of_deletion = |event| match event {
        Event::KeyDeleted { id, .. } => Some(id.node_id.to_string()),
        _ => None,
    };
    std::iter::from_fn(|| events.try_next())
        .map(Result::unwrap)
        .filter_map(owner_of_deletion)
        .collect()
}

#[test]
fn renewed_leases_of_any_size_outlast_a_long_pause() {
    for_each_seed(seeds_to_run(10), async |seed| {
        for (len, has_connections) in [(20, false), (3_000, false), (20, true), (100_000, true)] {
            let builder = builder(seed).transport(move |_, transport| {
                if has_connections { transport.with_connections() } else { transport }
            });
            let cluster = with_services(builder, TTL, len).await;

            let lapses = lapses(cluster, async |cluster| pause(cluster, PAUSE, MS).await).await;
            assert_eq!(lapses, [""; 0], "{len} bytes, connections: {has_connections}");
        }
    });
}

#[test]
fn short_leases_outlast_a_short_pause_in_which_messages_are_lost() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let cluster = with_services(builder(seed), 750 * MS, 20).await;
        let faults = async |cluster: &mut Cluster| {
            cluster.isolate(READER);
            pause(cluster, 800 * MS, Duration::ZERO).await;
            cluster.heal();
        };
        assert_eq!(lapses(cluster, faults).await, [""; 0]);
    });
}

#[test]
fn renewed_leases_outlast_a_series_of_pauses_but_that_of_a_crashed_owner_does_not() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let cluster = with_services(builder(seed), TTL, 20).await;
        let faults = async |cluster: &mut Cluster| {
            cluster.crash(OWNER);
            pause(cluster, PAUSE, 1_000 * MS).await;
            pause(cluster, PAUSE, 10 * MS).await;
            pause(cluster, 550 * MS, MS).await;
        };
        assert_eq!(lapses(cluster, faults).await, ["node-1"]);
    });
}

#[test]
fn renewed_leases_outlast_a_second_stall_before_the_first_reply() {
    for_each_seed(seeds_to_run(10), async |seed| {
        // A brief hiccup does not count as that stall.
        for stalls in [&[2_000][..], &[1_300], &[300, 8_000]] {
            let cluster = with_services(builder(seed), TTL, 20).await;
            let faults = async |cluster: &mut Cluster| {
                cluster.isolate(READER);
                pause(cluster, PAUSE, 350 * MS).await;
                for stall in stalls {
                    pause(cluster, *stall * MS, 10 * MS).await;
                }
                cluster.heal();
            };
            assert_eq!(lapses(cluster, faults).await, [""; 0], "stalls of {stalls:?} ms");
        }
    });
}

#[test]
fn a_short_gossip_interval_leaves_time_for_a_new_connection() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let builder = builder(seed).configure(|_, node| node.gossip_interval(100 * MS));
        let cluster = with_services(builder, TTL, 20).await;
        let faults = async |cluster: &mut Cluster| {
            cluster.isolate(READER);
            // A handshake over TCP takes three round trips.
            pause(cluster, PAUSE, 450 * MS).await;
            cluster.heal();
        };
        assert_eq!(lapses(cluster, faults).await, [""; 0]);
    });
}

#[test]
fn a_long_round_trip_leaves_time_for_a_new_connection() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let builder = builder(seed)
            .conditions(Conditions::default().with_latency(200 * MS..=200 * MS))
            .transport(|_, transport| transport.with_connections());
        let cluster = with_services(builder, TTL, 20).await;
        let faults = async |cluster: &mut Cluster| {
            cluster.isolate(READER);
            pause(cluster, PAUSE, 1_600 * MS).await;
            cluster.heal();
        };
        assert_eq!(lapses(cluster, faults).await, [""; 0]);
    });
}

#[test]
fn a_reply_from_a_peer_that_was_paused_too_does_not_expire_a_lease() {
    for_each_seed(seeds_to_run(10), async |seed| {
        let mut cluster = with_services(builder(seed), TTL, 20).await;
        cluster.set_conditions_between(&[READER, 3], &[READER, 3], Some(Conditions::default()));
        let faults = async |cluster: &mut Cluster| {
            cluster.pause(3);
            pause(cluster, PAUSE, Duration::ZERO).await;
            cluster.resume(3);
        };
        assert_eq!(lapses(cluster, faults).await, [""; 0]);
    });
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_its_running_owner_did_not_renew_ends_with_the_first_exchange() {
    let mut cluster = with_one_lease(TTL).await;
    pause(&mut cluster, PAUSE, 350 * MS).await;
    assert!(!has(&cluster, "lease"));
}

#[tokio::test(start_paused = true)]
async fn a_lease_ends_within_three_intervals_if_nobody_replies() {
    let mut cluster = with_one_lease(TTL).await;
    cluster.isolate(READER);
    pause(&mut cluster, PAUSE, MAX_GRACE + 10 * MS).await;
    assert!(!has(&cluster, "lease"));
}

#[tokio::test(start_paused = true)]
async fn the_lease_of_a_dead_owner_ends_immediately() {
    let mut cluster = with_one_lease(TTL * 2).await;
    cluster.crash(OWNER);
    cluster.until_live(READER, &[0, 2, 3]).await;
    assert!(has(&cluster, "lease"));

    pause(&mut cluster, TTL * 2, 10 * MS).await;
    assert!(!has(&cluster, "lease"));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_keeps_pausing_still_expires_keys() {
    for length in [600 * MS, 1_100 * MS, PAUSE] {
        // Another key falls due in each pause.
        let mut cluster = with_one_lease(TTL).await;
        for number in 1..=8 {
            let ttl = length * number + 200 * MS;
            cluster.node(OWNER).set_with_ttl(number.to_string(), "held", ttl).unwrap();
        }
        cluster.run_rounds(1).await;
        cluster.crash(OWNER);
        assert!(has(&cluster, "1"));

        pause(&mut cluster, length, 10 * MS).await;
        pause(&mut cluster, length, 10 * MS).await;
        for number in 1..=6 {
            pause(&mut cluster, length, 10 * MS).await;
            assert!(!has(&cluster, &number.to_string()), "key {number}, pauses of {length:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_stream_skips_a_broadcast_that_expired_during_the_pause() {
    let mut cluster = with_one_lease(TTL).await;
    cluster.node(OWNER).broadcast("topic", "expired", TTL).unwrap();
    cluster.node(OWNER).broadcast("topic", "current", TTL * 10).unwrap();
    cluster.run_rounds(2).await;
    cluster.crash(OWNER);
    pause(&mut cluster, PAUSE, 10 * MS).await;

    let mut stream = cluster.node(READER).broadcasts("topic").unwrap();
    let texts =
        std::iter::from_fn(|| stream.try_next()).map(|broadcast| broadcast.text.to_string());
    assert_eq!(Vec::from_iter(texts), ["current"]);
}
