//! Uses the replacements that `compat/migrating-names.md` names, and checks the manifest line of
//! `compat/migrating.md`.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use chitchat::protocol::message::{Content, Header, Message};
use chitchat::protocol::wire::{
    DecodeLimits, Envelope, Frame, Packet, WIRE_VERSION_MAX, WIRE_VERSION_MIN, cluster_id_hash,
};
use chitchat::protocol::{Config, LinkLimits, Node, Origin, Timestamp};
use chitchat::transport::memory::{
    Conditions, MemoryNetwork, MemoryReceiver, MemorySender, MemoryTransport, NetworkStats,
};
use chitchat::transport::{
    Destination, Inbound, InboundMessage, OpenOptions, Transport, TransportReceiver,
    TransportSender, TransportStats,
};
use chitchat::udp::PlainUdpTransport;
use chitchat::{
    ChitchatConfig, ChitchatConfigBuilder, ChitchatHandle, ChitchatId, ClusterStateSnapshot,
    EventStream, FailureDetectorConfig, KeyEvent, NodeHealth, NodeState, NodeStatus,
    PrefixSubscription, SeedStats, VersionedValue, Watcher, spawn,
};
use chitchat_test_support::wait::soon;

const GUIDE: &str = include_str!("../../../compat/migrating.md");
const COMPAT_README: &str = include_str!("../../../compat/README.md");

