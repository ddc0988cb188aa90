//! Seeds and contacts at run time.

use std::assert_matches;
use std::time::Duration;

use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatHandle, Error};
use tokio::time::{sleep, timeout};

use crate::common::{live, soon, spawn_at, until, value, virtual_node};

const MINUTE: Duration = Duration::from_mins(1);

async fn start(network: &MemoryNetwork, host: u8) -> ChitchatHandle {
    spawn_at(network, &format!("10.0.0.{host}"), virtual_node(&format!("n{host}"))).await
}

#[tokio::test(start_paused = true)]
async fn joined_waits_for_seeds_that_are_set_later_but_only_for_the_first_cluster() {
    let network = MemoryNetwork::new(1);
    let (seed, node) = (start(&network, 1).await, start(&network, 2).await);
    seed.set("role", "seed").unwrap();
    soon("it is its own cluster", node.joined()).await.unwrap();
    sleep(MINUTE).await;

    node.set_seeds(["10.0.0.9:7280"]).unwrap();
    assert!(timeout(MINUTE, node.joined()).await.is_err());
    node.set_seeds(seed.local_addrs()).unwrap();
    let report = soon("it has joined", node.joined()).await.unwrap();
    assert_eq!(report.responding_seeds, seed.local_addrs());
    let json = serde_json::to_value(&report).unwrap();
    assert_eq!(json["responding_seeds"][0], seed.local_addrs()[0].to_string());
    assert_eq!(serde_json::from_value::<chitchat::JoinReport>(json).unwrap(), report);
    assert_eq!(value(&node.snapshot(), "n1", "role").as_deref(), Some("seed"));

    node.set_seeds(["10.0.0.9:7280"]).unwrap();
    assert!(timeout(Duration::ZERO, node.joined()).await.is_ok());
    sleep(MINUTE).await;
    assert_eq!(live(&node.snapshot()), 2);
}

#[tokio::test(start_paused = true)]
async fn a_bad_seed_changes_nothing_and_a_removed_one_is_no_longer_tried() {
    let network = MemoryNetwork::new(1);
    let node = start(&network, 2).await;
    node.set_seeds(["10.0.0.1:7280"]).unwrap();
    assert_matches!(node.set_seeds(["10.0.0.3:7280", "no-port"]), Err(Error::BadSeed(_)));
    assert_eq!(node.snapshot().seeds(), ["10.0.0.1:7280"]);
    node.set_seeds([""; 0]).unwrap();
    soon("it has no seed to wait for", node.joined()).await.unwrap();
    let _former_seed = start(&network, 1).await;
    sleep(MINUTE).await;
    assert_eq!(live(&node.snapshot()), 1);
}

#[tokio::test(start_paused = true)]
async fn one_contact_merges_two_clusters() {
    let network = MemoryNetwork::new(1);
    let mut nodes = Vec::new();
    for host in 1..=4 {
        nodes.push(start(&network, host).await);
    }
    for (from, to) in [(0, 0), (0, 1), (2, 3), (1, 2)] {
        let responder = nodes[from].contact(nodes[to].local_addrs()[0]).await;
        assert_eq!(responder, Ok(nodes[to].id().node_id));
    }
    for node in &nodes {
        until(node, "all see all", |snapshot| live(snapshot) == 4).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_contact_without_a_new_reply_fails_and_is_not_repeated() {
    let network = MemoryNetwork::new(1);
    let node = start(&network, 1).await;
    assert_matches!(node.contact("10.0.0.2:7280").await, Err(Error::Unreachable { .. }));
    let late = start(&network, 2).await;
    sleep(MINUTE).await;
    assert_eq!(live(&node.snapshot()), 1);
    node.contact("10.0.0.2:7280").await.unwrap();
    late.shutdown().await.unwrap();
    sleep(Duration::from_millis(100)).await;
    assert_matches!(node.contact("10.0.0.2:7280").await, Err(Error::Unreachable { .. }));
}
