//! In which order a reader gets broadcasts, and what waits for it.

use chitchat_test_support::size::seeds_to_run;

use super::*;
use crate::common::soon;

/// Node 0 sends v1 to v3, and two seconds later node 1 sends v4, which expires first.
async fn deploy(cluster: &mut Cluster<Inbox>, padding: usize) {
    for version in ["v1", "v2", "v3"] {
        cluster.node(0).broadcast(TOPIC, version, TTL).unwrap();
    }
    cluster.node(0).set("padding", noise(0, padding)).unwrap();
    cluster.run_for(Duration::from_secs(2)).await;
    cluster.node(1).broadcast(TOPIC, "v4", TTL / 2).unwrap();
    cluster.run_for(Duration::from_secs(2)).await;
}

const VERSIONS: [&str; 4] = ["v1", "v2", "v3", "v4"];

#[tokio::test(start_paused = true)]
async fn waiting_broadcasts_come_oldest_first_across_senders_restarts_and_relays() {
    let mut cluster = start(ClusterBuilder::new(1, 3)).await;
    deploy(&mut cluster, 0).await;
    assert_eq!(unexpired_texts(cluster.node(2)), VERSIONS);
    // The younger one is relayed first.
    for sender in [1, 0] {
        restart(&mut cluster, sender).await;
        cluster.run_rounds(16).await;
        assert_eq!(unexpired_texts(cluster.node(2)), VERSIONS);
    }
}

#[test]
fn a_node_that_was_cut_off_ends_on_the_latest_although_that_arrives_first() {
    for_each_seed(seeds_to_run(4), async |seed| {
        let conditions = Conditions::default().with_rate(50_000);
        let mut cluster = start(ClusterBuilder::new(seed, 4).conditions(conditions)).await;
        cluster.isolate(3);
        deploy(&mut cluster, 30_000).await;
        cluster.heal();
        cluster.until("all have arrived", |cluster| texts(cluster, 3).len() == 4).await;
        assert_eq!(texts(&cluster, 3), VERSIONS);
    });
}

#[tokio::test(start_paused = true)]
async fn pushes_that_have_waited_in_a_connection_are_not_taken_for_new() {
    let mut cluster = start(ClusterBuilder::new(1, 3)).await;
    // As TCP does, the network delivers after the outage, and the latest message first.
    let delay = |cluster: &mut Cluster<Inbox>, seconds: Option<u64>| {
        let latency = seconds.map(Duration::from_secs);
        let conditions = latency.map(|it| Conditions::default().with_latency(it..=it));
        cluster.set_conditions_between(&[0, 1], &[2], conditions);
    };
    cluster.block(&[2], &[0, 1]);
    for (sender, version, seconds) in [(0, "v1", 4), (1, "v2", 1)] {
        delay(&mut cluster, Some(seconds));
        cluster.node(sender).broadcast(TOPIC, version, TTL).unwrap();
        cluster.run_for(Duration::from_millis(100)).await;
        delay(&mut cluster, Some(60));
        cluster.run_for(Duration::from_millis(1_100)).await;
    }
    delay(&mut cluster, None);
    cluster.heal();
    cluster.run_rounds(8).await;
    assert_eq!(texts(&cluster, 2), ["v1", "v2"]);
}

#[tokio::test(start_paused = true)]
async fn what_has_reached_a_node_waits_for_a_slow_reader() {
    let mut cluster = start(ClusterBuilder::new(1, 2)).await;
    let mut slow = cluster.node(1).broadcasts(TOPIC).unwrap();
    for number in 0..20 {
        cluster.node(0).broadcast(TOPIC, number.to_string(), Duration::from_secs(2)).unwrap();
        cluster.run_for(Duration::from_secs(1)).await;
    }
    let read = std::iter::from_fn(|| slow.try_next()).map(|it| it.text.parse::<u32>().unwrap());
    assert_eq!(Vec::from_iter(read), Vec::from_iter(0..20));
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_says_how_old_it_is_and_whether_a_younger_one_came_before() {
    let mut cluster = start(ClusterBuilder::new(1, 3)).await;
    cluster.isolate(0);
    let sent_at = cluster.elapsed();
    deploy(&mut cluster, 0).await;
    cluster.heal();
    cluster.until("all have arrived", |cluster| texts(cluster, 2).len() == 4).await;
    let late = Vec::from_iter(cluster.app(2).lock().unwrap().iter().map(|it| it.is_late));
    assert_eq!(texts(&cluster, 2), ["v4", "v1", "v2", "v3"]);
    assert_eq!(late, [false, true, true, true]);

    restart(&mut cluster, 0).await;
    cluster.run_rounds(16).await;
    let waiting = unexpired(cluster.node(0));
    assert!(waiting[0].relay.is_some() && waiting.iter().all(|it| !it.is_late), "{waiting:?}");
    let error = waiting[0].age.abs_diff(cluster.elapsed() - sent_at);
    assert!(error < Duration::from_millis(100), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_reader_can_ask_for_new_broadcasts_before_its_node_has_joined() {
    let mut cluster = start(ClusterBuilder::new(1, 2)).await;
    cluster.node(0).broadcast(TOPIC, "old", TTL).unwrap();
    let mut on_sender = cluster.node(0).broadcasts(TOPIC).unwrap().new_only();
    cluster.run_rounds(1).await;
    restart(&mut cluster, 1).await;
    let mut on_joiner = cluster.node(1).broadcasts(TOPIC).unwrap().new_only();
    cluster.node(0).broadcast(TOPIC, "new", TTL).unwrap();
    cluster.until("both have arrived", |cluster| texts(cluster, 1).len() == 2).await;
    restart(&mut cluster, 0).await;
    cluster.run_rounds(16).await;
    for stream in [&mut on_sender, &mut on_joiner] {
        assert_eq!(&*stream.try_next().unwrap().text, "new");
        assert_eq!(stream.try_next(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn beyond_its_bound_a_reader_is_told_how_many_it_has_missed() {
    let mut cluster = ClusterBuilder::new(1, 1).start().await;
    let mut slow = cluster.node(0).broadcasts(TOPIC).unwrap();
    let padding = "x".repeat(32_000);
    for number in 0..2_200 {
        let text = format!("{number} {padding}");
        cluster.node(0).broadcast(TOPIC, text, Duration::from_millis(50)).unwrap();
        cluster.run_for(Duration::from_millis(1)).await;
    }
    let first = slow.try_next().unwrap();
    assert!(first.text.starts_with(&format!("{} ", first.missed)) && first.time_left.is_zero());
    let rest = Vec::from_iter(std::iter::from_fn(|| slow.try_next()).map(|it| it.missed));
    assert!(rest.iter().all(|missed| *missed == 0));
    assert_eq!(first.missed + 1 + rest.len() as u64, 2_200);
    // 64 MiB, with the headers.
    assert!((2_085..2_097).contains(&rest.len()), "{}", rest.len());
    assert_eq!(cluster.node(0).stats().broadcasts.missed, first.missed);
}

#[tokio::test(start_paused = true)]
async fn a_reader_gets_a_new_broadcast_as_soon_as_its_node_has_the_key() {
    let cluster = start(ClusterBuilder::new(1, 5)).await;
    let mut keys = cluster.node(4).subscribe(PREFIX);
    let mut stream = cluster.node(4).broadcasts(TOPIC).unwrap();
    cluster.node(0).broadcast(TOPIC, "text", TTL).unwrap();
    soon("the stream yields", keys.next()).await.unwrap();
    let arrived_at = cluster.elapsed();
    soon("the stream yields", stream.next()).await.unwrap();
    assert_eq!(cluster.elapsed(), arrived_at);
}
