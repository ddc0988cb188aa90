//! Public types survive serialization, in text and binary formats.

use std::net::SocketAddr;
use std::time::Duration;

use chitchat_protocol::message::Rejection;
use chitchat_protocol::wire::VersionRange;
use chitchat_protocol::{
    CertificateInfo, ChitchatId, ClusterStateSnapshot, Config, Event, Incarnation, LinkLimits,
    Node, NodeId, Notice, Origin, Timestamp, diff,
};
use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn round_trip<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: &T) {
    let json = serde_json::to_string(value).unwrap();
    assert_eq!(&serde_json::from_str::<T>(&json).unwrap(), value, "{json}");
    let bytes = postcard::to_vec(value).unwrap();
    assert_eq!(&postcard::from_bytes::<T>(&bytes).unwrap(), value, "{json}");
}

/// An action on one of two nodes.
#[derive(Clone, Debug)]
enum Step {
    Set(String, String),
    SetWithTtl(String, Duration),
    Delete(String),
    Leave,
    Wait(Duration),
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<(usize, Step)>> {
    let key = || prop_oneof![4 => "[a-c]", 1 => "\\PC{1,40}", 1 => "chitchat:broadcast/[ab]"];
    let ms = |range: std::ops::Range<u64>| range.prop_map(Duration::from_millis);
    let step = prop_oneof![
        8 => (key(), "\\PC{0,8}").prop_map(|(key, value)| Step::Set(key, value)),
        3 => (key(), ms(1..20_000)).prop_map(|(key, ttl)| Step::SetWithTtl(key, ttl)),
        3 => key().prop_map(Step::Delete),
        1 => Just(Step::Leave),
        6 => ms(1..30_000).prop_map(Step::Wait),
        1 => Just(Step::Restart),
    ];
    proptest::collection::vec((0_usize..2, step), 1..40)
}

/// Two nodes and a network without delay.
struct Pair {
    nodes: [Node; 2],
    now: Timestamp,
    generation: u64,
}

fn addr(at: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 7_000 + u16::try_from(at).unwrap()))
}

impl Pair {
    fn new() -> Pair {
        let now = Timestamp::ZERO;
        Pair { nodes: [Pair::node(0, 1, now), Pair::node(1, 1, now)], now, generation: 1 }
    }

    fn node(at: usize, generation_id: u64, now: Timestamp) -> Node {
        let mut config = Config::new("c", ["a", "b"][at]);
        config.generation_id = Some(generation_id);
        config.reject_future_generations = false;
        config.advertise_addrs = vec![addr(at)];
        config.seeds = vec!["seed:1".to_owned()];
        let mut node = Node::new(config, LinkLimits::default(), generation_id, now).unwrap();
        node.set_seed_addrs(vec![addr(1 - at)]);
        node
    }

    fn take(&mut self, at: usize, step: Step) {
        let now = self.now;
        let node = &mut self.nodes[at];
        // A node that has left rejects writes.
        match step {
            Step::Set(key, value) => drop(node.set(&key, &value, now)),
            Step::SetWithTtl(key, ttl) => drop(node.set_with_ttl(&key, "brief", ttl, now)),
            Step::Delete(key) => drop(node.delete(&key, now)),
            Step::Leave => node.leave(now),
            Step::Wait(time) => {
                let end = now + time;
                while self.now < end {
                    self.now = (self.now + Duration::from_millis(100)).min(end);
                    self.exchange();
                }
            }
            Step::Restart => {
                self.generation += 1;
                *node = Pair::node(at, self.generation, now);
            }
        }
        self.exchange();
    }

