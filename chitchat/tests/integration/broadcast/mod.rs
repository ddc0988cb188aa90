//! Broadcasts, in virtual time.

mod faults;
mod keys;
mod limits;
mod order;
mod outages;
mod readers;
mod relay;
mod traffic;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chitchat::testing::{Cluster, ClusterBuilder, TestNode, for_each_seed};
use chitchat::transport::memory::Conditions;
use chitchat::{Broadcast, ChitchatHandle};

use crate::common::{Random, noise, soon};

const TOPIC: &str = "topic";
const TTL: Duration = Duration::from_mins(2);
const PREFIX: &str = "chitchat:broadcast/";
const RELAYED: &str = "chitchat:broadcast/relayed/";

/// What one run of a node has read.
type Inbox = Arc<Mutex<Vec<Broadcast>>>;

fn read_topic(node: &TestNode) -> Inbox {
    let (inbox, mut stream) = (Inbox::default(), node.handle().broadcasts(TOPIC).unwrap());
    let received = Arc::clone(&inbox);
    node.spawn(async move {
        while let Some(broadcast) = stream.next().await {
            received.lock().unwrap().push(broadcast);
        }
    });
    inbox
}

async fn start(builder: ClusterBuilder) -> Cluster<Inbox> {
    let mut cluster = builder.pace(Duration::from_millis(50)).start_with(read_topic).await;
    cluster.until_converged().await;
    cluster
}

fn texts(cluster: &Cluster<Inbox>, node: usize) -> Vec<String> {
    cluster.app(node).lock().unwrap().iter().map(|broadcast| broadcast.text.to_string()).collect()
}

/// What a reader gets that starts now.
fn unexpired(node: &ChitchatHandle) -> Vec<Broadcast> {
    let mut stream = node.broadcasts(TOPIC).unwrap();
    std::iter::from_fn(|| stream.try_next()).collect()
}

fn unexpired_texts(node: &ChitchatHandle) -> Vec<String> {
    unexpired(node).iter().map(|broadcast| broadcast.text.to_string()).collect()
}

/// How many broadcasts a node relays.
fn relayed_by(node: &ChitchatHandle) -> usize {
    node.snapshot().self_state().unwrap().iter_prefix(RELAYED).count()
}

/// The same for all running nodes.
fn relayed<A>(cluster: &Cluster<A>) -> usize {
    cluster.running().into_iter().map(|node| relayed_by(cluster.node(node))).sum()
}

async fn restart<A>(cluster: &mut Cluster<A>, node: usize) {
    cluster.crash(node);
    cluster.restart(node).await;
}

#[tokio::test(start_paused = true)]
async fn broadcasts_arrive_in_order_and_later_readers_get_the_unexpired_ones() {
    let mut cluster = start(ClusterBuilder::new(1, 3)).await;
    cluster.node(0).broadcast(TOPIC, "brief", Duration::from_secs(2)).unwrap();
    cluster.node(0).broadcast("other", "of another topic", TTL).unwrap();
    let numbers: Vec<String> = (0..30).map(|number| number.to_string()).collect();
    for (index, number) in numbers.iter().enumerate() {
        cluster.node(0).broadcast(TOPIC, number, TTL).unwrap();
        if index == 14 {
            // The next one takes the key of the first.
            cluster.run_rounds(6).await;
        }
    }
    let late = cluster.add_node().await;
    cluster.until_converged().await;
    cluster.run_rounds(1).await;
    for node in 0..3 {
        assert_eq!(texts(&cluster, node), [&["brief".to_owned()], &numbers[..]].concat());
        assert_eq!(unexpired(cluster.node(node)).len(), 30);
    }
    assert_eq!(texts(&cluster, late), numbers);
    assert_eq!(relayed(&cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn equal_texts_are_different_broadcasts_and_a_stream_ends_with_its_node() {
    let cluster = start(ClusterBuilder::new(1, 1)).await;
    let node = cluster.node(0);
    let mut stream = node.broadcasts(TOPIC).unwrap();
    let ids = [(); 2].map(|()| node.broadcast(TOPIC, "", TTL).unwrap());
    assert_ne!(ids[0], ids[1]);
    node.shutdown().await.unwrap();
    for id in ids {
        let broadcast = soon("the stream yields", stream.next()).await.unwrap();
        assert_eq!((broadcast.id, broadcast.sender, broadcast.relay), (id, node.id(), None));
    }
    assert_eq!(soon("the stream yields", stream.next()).await, None);
}
