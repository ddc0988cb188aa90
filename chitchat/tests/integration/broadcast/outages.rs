//! `forget`, pauses and rolling restarts neither lose nor repeat a broadcast.

use chitchat_test_support::size::quick_or_full;

use super::*;

#[tokio::test(start_paused = true)]
async fn forgetting_a_relay_removes_only_its_own_broadcasts() {
    for restarts_before in [false, true] {
        let mut cluster = start(ClusterBuilder::new(1, 4)).await;
        cluster.node(3).broadcast(TOPIC, "of a running sender", TTL).unwrap();
        cluster.until_converged().await;
        restart(&mut cluster, 3).await;
        cluster.until("it is relayed", |cluster| relayed(cluster) > 0).await;
        let relay = (0..3).find(|node| relayed_by(cluster.node(*node)) > 0).unwrap();
        cluster.node(relay).broadcast(TOPIC, "of the relay", TTL).unwrap();
        cluster.until_converged().await;
        if restarts_before {
            restart(&mut cluster, relay).await;
            cluster.run_rounds(16).await;
        }
        cluster.crash(relay);
        cluster.until_converged().await;
        cluster.node(3).forget(format!("node-{relay}")).unwrap();
        cluster.run_rounds(40).await;
        assert_eq!(unexpired_texts(cluster.node(3)), ["of a running sender"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_forgotten_and_is_back_restarts_like_any_other() {
    let builder = ClusterBuilder::new(1, 3)
        .configure(|_, node| node.initial_key_values([("large", noise(0, 12_000))]));
    let mut cluster = start(builder).await;
    cluster.isolate(2);
    cluster.until_live(0, &[0, 1]).await;
    cluster.node(0).forget("node-2").unwrap();
    cluster.run_rounds(20).await;
    cluster.heal();
    cluster.node(2).broadcast(TOPIC, "text", TTL).unwrap();
    cluster.until_converged().await;
    let (_, mut events) = cluster.node(1).events();
    restart(&mut cluster, 2).await;
    cluster.run_rounds(16).await;
    let removals = std::iter::from_fn(|| events.try_next()).filter_map(|event| match event {
        Ok(chitchat::Event::Removed { forgotten_by, .. }) => Some(forgotten_by),
        _ => None,
    });
    assert_eq!(Vec::from_iter(removals), [None]);
    assert_eq!(texts(&cluster, 2), ["text"]);
}

#[tokio::test(start_paused = true)]
async fn what_was_queued_during_a_pause_expires_on_time() {
    let mut cluster = start(ClusterBuilder::new(1, 3).pace(Duration::from_secs(1))).await;
    cluster.pause(2);
    cluster.node(0).broadcast(TOPIC, "expired", TTL).unwrap();
    cluster.node(0).set_with_ttl("lease", "held", TTL).unwrap();
    cluster.run_rounds(2).await;
    cluster.crash(0);
    cluster.run_for(TTL + Duration::from_mins(11)).await;
    // It must not be taken for as old as the pause.
    cluster.node(1).broadcast(TOPIC, "recent", TTL).unwrap();
    cluster.run_rounds(1).await;
    cluster.resume(2);
    cluster.run_rounds(4).await;
    assert_eq!(cluster.node(2).snapshot().node("node-0").unwrap().get("lease"), None);
    cluster.restart(0).await;
    cluster.run_rounds(16).await;
    cluster.node(0).broadcast(TOPIC, "last", TTL).unwrap();
    cluster.run_rounds(4).await;
    assert_eq!(texts(&cluster, 1), ["expired", "recent", "last"]);
    assert_eq!(texts(&cluster, 2), ["recent", "last"]);
}

#[test]
fn a_broadcast_outlasts_a_quick_rolling_restart() {
    for nodes in 3..=5 {
        for_each_seed(quick_or_full(2, 5), async |seed| {
            let mut cluster = start(ClusterBuilder::new(seed, nodes)).await;
            cluster.node(0).broadcast(TOPIC, "text", TTL).unwrap();
            cluster.until_converged().await;
            for node in 0..nodes {
                cluster.leave(node).await;
                cluster.restart(node).await;
                // A node that has not found its cluster yet could take over nothing.
                cluster.until("it has joined", |cluster| cluster.live(node).len() > 1).await;
                cluster.run_for(Duration::from_millis(300)).await;
            }
            cluster.run_rounds(16).await;
            for node in 0..nodes {
                assert_eq!(texts(&cluster, node), ["text"], "node {node} of {nodes}");
            }
        });
    }
}
