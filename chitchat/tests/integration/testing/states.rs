//! Artificial states.

use std::time::{Duration, SystemTime};

use chitchat::testing::{NodeStateBuilder, snapshot};
use chitchat::{LiveValues, NodeState, NodeStatus};

#[test]
fn a_built_state_has_the_given_values() {
    let since = SystemTime::UNIX_EPOCH + Duration::from_hours(500000);
    let node: NodeState = NodeStateBuilder::new("node-1")
        .generation_id(7)
        .status(NodeStatus::Dead)
        .status_since(since)
        .advertise(["10.0.0.1:7280".parse().unwrap()])
        .key_values([("role", "indexer"), ("zone", "a")])
        .key_values([("role", "searcher")])
        .build();
    assert_eq!((node.id().to_string(), node.status()), ("node-1:7".to_owned(), NodeStatus::Dead));
    assert_eq!((node.status_since(), node.advertise_addrs().len()), (since, 1));
    assert_eq!(node.key_values().collect::<Vec<_>>(), [("role", "searcher"), ("zone", "a")]);
    assert_eq!(node.get_versioned("role").unwrap().version(), 3);
    assert_eq!((node.num_key_values(), node.size_bytes(), node.max_version()), (2, 17, 3));

    let other = NodeStateBuilder::new("node-0").build();
    let snapshot = snapshot([node.clone(), other]);
    assert_eq!((snapshot.len(), snapshot.live_nodes().count()), (2, 1));
    assert_eq!(snapshot.self_state().map(|own| &**own), Some(&node));
    assert_eq!((snapshot.num_key_values(), snapshot.size_bytes()), (2, 17));
}

#[test]
#[should_panic(expected = "a node id has 1 to 255 bytes")]
fn a_state_that_no_node_can_have_cannot_be_built() {
    let _ = NodeStateBuilder::new("").build();
}

#[test]
fn a_view_is_decoded_from_the_live_nodes_of_a_built_snapshot() {
    let snapshot = snapshot([
        NodeStateBuilder::new("a")
            .key_values([("port", "80"), ("port2", "81"), ("x", "1")])
            .build(),
        NodeStateBuilder::new("b").key_values([("port", "invalid")]).build(),
        NodeStateBuilder::new("c").key_values([("port", "82")]).status(NodeStatus::Dead).build(),
    ]);

    let of_key = LiveValues::decode_key(&snapshot, "port", str::parse::<u16>);
    assert_eq!((of_key.len(), of_key.get("a", "port")), (1, Some(&80)));
    assert!(of_key.errors().map(|error| error.owner.node_id.as_str()).eq(["b"]));

    let of_prefix = LiveValues::decode_prefix(&snapshot, "port", str::parse::<u16>);
    assert!(of_prefix.iter().map(|port| *port.value).eq([80, 81]));
}
