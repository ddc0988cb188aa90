//! Programs that use deprecated names still compile, and mean the same.
#![allow(deprecated, reason = "these names are the subject")]

use chitchat::transport::memory::MemoryNetwork;

use crate::common::{live, spawn_at, virtual_node};

#[tokio::test(start_paused = true)]
async fn former_names_of_the_node_work() {
    let builder = virtual_node("a").refuse_future_generations(false);
    assert!(!builder.clone().build().unwrap().protocol().reject_future_generations);
    let node = spawn_at(&MemoryNetwork::new(1), "10.0.0.1", builder).await;
    let mut watcher: chitchat::LiveNodesWatcher = node.live_nodes_watcher();
    assert_eq!(live(&watcher.current()), 1);
}
