//! The limits of senders and relays.

use chitchat::{BroadcastError, Error, Limits};
use chitchat_test_support::text::incompressible;

use super::*;

/// A relay's share is 16 keys, and a sender's quota 4.
fn small_cluster(nodes: usize) -> ClusterBuilder {
    let mut limits = Limits::default();
    limits.max_keys_per_node = 128;
    ClusterBuilder::new(1, nodes).configure(move |_, node| node.limits(limits))
}

#[tokio::test(start_paused = true)]
async fn what_exceeds_a_limit_is_rejected_and_what_meets_all_is_relayed() {
    let mut cluster = start(ClusterBuilder::new(1, 2)).await;
    let topic = "t".repeat(255);
    let text = incompressible(32_768);
    let ttl = Broadcast::MAX_TTL;

    let rejection = |topic: &str, text: &str, ttl| match cluster.node(0).broadcast(topic, text, ttl)
    {
        Err(Error::Broadcast(error)) => error,
        other => panic!("{other:?}"),
    };
    let expected = BroadcastError::TopicTooLong { len: 256, limit: 255 };
    assert_eq!(rejection(&format!("{topic}t"), "", ttl), expected);
    let expected = BroadcastError::TextTooLong { len: 32_769, limit: 32_768 };
    assert_eq!(rejection("t", &format!("{text}x"), ttl), expected);
    for bad in [Duration::ZERO, ttl + Duration::from_millis(1), Duration::MAX] {
        assert_eq!(rejection("t", "", bad), BroadcastError::TtlOutOfRange { ttl: bad, limit: ttl });
    }
    for bad in ["", "a\nb"] {
        assert_eq!(rejection(bad, "", ttl), BroadcastError::BadTopic);
        cluster.node(0).broadcasts(bad).unwrap_err();
    }
    assert_eq!(cluster.node(0).snapshot().num_key_values(), 0);

    cluster.node(0).broadcast(&topic, &text, ttl).unwrap();
    cluster.until_converged().await;
    restart(&mut cluster, 0).await;
    let mut stream = cluster.node(0).broadcasts(&topic).unwrap();
    cluster.until("it is back", |_| stream.try_next().is_some_and(|back| *back.text == text)).await;
}