/// With a second provider beside the program's own, rustls panics.
#[test]
fn the_first_manifest_line_enables_no_tls_and_the_step_to_quic_names_both_providers() {
    for page in [GUIDE, COMPAT_README] {
        let line = page.lines().find(|line| line.starts_with("chitchat = ")).expect("the line");
        assert!(!line.contains("features"), "{line}");
        assert!(page.contains(r#"`features = ["quic"]`"#));
        let (_, advice) = page.split_once("rustls with `ring`").expect("the advice");
        assert!(advice.lines().take(2).any(|line| line.contains("certificates.md")));
    }
    let certificates = include_str!("../../../docs/certificates.md");
    assert!(certificates.contains(r#"default-features = false, features = ["quic", "ring"]"#));
}

fn builder(node_id: &str) -> ChitchatConfigBuilder {
    ChitchatConfig::builder("c", node_id).listen(["10.0.0.1:0"])
}

/// Two nodes on an in-memory network.
async fn two_nodes(network: &MemoryNetwork) -> (ChitchatHandle, ChitchatHandle) {
    let config = builder("one").initial_key_values([("role", "seed")]).local();
    let one = spawn(config.build().expect("valid"), network.transport()).await.expect("a node");
    let config = builder("two").local().seeds([one.local_addrs()[0]]);
    let two = spawn(config.build().expect("valid"), network.transport()).await.expect("a node");
    let mut watcher: Watcher = two.live_nodes_watcher();
    let all = watcher.wait_for(|snapshot| snapshot.live_nodes().count() == 2);
    tokio::time::timeout(Duration::from_secs(60), all).await.expect("in time").expect("alive");
    (one, two)
}

#[test]
fn what_was_configured_can_be_configured() {
    let detector = FailureDetectorConfig {
        phi_threshold: 8.0,
        max_interval: None,
        dead_node_grace_period: Some(Duration::from_secs(86_400)),
    };
    let config = builder("n")
        .failure_detector(detector)
        .generation_id(7)
        .advertise(["10.0.0.1:7280"])
        .lan()
        .wan()
        .gossip_interval(Duration::from_millis(200))
        .seeds(["seed.example.org:7280"])
        .seeds_interval(Duration::from_secs(60))
        .phi_threshold(8.0)
        .max_interval(Duration::from_secs(10))
        .dead_node_grace_period(Duration::from_secs(86_400))
        .marked_for_deletion_grace_period(Duration::from_secs(3_600))
        .build()
        .expect("valid");
    assert_eq!((config.cluster_id(), config.seeds().len()), ("c", 1));
    assert_eq!(config.protocol().generation_id, Some(7));
    let _transport = PlainUdpTransport::new();
}

#[tokio::test]
async fn what_was_discovered_can_be_passed_on() {
    let (one, two) = two_nodes(&MemoryNetwork::new(1)).await;
    let mut seeds = one.watch(|snapshot| snapshot.seeds().len());
    one.set_seeds(two.local_addrs()).expect("they are valid");
    assert_eq!(soon("new seeds", seeds.changed()).await, Ok(1));
    assert_eq!(one.contact(one.local_addrs()[0]).await.expect("it is here"), "one");
}

#[tokio::test]
async fn what_was_read_under_the_lock_is_in_the_snapshot() {
    let network = MemoryNetwork::new(1);
    let (one, two) = two_nodes(&network).await;
    let snapshot = two.snapshot();
    let state: &ClusterStateSnapshot = &snapshot;
    assert_eq!((state.cluster_id(), state.self_id()), ("c", &two.id()));
    assert_eq!(state.self_state().map(|own| own.id().clone()), Some(two.id()));
    assert_eq!((state.nodes().count(), state.dead_nodes().count()), (2, 0));
    assert_eq!(state.scheduled_for_deletion().count(), 0);
    assert_eq!(state.with_status(NodeStatus::Left).count(), 0);
    let seen: &NodeState = state.node("one").expect("a live node");
    assert_eq!((seen.get("role"), seen.num_key_values()), (Some("seed"), 1));
    assert_eq!((seen.key_values().count(), seen.iter_prefix("ro").count()), (1, 1));
    assert_eq!(seen.advertise_addrs().to_vec(), one.local_addrs());
    assert!(seen.max_version() >= 1 && seen.last_gc_version() == 0);
    let role: &VersionedValue = seen.get_versioned("role").expect("it is set");
    assert_eq!((role.value(), role.version() >= 1), (Some("seed"), true));
    assert!(role.is_readable() && !role.is_tombstone() && role.deadline().is_none());
    let health: NodeHealth = two.node_health("one").expect("it runs").expect("it is known");
    assert!(health.tolerated_silence > Duration::ZERO && health.heartbeat > 0);
    assert_eq!(state.seeds(), [one.local_addrs()[0].to_string()]);
    let seeds: SeedStats = two.stats().seeds;
    assert_eq!(seeds.addresses, 1);
    let id = ChitchatId::new("one", one.id().generation_id);
    assert_eq!((&*id.node_id, id == one.id()), ("one", true));
    let stats: NetworkStats = network.stats();
    assert!(stats.messages_sent > 0 && stats.bytes_sent > 0);
}

#[tokio::test]
async fn a_watcher_can_be_read_through_a_shared_reference() {
    let (one, _two) = two_nodes(&MemoryNetwork::new(1)).await;
    let mut watcher = one.watch(|snapshot| snapshot.self_state().map(|node| node.num_key_values()));
    one.set("zone", "a").expect("a write");

    let shared = &watcher;
    assert_eq!(shared.clone().current(), Some(2));
    assert_eq!(soon("the change, which is still unseen", watcher.changed()).await, Ok(Some(2)));
}

#[tokio::test]
async fn what_was_written_and_followed_can_be_written_and_followed() {
    let network = MemoryNetwork::new(2);
    let (one, two) = two_nodes(&network).await;
    let (_, mut events): (_, EventStream) = two.events();
    let mut colours: PrefixSubscription = two.subscribe("colour/").with_existing();
    one.set("colour/1", "blue").expect("a write");
    one.set_many([("colour/2", "red"), ("other", "thing")]).expect("writes");
    one.set_with_ttl("lease", "mine", Duration::from_secs(60)).expect("a write");
    one.delete_after_ttl("other", Duration::from_secs(60)).expect("a write");
    assert_eq!(one.get("lease").as_deref(), Some("mine"));
    let mut seen = BTreeSet::new();
    while seen.len() < 2 {
        let Some(KeyEvent::Set { owner, key, value, .. }) = soon("an event", colours.next()).await
        else {
            panic!("two keys were set");
        };
        assert_eq!(owner, one.id());
        seen.insert((key.to_string(), value.to_string()));
    }
    one.delete("colour/1").expect("a deletion");
    let Some(KeyEvent::Deleted { key, .. }) = soon("an event", colours.next()).await else {
        panic!("a key was deleted");
    };
    assert_eq!(&*key, "colour/1");
    assert!(soon("an event", events.next()).await.is_some());

    let mut watcher = two.live_nodes_watcher();
    let changed = watcher.changed();
    one.leave().await.expect("it runs");
    assert!(changed.await.is_ok());
    one.shutdown().await.expect("an orderly end");
    assert!(one.closed().await.is_orderly() && one.close_reason().is_some());
}

#[tokio::test]
async fn what_the_channels_did_to_messages_the_network_in_memory_does() {
    let network = MemoryNetwork::new(3);
    let mut conditions = Conditions::default();
    conditions.latency = Duration::ZERO..=Duration::from_millis(1);
    (conditions.loss, conditions.mtu) = (0.0, Some(1_000));
    network.set_conditions(conditions);
    let open = async |node_id: &str| {
        let transport: MemoryTransport = network.transport().with_message_lens(1_000, 2_000);
        let any_port = "10.0.0.1:0".parse().expect("an address");
        Transport::open(transport, OpenOptions::new("c", node_id, vec![any_port])).await
    };
    let (sender, _): (MemorySender, MemoryReceiver) = open("one").await.expect("open");
    let (other, mut receiver) = open("two").await.expect("open");
    let (from, to) = (sender.local_addrs(), other.local_addrs());
    network.block(&from, &to);
    network.unblock(&from, &to);
    network.partition(&from, &to);
    network.heal();
    sender.send(&Destination::node("two", to), b"hello"[..].into()).expect("it is taken");
    let Some(Inbound::Message(message)) = soon("a message", receiver.recv()).await else {
        panic!("no message")
    };
    let InboundMessage { bytes, from: way_back, peer, .. } = message;
    assert_eq!((&bytes[..], way_back.remote(), peer), (&b"hello"[..], from[0], None));
    let (sent, received): (TransportStats, TransportStats) = (sender.stats(), other.stats());
    assert_eq!((sent.bytes_sent, received.bytes_received), (5, 5));
}

#[test]
fn what_was_on_the_wire_can_be_read_and_written() {
    let now = Timestamp::ZERO;
    let mut config = Config::new("c", "one");
    config.advertise_addrs = vec!["10.0.0.1:7280".parse().expect("an address")];
    let mut one = Node::new(config, LinkLimits::default(), 1, now).expect("a node");
    let mut two =
        Node::new(Config::new("c", "two"), LinkLimits::default(), 2, now).expect("a node");
    two.set_seed_addrs(vec!["10.0.0.1:7280".parse().expect("an address")]);
    let from = "10.0.0.2:7280".parse().expect("an address");
    two.handle_timeout(two.poll_timeout());
    let request = two.poll_transmit().expect("a question").bytes;

    let envelope = Envelope::parse(&request).expect("an envelope");
    assert!((WIRE_VERSION_MIN..=WIRE_VERSION_MAX).contains(&envelope.version));
    let message = Message::decode(&request, &DecodeLimits::default()).expect("a message");
    let Header { cluster_id_hash: hash, .. } = &message.header;
    assert_eq!(*hash, cluster_id_hash("c"));
    assert_matches!(&message.content, Content::Gossip(it) if it.wants > 0 && it.have.is_some());
    let packet = Packet::decode(&request, &DecodeLimits::default()).expect("a packet");
    assert_eq!(packet.encode(), request);

    one.handle_message(&Origin::unverified(from, 0), &request, now);
    let answer = one.poll_transmit().expect("an answer").bytes;
    let frame = Frame::parse(&answer, &DecodeLimits::default()).expect("a frame");
    let answer = frame.message().expect("a message");
    // The log follows when the address is proved.
    assert_matches!(answer.content, Content::Gossip(it) if it.is_reply && it.give.is_empty() && it.part.more);
}
