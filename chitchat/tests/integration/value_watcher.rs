//! Watchers of derived values.

use std::time::Duration;

use chitchat::transport::memory::MemoryNetwork;
use futures_util::StreamExt as _;
use tokio::time::timeout;

use crate::common::{soon, spawn_at, virtual_node};

#[tokio::test(start_paused = true)]
async fn it_wakes_for_the_keys_and_deaths_that_change_its_value_and_for_nothing_else() {
    let network = MemoryNetwork::new(1);
    let node = spawn_at(&network, "10.0.0.1", virtual_node("a")).await;
    let mut ready = node.watch(|snapshot| {
        let ready = snapshot.live_nodes().filter(|state| state.get("ready").is_some());
        ready.map(|state| state.id().node_id.clone()).collect::<Vec<_>>()
    });
    let peer = spawn_at(&network, "10.0.0.2", virtual_node("b").seeds(node.local_addrs())).await;
    peer.set("load", "1").unwrap();
    assert!(timeout(Duration::from_mins(1), ready.changed()).await.is_err());
    peer.set("ready", "").unwrap();
    assert_eq!(soon("b is ready", ready.changed()).await.unwrap(), ["b"]);
    node.set("ready", "").unwrap();
    let both = soon("both are ready", ready.wait_for(|ready| ready.len() == 2)).await;
    assert_eq!(both.unwrap(), ["a", "b"]);
    peer.abort().await;
    assert_eq!(soon("b is dead", ready.next()).await.unwrap(), ["a".to_owned()]);
    drop(node);
    assert_eq!(soon("it ends with the node", ready.next()).await, None);
}
