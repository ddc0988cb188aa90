//! Who relays what, and when.

use chitchat::testing::Generation;
use chitchat_test_support::size::quick_or_full;

use super::*;

/// Node 0 sends while node 2 is cut off, and node 1 receives.
async fn with_one_cut_off(builder: ClusterBuilder) -> Cluster<Inbox> {
    let mut cluster = start(builder).await;
    cluster.isolate(2);
    cluster.node(0).broadcast(TOPIC, "text", TTL).unwrap();
    cluster.until("node 1 has it", |cluster| texts(cluster, 1) == ["text"]).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_outlasts_a_restart_for_its_time_to_live_and_names_the_relay() {
    for generation in [Generation::Next, Generation::Same, Generation::Lower] {
        let mut cluster = with_one_cut_off(ClusterBuilder::new(1, 3)).await;
        let (sender, deadline) = (cluster.node(0).id(), cluster.elapsed() + TTL);
        cluster.crash(0);
        cluster.restart_as(0, generation).await;
        cluster.run_rounds(40).await;
        cluster.heal();
        cluster.run_rounds(40).await;
        assert_eq!([0, 1, 2].map(|node| texts(&cluster, node)), [["text"]; 3]);
        let broadcast = cluster.app(2).lock().unwrap()[0].clone();
        assert_eq!((broadcast.sender, broadcast.relay), (sender, Some("node-1".into())));
        cluster.run_for(deadline - cluster.elapsed() - Duration::from_secs(1)).await;
        assert_eq!(unexpired(cluster.node(2)).len(), 1);
        cluster.run_for(Duration::from_secs(2)).await;
        assert_eq!((unexpired(cluster.node(2)).len(), relayed(&cluster)), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_without_readers_relay_also_when_a_relay_restarts() {
    let mut cluster = ClusterBuilder::new(1, 2).start().await;
    cluster.node(0).broadcast(TOPIC, "text", TTL).unwrap();
    for node in [0, 1, 0] {
        cluster.until_converged().await;
        restart(&mut cluster, node).await;
        cluster.until("the other relays", |cluster| relayed_by(cluster.node(1 - node)) == 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_outlasts_the_removal_of_its_dead_sender() {
    let grace = Duration::from_secs(30);
    let builder =
        ClusterBuilder::new(1, 3).configure(move |_, node| node.dead_node_grace_period(grace));
    let mut cluster = with_one_cut_off(builder).await;
    cluster.crash(0);
    cluster
        .until("it is removed", |cluster| cluster.node(1).snapshot().node("node-0").is_none())
        .await;
    cluster.heal();
    cluster.until("node 2 has it", |cluster| texts(cluster, 2) == ["text"]).await;
}

#[tokio::test(start_paused = true)]
async fn nothing_is_relayed_for_a_forgotten_node() {
    for is_relayed_before in [false, true] {
        let mut cluster = start(ClusterBuilder::new(1, 4)).await;
        cluster.node(0).broadcast(TOPIC, "text", TTL).unwrap();
        cluster.until_converged().await;
        if is_relayed_before {
            restart(&mut cluster, 0).await;
            cluster.until("it is relayed", |cluster| relayed(cluster) > 0).await;
        }
        cluster.crash(0);
        cluster.until_converged().await;
        cluster.node(1).forget("node-0").unwrap();
        cluster.run_rounds(40).await;
        assert_eq!(relayed(&cluster), 0);
        assert_eq!(unexpired(cluster.node(3)), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_forged_copy_names_its_author_and_does_not_hide_the_real_broadcast() {
    let mut cluster = with_one_cut_off(ClusterBuilder::new(1, 3)).await;
    let real = cluster.node(0).get("chitchat:broadcast/sent/0").unwrap();
    let forged = real.replace("text", "lie");
    for key in ["chitchat:broadcast/sent/7", "chitchat:broadcast/relayed/7"] {
        cluster.node(2).set_with_ttl(key, &forged, TTL).unwrap();
    }
    cluster.run_rounds(1).await;
    cluster.heal();
    cluster.until_converged().await;
    cluster.run_rounds(1).await;
    assert_eq!(texts(&cluster, 2), ["lie", "text"]);
    assert_eq!(cluster.app(1).lock().unwrap()[1].relay, Some("node-2".into()));
}

/// Restarts `senders` of 50 nodes, one after the other, and counts the relays of their broadcasts.
#[expect(clippy::print_stdout, reason = "the figure is in the documentation")]
fn check_median_of_relays(seeds: u64, senders: usize) {
    let counts = Mutex::new(Vec::new());
    for_each_seed(seeds, async |seed| {
        let mut cluster =
            ClusterBuilder::new(seed, 50).pace(Duration::from_millis(250)).start().await;
        cluster.until_converged().await;
        for sender in 10..10 + senders {
            let text = format!("from {sender}");
            cluster.node(sender).broadcast(TOPIC, &text, TTL).unwrap();
            cluster.until_converged().await;
            restart(&mut cluster, sender).await;
            // Beyond the last turn.
            cluster.run_rounds(16).await;
            let snapshot = cluster.node(0).snapshot();
            let copies = snapshot.nodes().flat_map(|state| state.iter_prefix(RELAYED));
            let count = copies.filter(|(_, copy)| copy.value().unwrap().ends_with(&text)).count();
            counts.lock().unwrap().push(count);
        }
    });
    let mut counts = counts.into_inner().unwrap();
    counts.sort_unstable();
    let (median, most) = (counts[counts.len() / 2], counts[counts.len() - 1]);
    println!("relays of {} broadcasts: median {median}, at most {most}", counts.len());
    assert!(counts[0] >= 1 && median <= 3, "{counts:?}");
}

#[test]
fn few_of_fifty_nodes_relay() {
    check_median_of_relays(1, quick_or_full(1, 3));
}

#[test]
#[ignore = "takes a minute"]
fn few_of_fifty_nodes_relay_in_a_hundred_restarts() {
    check_median_of_relays(10, 10);
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_of_a_forgotten_sender_is_not_taken_over_from_a_lost_relay() {
    let mut cluster = with_one_cut_off(ClusterBuilder::new(1, 3)).await;
    restart(&mut cluster, 0).await;
    cluster.until("node 1 relays", |cluster| relayed_by(cluster.node(1)) == 1).await;
    cluster.heal();
    cluster.until_converged().await;

    // The relay is down, so it cannot withdraw its copy.
    cluster.crash(0);
    cluster.crash(1);
    cluster.until_live(2, &[2]).await;
    cluster.node(2).forget("node-0").unwrap();
    cluster.restart(1).await;
    cluster.until_live(2, &[1, 2]).await;

    cluster.run_rounds(16).await;
    assert_eq!(relayed(&cluster), 0);
    assert_eq!(unexpired(cluster.node(1)), []);
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_of_a_forgotten_sender_that_has_rejoined_is_taken_over_from_a_lost_relay() {
    let mut cluster = start(ClusterBuilder::new(1, 3)).await;
    cluster.crash(0);
    cluster.until_converged().await;
    cluster.node(2).forget("node-0").unwrap();
    cluster.run_rounds(20).await;

    // Node 2 only ever receives the relayed copy.
    cluster.isolate(2);
    cluster.restart(0).await;
    cluster.node(0).broadcast(TOPIC, "text", TTL).unwrap();
    cluster.until("node 1 has it", |cluster| texts(cluster, 1) == ["text"]).await;
    restart(&mut cluster, 0).await;
    cluster.until("node 1 relays", |cluster| relayed_by(cluster.node(1)) == 1).await;
    cluster.heal();
    cluster.until_converged().await;

    cluster.crash(0);
    restart(&mut cluster, 1).await;
    cluster.until("node 2 relays", |cluster| relayed_by(cluster.node(2)) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_is_relayed_once_its_sender_has_been_silent_for_half_the_grace_period() {
    let grace = Duration::from_secs(30);
    let builder =
        ClusterBuilder::new(1, 3).configure(move |_, node| node.dead_node_grace_period(grace));
    let mut cluster = with_one_cut_off(builder).await;
    cluster.crash(0);

    cluster.run_for(grace / 3).await;
    assert_eq!(relayed(&cluster), 0);
    cluster.run_for(grace / 3).await;
    assert_eq!(relayed(&cluster), 1);
}
