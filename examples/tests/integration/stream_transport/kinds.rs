//! The kinds of messages that the inspector distinguishes.

use chitchat::ChitchatConfig;
use chitchat::transport::memory::MemoryNetwork;

use super::inspect::{Inspected, Tally};
use super::soon;

/// Counts the messages with which two nodes join and exchange a write.
async fn exchange(push_fanout: usize) -> Tally {
    let network = MemoryNetwork::new(1);
    let tally = Tally::default();
    let mut nodes = Vec::new();
    for addr in ["10.0.0.1:7280", "10.0.0.2:7280"] {
        let config = ChitchatConfig::builder("c", addr).listen([addr]).seeds(["10.0.0.1:7280"]);
        let config = config
            .push_fanout(push_fanout)
            .tokio_clock()
            .random_seed(nodes.len() as u64)
            .build()
            .unwrap();
        let transport = Inspected::new(network.transport(), &tally);
        nodes.push(chitchat::spawn(config, transport).await.unwrap());
    }

    // The second write follows the join.
    let mut watcher = nodes[0].watch_key("key", str::parse::<u8>);
    for value in ["1", "2"] {
        nodes[1].set("key", value).unwrap();
        soon("the write arrives", watcher.changed()).await.unwrap();
        tokio::time::sleep(nodes[0].gossip_interval()).await;
    }
    tally
}

#[tokio::test(start_paused = true)]
async fn follow_ups_are_not_counted_as_pushes() {
    let sent = exchange(0).await.counts().sent.clone();
    assert!(sent.contains_key("follow-up") && !sent.contains_key("push"), "{sent:?}");

    let sent = exchange(3).await.counts().sent.clone();
    assert!(sent.contains_key("push"), "{sent:?}");
}
