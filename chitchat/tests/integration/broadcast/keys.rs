//! Broadcasts stay out of the application's keys.

use std::assert_matches;

use chitchat::{Event, KeyEvent};

use super::*;

#[tokio::test(start_paused = true)]
async fn listings_events_and_subscriptions_show_broadcasts_only_under_their_prefix() {
    let mut cluster = start(ClusterBuilder::new(1, 2)).await;
    let (_, mut events) = cluster.node(1).events();
    let mut subscriptions = ["", "chitchat:", PREFIX].map(|it| cluster.node(1).subscribe(it));
    cluster.node(0).broadcast(TOPIC, "text", TTL).unwrap();
    cluster.node(0).set("role", "db").unwrap();
    cluster.until_converged().await;

    let snapshot = cluster.node(1).snapshot();
    let state = snapshot.node("node-0").unwrap();
    assert_eq!(Vec::from_iter(state.key_values()), [("role", "db")]);
    assert_eq!((snapshot.num_key_values(), snapshot.size_bytes()), (1, 6));
    assert_eq!(["", "chitchat:", PREFIX].map(|it| state.iter_prefix(it).count()), [1, 0, 1]);
    let events = Vec::from_iter(std::iter::from_fn(|| events.try_next()));
    assert_matches!(&events[..], [Ok(Event::KeySet { key, .. })] if &**key == "role");
    let keys = subscriptions.each_mut().map(|subscription| {
        let keys = std::iter::from_fn(|| match subscription.try_next()? {
            KeyEvent::Set { key, .. } => Some(key.to_string()),
            other => panic!("{other:?}"),
        });
        Vec::from_iter(keys)
    });
    assert_eq!(keys, [vec!["role"], vec![], vec!["chitchat:broadcast/sent/0"]]);
}

#[tokio::test(start_paused = true)]
async fn replacing_all_keys_leaves_sent_and_relayed_broadcasts() {
    let mut cluster = start(ClusterBuilder::new(1, 2)).await;
    cluster.node(0).broadcast(TOPIC, "relayed", TTL).unwrap();
    cluster.until_converged().await;
    restart(&mut cluster, 0).await;
    cluster.until("it is relayed", |cluster| relayed(cluster) == 1).await;
    let node = cluster.node(1);
    node.broadcast(TOPIC, "sent", TTL).unwrap();
    // A large replacement takes another way.
    for count in [1, 3_000, 0] {
        node.replace_prefix("", (0..count).map(|key| (key.to_string(), ""))).unwrap();
        assert_eq!(unexpired(node).len(), 2);
    }
    node.replace_prefix(PREFIX, [("", ""); 0]).unwrap();
    assert_eq!(unexpired(node), []);
}