#[tokio::test(start_paused = true)]
async fn a_lower_limit_of_values_is_named_as_a_limit_of_the_text() {
    let mut limits = Limits::default();
    limits.max_value_len = 2_000;
    let cluster =
        start(ClusterBuilder::new(1, 1).configure(move |_, node| node.limits(limits))).await;
    let send = |len: usize| cluster.node(0).broadcast(TOPIC, "x".repeat(len), TTL);
    let Err(Error::Broadcast(BroadcastError::TextTooLong { len: 2_000, limit })) = send(2_000)
    else {
        panic!("it fits");
    };
    send(limit + 1).unwrap_err();
    send(limit).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_sender_has_a_quota_and_expired_broadcasts_leave_no_growing_trace() {
    let mut cluster = start(small_cluster(1)).await;
    let ttl = Duration::from_millis(100);
    // More broadcasts than the node may have keys and tombstones.
    for _ in 0..50 {
        for _ in 0..4 {
            cluster.node(0).broadcast(TOPIC, "", ttl).unwrap();
        }
        let error = cluster.node(0).broadcast(TOPIC, "", ttl).unwrap_err();
        assert!(error.to_string().contains("limit of 4 unexpired broadcasts"), "{error}");
        cluster.run_for(ttl).await;
    }
    assert_eq!(texts(&cluster, 0).len(), 200);
}

#[tokio::test(start_paused = true)]
async fn no_member_can_fill_the_state_or_the_whole_share_of_a_relay() {
    let mut cluster = start(small_cluster(4)).await;
    cluster.always("relays keep to their share", |cluster| relayed_by(cluster.node(0)) <= 16);
    let flood = async |cluster: &mut Cluster<Inbox>, node: usize, run: usize| {
        for number in 0..100 {
            let value = format!("1 1 1 {number} node-{number}\nflood\n{node} {run}");
            cluster.node(node).set_with_ttl(format!("{RELAYED}x{number}"), value, TTL).unwrap();
        }
        cluster.until_converged().await;
        restart(cluster, node).await;
        cluster.run_rounds(16).await;
    };
    for run in 0..3 {
        flood(&mut cluster, 1, run).await;
    }
    assert_eq!(relayed_by(cluster.node(0)), 8);
    flood(&mut cluster, 2, 0).await;
    flood(&mut cluster, 3, 0).await;
    assert_eq!(relayed_by(cluster.node(0)), 16);
    cluster.node(0).set_many((0..100).map(|number| (number.to_string(), ""))).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_full_quota_is_relayed_in_order() {
    let mut cluster = start(ClusterBuilder::new(1, 2)).await;
    let numbers: Vec<String> = (0..4_096).map(|number| number.to_string()).collect();
    for number in &numbers {
        cluster.node(0).broadcast(TOPIC, number, TTL).unwrap();
    }
    cluster.node(0).broadcast(TOPIC, "", TTL).unwrap_err();
    cluster.until_converged().await;
    restart(&mut cluster, 0).await;
    cluster.until("all are back", |cluster| cluster.app(0).lock().unwrap().len() == 4_096).await;
    assert_eq!((texts(&cluster, 0), texts(&cluster, 1)), (numbers.clone(), numbers));
}

#[tokio::test(start_paused = true)]
async fn stats_count_broadcasts_and_the_room_that_is_left() {
    let mut cluster = start(small_cluster(2)).await;
    let counts = |node: &ChitchatHandle| {
        let stats = node.stats().broadcasts;
        [stats.sent, stats.received, stats.relayed, stats.room_to_send, stats.room_to_relay]
    };
    let idle = cluster.node(1).stats().broadcasts;
    for topic in [TOPIC, "unread"] {
        cluster.node(0).broadcast(topic, "text", TTL).unwrap();
    }
    cluster.until_converged().await;
    assert_eq!(counts(cluster.node(0)), [2, 2, 0, 2, 16]);
    assert!(cluster.node(0).stats().broadcasts.room_to_send_bytes < idle.room_to_send_bytes);
    restart(&mut cluster, 0).await;
    cluster.node(1).broadcast(TOPIC, "text", TTL).unwrap();
    cluster.run_rounds(16).await;
    assert_eq!(counts(cluster.node(1)), [1, 3, 2, 3, 14]);
    assert!(cluster.node(1).stats().broadcasts.room_to_relay_bytes < idle.room_to_relay_bytes);
    cluster.run_for(TTL).await;
    assert_eq!(counts(cluster.node(1)), [1, 3, 2, 4, 16]);
}

/// Two nodes. A relay's share is 20,000 bytes of records, and one member's half of it holds two
/// texts of 4,000 bytes.
async fn pair_with_few_bytes() -> Cluster<Inbox> {
    let mut limits = Limits::default();
    limits.max_bytes_per_node = 320_000;
    start(ClusterBuilder::new(1, 2).configure(move |_, node| node.limits(limits))).await
}

/// Makes node 1 the only holder of a broadcast, and gives it time to relay.
async fn send_and_restart(cluster: &mut Cluster<Inbox>, text: &str, ttl: Duration) {
    cluster.node(0).broadcast(TOPIC, text, ttl).unwrap();
    cluster.until_converged().await;
    restart(cluster, 0).await;
    cluster.run_rounds(10).await;
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_beyond_the_bytes_of_a_share_waits_until_others_expire() {
    let mut cluster = pair_with_few_bytes().await;
    for text in [noise(0, 4_000), noise(1, 4_000)] {
        send_and_restart(&mut cluster, &text, Duration::from_secs(25)).await;
    }

    let last = noise(2, 4_000);
    send_and_restart(&mut cluster, &last, TTL).await;
    assert!(!texts(&cluster, 0).contains(&last));
    cluster.until("it is relayed", |cluster| texts(cluster, 0).contains(&last)).await;
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_waits_until_the_state_of_its_only_holder_has_room() {
    let mut cluster = pair_with_few_bytes().await;
    let filler = "x".repeat(3_000);
    let rejected = (0..200).find_map(|key| cluster.node(1).set(key.to_string(), &filler).err());
    assert!(rejected.is_some(), "the state is full");

    let text = noise(0, 4_000);
    send_and_restart(&mut cluster, &text, TTL).await;
    assert_eq!(relayed(&cluster), 0);

    cluster.node(1).set_many([("0", ""), ("1", "")]).unwrap();
    cluster.until("it is relayed", |cluster| texts(cluster, 0).contains(&text)).await;
}

#[tokio::test(start_paused = true)]
async fn the_share_of_a_relay_has_a_maximum_however_high_the_limits_are() {
    let mut limits = Limits::default();
    limits.max_keys_per_node = 1 << 20;
    limits.max_bytes_per_node = 1 << 30;
    let cluster =
        start(ClusterBuilder::new(1, 1).configure(move |_, node| node.limits(limits))).await;

    let stats = cluster.node(0).stats().broadcasts;
    assert_eq!((stats.room_to_relay, stats.room_to_relay_bytes), (16_384, 16 << 20));
}

#[tokio::test(start_paused = true)]
async fn a_relay_shortens_a_time_to_live_that_exceeds_the_maximum() {
    let builder = ClusterBuilder::new(1, 2).configure(|_, node| node.dead_node_grace_period(TTL));
    let mut cluster = start(builder).await;
    let record = format!("1 1 1 1 node-0\n{TOPIC}\ntext");
    cluster.node(0).set_with_ttl(format!("{RELAYED}x"), record, Broadcast::MAX_TTL * 2).unwrap();
    cluster.until_converged().await;

    restart(&mut cluster, 0).await;
    cluster.until("it is relayed", |cluster| relayed(cluster) == 1).await;
    assert!(unexpired(cluster.node(1))[0].time_left <= Broadcast::MAX_TTL);
}

#[tokio::test(start_paused = true)]
async fn a_sender_without_room_is_told_when_its_broadcast_will_fit() {
    let mut cluster = ClusterBuilder::new(1, 1).start().await;
    let text = "x".repeat(Broadcast::MAX_TEXT_LEN);
    // The first to expire is too small to make room.
    cluster.node(0).broadcast(TOPIC, "", Duration::from_secs(1)).unwrap();
    let mut attempts =
        (5..).map(|secs| cluster.node(0).broadcast(TOPIC, &text, Duration::from_secs(secs)));

    let error = attempts.find_map(Result::err).unwrap();
    let Error::Broadcast(BroadcastError::TooMany { retry_after, .. }) = error else {
        panic!("{error}")
    };
    assert_eq!(retry_after, Duration::from_secs(5));

    cluster.run_for(retry_after).await;
    cluster.node(0).broadcast(TOPIC, &text, TTL).unwrap();
}