    fn exchange(&mut self) {
        for at in [0, 1] {
            if self.nodes[at].poll_timeout() <= self.now {
                self.nodes[at].handle_timeout(self.now);
            }
        }
        let mut idle = false;
        while !idle {
            idle = true;
            for at in [0, 1] {
                while let Some(transmit) = self.nodes[at].poll_transmit() {
                    let origin = Origin::unverified(addr(at), 0);
                    self.nodes[1 - at].handle_message(&origin, &transmit.bytes, self.now);
                    idle = false;
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn every_snapshot_event_and_notice_is_the_same_when_it_was_written_and_read(steps in steps()) {
        let mut pair = Pair::new();
        let mut before = pair.nodes.each_ref().map(|node| node.snapshot().clone());
        for (at, step) in steps {
            pair.take(at, step);
            for (node, before) in pair.nodes.iter_mut().zip(&mut before) {
                node.publish();
                let after = node.snapshot().clone();
                round_trip(&after);
                diff(before, &after).iter().for_each(round_trip);
                std::iter::from_fn(|| node.poll_notice()).for_each(|notice| round_trip(&notice));
                round_trip(&node.counters());
                *before = after;
            }
        }
    }

    #[test]
    fn notices_of_rare_things_are_the_same_when_they_were_written_and_read(
        numbers in any::<(u64, u64, u32)>(),
        name in "\\PC{1,50}",
        ip in any::<std::net::IpAddr>(),
    ) {
        let (generation_id, boot, nanos) = numbers;
        let incarnation = Incarnation { generation_id, boot };
        let node_id = || NodeId::from(name.as_str());
        let id = ChitchatId::new(node_id(), generation_id);
        let pause = Duration::from_nanos(nanos.into());
        let reason = Rejection::TooManyNodes;
        let versions = VersionRange::new(1, 7).unwrap();
        let notices = [
            Notice::GenerationBumped { from: Incarnation::default(), to: incarnation },
            Notice::IdentityConflict { other: incarnation },
            Notice::IdentityConflictOver,
            Notice::HearingAgain { silence: pause },
            Notice::MassFailure { failed: 7, live: 0 },
            Notice::Paused { pause },
            Notice::NodeRejected { node_id: node_id(), reason },
            Notice::UnsupportedVersion {
                peer: None,
                addr: Some(SocketAddr::new(ip, 7280)),
                theirs: versions,
                ours: VersionRange::BUILD,
            },
            Notice::IdentityMismatch { claimed: node_id(), verified: node_id() },
            Notice::EntryTooLarge { id, version: boot },
        ];
        notices.iter().for_each(round_trip);
    }
}

fn snapshot() -> Value {
    let mut pair = Pair::new();
    pair.take(0, Step::Set("role".into(), "indexer".into()));
    pair.take(0, Step::Wait(Duration::from_secs(2)));
    pair.nodes[0].publish();
    assert_eq!(pair.nodes[0].snapshot().live_nodes().count(), 2);
    serde_json::to_value(pair.nodes[0].snapshot()).unwrap()
}

#[test]
fn a_snapshot_that_contradicts_itself_is_not_read() {
    let read = serde_json::from_value::<ClusterStateSnapshot>;
    assert!(read(snapshot()).is_ok());
    let spoil = |change: &dyn Fn(&mut Value)| {
        let mut json = snapshot();
        change(&mut json);
        read(json).unwrap_err().to_string()
    };
    let error = spoil(&|json| json["node_states"][1] = json["node_states"][0].clone());
    assert!(error.contains("two states of \"a\""), "{error}");
    let error = spoil(&|json| json["self_id"]["generation_id"] = json!(2));
    assert!(error.contains("the state of a:2, the node itself, is missing"), "{error}");
    let node = |change: &dyn Fn(&mut Value)| spoil(&|json| change(&mut json["node_states"][0]));
    let error = node(&|node| node["incarnation"]["generation_id"] = json!(2));
    assert!(error.contains("another generation"), "{error}");
    let error = node(&|node| node["key_values"]["role"]["version"] = json!(1_000));
    assert!(error.contains("above its max_version"), "{error}");
    let error = node(&|node| node["key_values"]["role"]["value"] = Value::Null);
    assert!(error.contains("no value"), "{error}");
    let error = node(&|node| node["key_values"]["\0x"] = node["key_values"]["role"].clone());
    assert!(error.contains("belongs to the protocol"), "{error}");
    let error = node(&|node| node["advertise_addrs"] = json!(vec!["10.0.0.1:1"; 9]));
    assert!(error.contains("more than 8 addresses"), "{error}");
    let error = node(&|node| node["chitchat_id"]["node_id"] = json!("x".repeat(256)));
    assert!(error.contains("1 to 255 bytes"), "{error}");
}

#[test]
fn the_keys_of_broadcasts_are_not_written_but_still_read() {
    const KEY: &str = "chitchat:broadcast/sent/0";
    let mut pair = Pair::new();
    pair.take(0, Step::Set(KEY.into(), "text".into()));
    pair.nodes[0].publish();

    let mut json = serde_json::to_value(pair.nodes[0].snapshot()).unwrap();
    let key_values = &mut json["node_states"][0]["key_values"];
    assert_eq!(*key_values, json!({}));

    key_values[KEY] = json!({ "value": "text", "version": 1, "deadline": null });
    let stored: ClusterStateSnapshot = serde_json::from_value(json).unwrap();
    assert_eq!(stored.self_state().unwrap().get(KEY), Some("text"));
}

#[test]
fn a_snapshot_with_a_duplicate_key_is_not_read() {
    let mut json = snapshot();
    let key_values = &mut json["node_states"][0]["key_values"];
    key_values["twin"] = key_values["role"].clone();
    let text = json.to_string().replace("\"twin\"", "\"role\"");

    let error = serde_json::from_str::<ClusterStateSnapshot>(&text).unwrap_err().to_string();
    assert!(error.contains("occurs twice"), "{error}");
}

#[test]
fn an_event_has_its_kind_as_the_name_of_its_only_field() {
    let id = ChitchatId::new("a", 1);
    let event = Event::KeyDeleted { id, key: "role".into() };
    let json = json!({ "key_deleted": {
        "id": { "node_id": "a", "generation_id": 1 },
        "key": "role",
    } });
    assert_eq!(serde_json::to_value(event).unwrap(), json);
}

#[test]
fn certificates_and_leaves_survive_serialization() {
    let not_after = std::time::UNIX_EPOCH + Duration::from_hours(500000);
    let anchors = [("3F:2A".to_owned(), "CN=ca".to_owned())].into();
    let certificate = CertificateInfo::new(not_after, anchors, None);
    round_trip(&certificate);
    let mut json = json!({
        "not_after": 1_800_000_000, "trust_anchors": { "3F:2A": "CN=ca" }, "issuer": null,
    });
    assert_eq!(json!(certificate), json);
    json["not_after"] = json!(u64::MAX);
    assert!(serde_json::from_value::<CertificateInfo>(json).is_err());

    let now = Timestamp::ZERO;
    let mut node = Node::new(Config::new("c", "a"), LinkLimits::default(), 1, now).unwrap();
    node.leave(now);
    let outcome = node.leave_outcome().unwrap();
    round_trip(&outcome);
    assert_eq!(json!(outcome), json!({ "confirmed": 0, "needed": 0 }));
}
